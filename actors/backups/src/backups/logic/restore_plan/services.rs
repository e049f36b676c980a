//! Plans the restore of a project or a service.

use std::collections::BTreeSet;

use actors_control::control::Error;
use protocol::{
    restore_plan::warn_of_mixed_data,
    swarm::{PlaceUse, RestoreStep, RestoredServices, SavedGroup, VolumeCatalog, backup_set::Kind},
    wire::node_status::State,
};

use super::{Planner, no_snapshot};
use crate::backups::logic::{
    plan::{Owner, data_key, short_name},
    records::has_snapshots,
    selection::{Choice, catalog_of},
};

/// Whose data is wanted.
struct Wanted {
    owner: Owner,
    /// Without the name of their project; empty for all services of the owner.
    services: Vec<String>,
}

impl Wanted {
    fn includes(&self, service: &str) -> bool {
        let name = short_name(service, &self.owner.name);
        self.services.is_empty() || self.services.iter().any(|wanted| wanted == name)
    }
}

impl Planner<'_> {
    pub(super) fn plan_services(&mut self, request: &RestoredServices) -> Result<(), Error> {
        let target = self.wanted_of(request)?;
        let is_copy = !request.from_project.is_empty() && request.from_project != target.owner.name;
        if !is_copy {
            let choices = self.choose(&target)?;
            self.add_steps(&choices, &catalog_of(&choices), &self.present_catalog());
        } else if target.owner.kind == Kind::Project {
            let source =
                Wanted { owner: Owner::project(&request.from_project), services: target.services };
            let choices = self.choose(&source)?;
            self.add_copies(choices, &request.from_project, &target.owner.name);
        } else {
            return Err(Error::InvalidArgument(
                "--from needs a project: name it with -p".to_owned(),
            ));
        }

        self.refuse_data_of_absent_nodes();
        self.keep_data_on_its_nodes();
        self.note_mixed_data();
        Ok(())
    }

    fn wanted_of(&self, request: &RestoredServices) -> Result<Wanted, Error> {
        if !request.project.is_empty() {
            let services = request.services.iter().map(|name| self.name_in(name, &request.project));
            return Ok(Wanted {
                owner: Owner::project(&request.project),
                services: services.collect(),
            });
        }

        let [name] = request.services.as_slice() else {
            let advice =
                "name a project with -p, run this in its folder, or name one service or volume";
            return Err(Error::InvalidArgument(advice.to_owned()));
        };
        if let Some(owner) = self.view.service_named(name).map(|service| Owner::of_service(service))
            && owner.kind == Kind::Project
        {
            let services = vec![short_name(name, &owner.name).to_owned()];
            return Ok(Wanted { owner, services });
        }

        let of_volume = Owner { kind: Kind::Volume, name: name.clone() };
        let of_service = Owner { kind: Kind::Service, name: name.clone() };
        let is_volume = !has_snapshots(self.view, &of_service.repository())
            && has_snapshots(self.view, &of_volume.repository());
        Ok(Wanted { owner: if is_volume { of_volume } else { of_service }, services: Vec::new() })
    }

    /// Returns the short name of a service. That can itself begin with the name of the project.
    fn name_in(&self, name: &str, project: &str) -> String {
        let is_short = self.view.service_named(&format!("{project}_{name}")).is_some();
        if is_short { name } else { short_name(name, project) }.to_owned()
    }

    /// Returns the last snapshots of the wanted data, and notes the data that has none.
    fn choose(&mut self, wanted: &Wanted) -> Result<Vec<Choice>, Error> {
        let repository = wanted.owner.repository();
        let mut choices = Vec::new();
        let mut unsaved_keys = Vec::new();

        for key in self.history.keys_of_set(&repository) {
            let last = self.history.last_of(key, Some(&repository));
            if last.is_empty() {
                unsaved_keys.push(key.clone());
            }
            choices.extend(last.into_iter().filter(|choice| self.is_wanted(choice, wanted)));
        }
        choices.extend(self.shared_choices(wanted, &choices));

        for service in &wanted.services {
            let is_its = |one: &PlaceUse| short_name(&one.service, &wanted.owner.name) == service;
            if !choices.iter().flat_map(Choice::writers).any(is_its) {
                return Err(no_snapshot(&format!("service {service}")));
            }
        }
        if choices.is_empty() {
            return Err(no_snapshot(&wanted.owner.name));
        }

        let written = self.written_places(wanted);
        let present = self.present.groups().flat_map(|group| &group.volumes);
        let lacking = present
            .filter(|one| written.contains(&one.name) && unsaved_keys.contains(&data_key(one)));
        let refusals = Vec::from_iter(
            lacking.map(|one| format!("{} has no snapshot up to that time", one.name)),
        );
        self.plan.refusals.extend(refusals);
        Ok(choices)
    }

    /// A set can have the volumes of other owners, if they are mounted together with its own.
    fn is_wanted(&self, choice: &Choice, wanted: &Wanted) -> bool {
        let is_foreign = |one: &PlaceUse| {
            // The stack of a removed service is unknown, but it has the name of its stack in front.
            let is_named_after_owner = one.project.is_empty()
                && self.view.service_named(&one.service).is_none()
                && short_name(&one.service, &wanted.owner.name) != one.service;
            Owner::of_use(self.view, one) != wanted.owner && !is_named_after_owner
        };

        if choice.writers().next().is_none() {
            return wanted.services.is_empty();
        }
        choice.writers().any(|one| !is_foreign(one) && wanted.includes(&one.service))
    }

    /// Returns the names of the places to which the wanted services write now.
    fn written_places(&self, wanted: &Wanted) -> BTreeSet<String> {
        let written = self.present.uses.uses.iter().filter(|one| one.is_written);
        let own = written.filter(|one| Owner::of_use(self.view, one) == wanted.owner);

        own.filter(|one| wanted.includes(&one.service)).map(|one| one.place.clone()).collect()
    }

    /// Returns the last snapshots of the places that the wanted services write to, and that other sets save.
    fn shared_choices(&self, wanted: &Wanted, own: &[Choice]) -> Vec<Choice> {
        let written = self.written_places(wanted);
        let mut choices = Vec::new();

        for (repository, set) in
            self.present.sets.iter().filter(|(_, set)| set.owner != wanted.owner)
        {
            let volumes = set.groups.iter().flat_map(|group| &group.volumes);
            for volume in volumes.filter(|volume| written.contains(&volume.name)) {
                if own.iter().all(|choice| choice.volume.name != volume.name) {
                    choices.extend(self.history.last_of(&data_key(volume), Some(repository)));
                }
            }
        }
        choices
    }

    /// Takes out the steps whose data is on a node that may only be cut off, and may still run its tasks.
    fn refuse_data_of_absent_nodes(&mut self) {
        let is_absent = |home: &&SavedGroup| {
            let node = self.view.node(&home.node_id.as_str().into());
            node.is_some_and(|node| node.status.state() != State::Ready)
        };
        let absent = Vec::from_iter(self.present.groups().filter(is_absent));

        let mut refusals = Vec::new();
        self.plan.steps.retain(|step| {
            let keys = keys_of(step);
            let is_home = |home: &&&SavedGroup| home.volumes.iter().any(|one| keys.contains(&data_key(one)));
            let Some(home) = absent.iter().find(is_home) else { return true };

            refusals.push(format!(
                "cannot restore {}: node {} is not ready: wait for it, or if it is lost, run `swarmctl node replace NODE`",
                home.label(),
                home.node_name
            ));
            false
        });
        self.plan.refusals.extend(refusals);
    }

    /// Names the present node of the data in each step. A step would otherwise take the data elsewhere whenever that node is
    /// not ready, as after each change of the leader, although its tasks may still write there.
    fn keep_data_on_its_nodes(&mut self) {
        let in_cluster =
            |home: &&SavedGroup| self.view.node(&home.node_id.as_str().into()).is_some();
        let homes = Vec::from_iter(self.present.groups().filter(in_cluster));
        let home_of = |key: &String| {
            homes.iter().find(|home| home.volumes.iter().any(|one| data_key(one) == *key))
        };

        for step in &mut self.plan.steps {
            if let Some(home) = keys_of(step).iter().find_map(home_of) {
                step.node_id.clone_from(&home.node_id);
            }
        }
    }

    fn note_mixed_data(&mut self) {
        let groups = self.plan.steps.iter().filter_map(|step| step.group.as_ref());
        let restored = Vec::from_iter(groups.flat_map(SavedGroup::names));

        let findings =
            warn_of_mixed_data(&restored, &VolumeCatalog::default(), &self.present_catalog());
        self.plan.notices.extend(findings.into_iter().map(|finding| finding.message));
    }
}

fn keys_of(step: &RestoreStep) -> Vec<String> {
    step.group.iter().flat_map(|group| &group.volumes).map(data_key).collect()
}
