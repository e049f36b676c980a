//! Judges the creation or the change of a single service by the rules of a deployment
//! (`docs/internals/design/harms.md`).

use actors_placement::{bindings::admission, project_specs, succession::is_required_by_default};
use actors_state::store::View;
use project_plan::data::left_by_update;
use protocol::{finding::Finding, harm, objects::Service, swarm::PlanRequest, wire::ServiceSpec};
use rollout::{
    NAMESPACE_LABEL,
    plan::{
        consequences::{Occasion, lifted_restrictions},
        data::DataSnapshot,
        middlewares, replica_writers,
    },
    second_writer::{WriterChange, continuously_written, sharing_findings},
};

use super::data_snapshot;
use crate::control::Error;

/// Returns the harms of the spec that the request of a dry run would store.
pub fn of_plan(view: &View, request: PlanRequest) -> Vec<Finding> {
    let stored = view.service(&request.service_id.as_str().into()).map(|stored| &**stored);
    let mut wanted = request.spec.unwrap_or_default();
    project_specs::admit(view, stored, &mut wanted);

    ServiceChange { stored, wanted: &wanted, occasion: Occasion::Deployment }.findings(view)
}

/// A write of one service through the control API.
pub struct ServiceChange<'c> {
    /// `None` for a new service.
    pub stored: Option<&'c Service>,
    pub wanted: &'c ServiceSpec,
    pub occasion: Occasion,
}

impl ServiceChange<'_> {
    /// Fails if the change has a harm that is not `accepted`. A client that cannot accept harms, such as Docker's, is
    /// refused only for the services of a project.
    pub fn check(&self, view: &View, accepted: Option<&[String]>) -> Result<(), Error> {
        let is_of_project = self.stored.is_some_and(|stored| stored.spec.is_of_project());
        if accepted.is_none() && !is_of_project {
            return Ok(());
        }

        // The view has the change already. No flag can bring the data of a container together.
        if let Some(written) = view.service_named(self.wanted.name()) {
            admission::check(view, self.stored, written).map_err(Error::FailedPrecondition)?;
        }

        let Err(refusal) = harm::check(&self.findings(view), accepted.unwrap_or_default()) else {
            return Ok(());
        };
        Err(Error::FailedPrecondition(match accepted {
            Some(_) => refusal.to_string(),
            None => format!(
                "{} To go on all the same, make this change with {}, and add {}",
                refusal.reasons(),
                self.own_command(),
                refusal.flags()
            ),
        }))
    }

    /// Returns the command of `swarmctl` that makes such a change.
    fn own_command(&self) -> String {
        let name = self.wanted.name();

        match self.occasion {
            Occasion::Deployment => format!("`swarmctl service update` for {name}"),
            Occasion::Rollback => format!("`swarmctl service rollback` for {name}"),
        }
    }

    /// Returns the harms of the change.
    pub fn findings(&self, view: &View) -> Vec<Finding> {
        let deployed = self.stored.map(|stored| &*stored.spec);

        let mut findings = Vec::from_iter(middlewares::of_change(deployed, self.wanted));
        findings.extend(lifted_restrictions(deployed.as_slice(), &[self.wanted], self.occasion));
        if self.may_concern_data() {
            findings.extend(self.data_findings(view));
        }

        findings.retain(|finding| finding.is_harm);
        findings
    }

    /// Most writes concern no data, and must not pay for reading tasks and other services.
    fn may_concern_data(&self) -> bool {
        let deployed = self.stored.map(|stored| &*stored.spec);
        let has_mounts = |spec: &ServiceSpec| {
            spec.container().is_some_and(|container| !container.mounts.is_empty())
        };

        let image = |spec: &ServiceSpec| spec.container().map(|container| container.image.clone());
        let placement = |spec: &ServiceSpec| spec.task.as_ref().map(|task| task.placement.clone());
        let may_change_image_volumes = deployed.is_some_and(|spec| {
            let may_move_slots = placement(spec) != placement(self.wanted)
                || spec.endpoint != self.wanted.endpoint
                || spec.mode != self.wanted.mode;

            spec.is_of_project() && (image(spec) != image(self.wanted) || may_move_slots)
        });

        has_mounts(self.wanted) || deployed.is_some_and(has_mounts) || may_change_image_volumes
    }

    fn data_findings(&self, view: &View) -> Vec<Finding> {
        let deployed = self.stored.map(|stored| &*stored.spec);
        let mut findings = Vec::new();

        let mut data = DataSnapshot::default();
        if let Some(stored) = self.stored {
            data = data_snapshot::of_service(view, stored);
            data_snapshot::add_volumes_of(&mut data, view, self.wanted);
            findings.extend(left_by_update(&stored.to_wire_without_history(), self.wanted, &data));
        }

        let image = data.image_of(self.wanted.name());
        findings.extend(replica_writers::of_change(deployed, self.wanted, image));

        // So far, the findings concern only the data of the service itself.
        let project = self.wanted.label(NAMESPACE_LABEL);
        let record = project.and_then(|name| view.project_data(name));
        if record.is_some_and(|record| record.is_disposable()) {
            findings.clear();
        }

        let written_before = deployed.map(continuously_written).unwrap_or_default();
        if !continuously_written(self.wanted).is_subset(&written_before) {
            data_snapshot::add_images_of_sharers(&mut data, view, [self.wanted].into_iter());
            findings.extend(self.other_writers(view, &data));
        }
        findings
    }

    /// Names the services to whose data this one begins to write.
    fn other_writers(&self, view: &View, data: &DataSnapshot) -> Vec<Finding> {
        let mut change = WriterChange::default();
        change.wanted.insert(self.wanted.name(), self.wanted);
        change.is_required_by_default = is_required_by_default(view);

        // The view may have the change already.
        let others = view.services().filter(|other| other.name() != self.wanted.name());
        change.deployed.extend(others.map(|other| &*other.spec));
        change.deployed.extend(self.stored.map(|stored| &*stored.spec));

        sharing_findings(&change.second_writers(), &data.images)
    }
}
