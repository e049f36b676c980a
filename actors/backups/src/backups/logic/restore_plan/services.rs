//! Plans the restore of a project or a service.

use std::collections::BTreeSet;

use actors_control::control::Error;
use jiff::Timestamp;
use protocol::{
    remedy,
    restore_plan::warn_of_mixed_data,
    swarm::{
        PlaceUse, RestoreStep, RestoredServices, SavedGroup, SavedVolume, VolumeCatalog,
        backup_set::Kind,
    },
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

    fn label(&self) -> String {
        if self.services.is_empty() {
            return self.owner.name.clone();
        }
        format!("service {}", self.services.join(" or "))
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

        self.refuse_data_of_others(&target.owner);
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
        let own_keys = self.history.keys_of_set(&wanted.owner.repository()).to_vec();
        let written = self.written_volumes(wanted);

        // Another set saves a volume while that is mounted together with one of its own.
        let keys =
            BTreeSet::from_iter(own_keys.iter().cloned().chain(written.iter().map(data_key)));
        let last_of =
            |key: &String| self.history.last_of(key, |choice| self.is_wanted(choice, wanted));
        let choices = Vec::from_iter(keys.iter().flat_map(last_of));

        // A client answers `NotFound` with a snapshot of release 0.6, which must not replace data that has a newer one.
        if choices.is_empty() {
            return Err(no_snapshot(&wanted.label()));
        }
        for service in &wanted.services {
            let is_its = |one: &PlaceUse| short_name(&one.service, &wanted.owner.name) == service;
            if !choices.iter().flat_map(Choice::writers).any(is_its) {
                return Err(Error::InvalidArgument(format!(
                    "no snapshot has data of service {service} up to that time: leave it out to \
                     restore the others"
                )));
            }
        }

        for volume in &written {
            let key = data_key(volume);
            if own_keys.contains(&key)
                && choices.iter().all(|choice| data_key(&choice.volume) != key)
            {
                self.plan.refusals.push(format!("{} has no snapshot up to that time", volume.name));
            }
        }
        let notices =
            Vec::from_iter(choices.iter().filter_map(|choice| self.describe_predecessor(choice)));
        self.plan.notices.extend(notices);
        Ok(choices)
    }

    /// Says that a volume was replaced, because its last snapshot may then be that of an empty one.
    fn describe_predecessor(&self, choice: &Choice) -> Option<String> {
        let taken_at = self.history.end_of_predecessor(&data_key(&choice.volume))?;
        let time = Timestamp::from_second(taken_at / 1000).ok()?;

        Some(format!(
            "{} was replaced before this snapshot: `--at {time}` has its earlier data",
            choice.source.label
        ))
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
            return wanted.services.is_empty() && is_own_without_writers(choice, &wanted.owner);
        }
        choice.writers().any(|one| !is_foreign(one) && wanted.includes(&one.service))
    }

    /// Returns the volumes and folders to which the wanted services write now.
    fn written_volumes(&self, wanted: &Wanted) -> Vec<SavedVolume> {
        let is_wanted = |one: &&PlaceUse| {
            one.is_written
                && Owner::of_use(self.view, one) == wanted.owner
                && wanted.includes(&one.service)
        };
        let names = BTreeSet::from_iter(
            self.present.uses.uses.iter().filter(is_wanted).map(|one| &one.place),
        );

        let volumes = self.present.groups().flat_map(|group| &group.volumes);
        volumes.filter(|volume| names.contains(&volume.name)).cloned().collect()
    }

    /// Takes out the steps that would fill a volume to which only the services of others write now.
    fn refuse_data_of_others(&mut self, owner: &Owner) {
        let foreign_writer = |place: &String| {
            let writers =
                self.present.uses.uses.iter().filter(|one| one.is_written && one.place == *place);
            let (own, foreign): (Vec<_>, Vec<_>) =
                writers.partition(|one| Owner::of_use(self.view, one) == *owner);

            foreign.into_iter().next().filter(|_| own.is_empty())
        };

        self.plan.steps.retain(|step| {
            let names = step.group.as_ref().map(SavedGroup::names).unwrap_or_default();
            let Some(PlaceUse { place, service, .. }) = names.iter().find_map(foreign_writer)
            else {
                return true;
            };

            self.plan
                .refusals
                .push(format!("cannot restore {place}: it now has the data of {service}"));
            false
        });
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
            let Some(home) = absent.iter().find(|home| is_filled_by(home, step)) else {
                return true;
            };

            refusals.push(format!(
                "cannot restore {}: node {} is not ready: wait for it, or if it is lost, run {}",
                home.label(),
                home.node_name,
                remedy::replace_node(&home.node_name)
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

/// Whether a volume that no service wrote to belongs to an owner. A project may also read external volumes and sent files.
fn is_own_without_writers(choice: &Choice, owner: &Owner) -> bool {
    let SavedVolume { name, copy, .. } = &choice.volume;
    let has_readers = choice.uses.iter().any(|one| one.place == *name);
    let is_sent = copy.as_ref().is_some_and(|copy| !copy.sent_image.is_empty());
    let is_in_own_set = choice.source.repository == owner.repository();

    match owner.kind {
        Kind::Project if has_readers => short_name(name, &owner.name) != name && !is_sent,
        Kind::Project | Kind::Service | Kind::Volume | Kind::Cluster => is_in_own_set,
    }
}

fn is_filled_by(present: &SavedGroup, step: &RestoreStep) -> bool {
    let keys = keys_of(step);
    present.volumes.iter().any(|volume| keys.contains(&data_key(volume)))
}

fn keys_of(step: &RestoreStep) -> Vec<String> {
    step.group.iter().flat_map(|group| &group.volumes).map(data_key).collect()
}
