//! Lets services follow restored volumes although a *pin*, the constraint `node.id==ID`, ties them to a lost node.
//! `swarmctl up` adds pins for bind mounts and port addresses, and records their nodes as the homes of the services.

use std::collections::BTreeSet;

use actors_placement::{
    bindings::{VolumeUser, users_on},
    project_specs::places_of,
};
use actors_state::store::{Error, Transaction, View};
use project_plan::facts::{follow_move, forbid_new_folders, record_move};
use prost_types::Timestamp;
use protocol::{
    id::ServiceId,
    local_volume::is_system_path,
    objects::Service,
    swarm::{ProjectPath, ProjectRecord, Relocation},
    wire::ServiceSpec,
};
use rand::Rng;
use rollout::NAMESPACE_LABEL;

use super::services::rewrite;

/// The replacement of a lost node in pins.
#[derive(Clone)]
pub(crate) struct PinChange {
    pub(crate) lost: String,
    pub(crate) target: String,
    pub(crate) kind: TargetKind,
}

/// How the target relates to the lost node.
#[derive(Clone, Copy)]
pub(crate) enum TargetKind {
    /// It gets the data from a backup. Only generated pins change, because a user's own pin means the lost machine.
    OtherMachine,
    /// It has joined with the disk of the removed node. It is the machine that every pin means, under a new ID.
    SameMachine,
}

impl PinChange {
    /// Returns the pinned services that mount these volumes of the lost node.
    pub(crate) fn users(&self, view: &View, volumes: &[String]) -> BTreeSet<ServiceId> {
        let users = volumes.iter().flat_map(|volume| users_on(view, volume, &self.lost));
        users
            .filter(|user| self.is_pinned(view, &user.service))
            .map(|user| user.service.id.clone())
            .collect()
    }

    /// Returns the pinned services without volumes in the stacks that have these volumes or paths. A service with other
    /// volumes follows those, because it could otherwise start before they are restored.
    pub(crate) fn companions(
        &self,
        view: &View,
        volumes: &[String],
        paths: &[ProjectPath],
    ) -> BTreeSet<ServiceId> {
        let users = volumes.iter().flat_map(|volume| users_on(view, volume, &self.lost));
        let mut stacks: BTreeSet<_> = users.filter_map(|user| stack_of(&user.service)).collect();
        stacks.extend(paths.iter().map(|path| path.project.clone()));

        view.services()
            .filter(|service| self.is_pinned(view, service))
            .filter(|service| stack_of(service).is_some_and(|stack| stacks.contains(&stack)))
            .filter(|service| VolumeUser::in_slot(view, service, 1).is_none())
            .map(|service| service.id.clone())
            .collect()
    }

    fn is_pinned(&self, view: &View, service: &Service) -> bool {
        if !service.spec.requires_node(&self.lost) {
            return false;
        }

        match self.kind {
            TargetKind::OtherMachine => places_of(view, service).pinned_node_id == self.lost,
            TargetKind::SameMachine => true,
        }
    }

    /// Pins a service to the target, and replaces its tasks.
    pub(crate) fn apply(
        &self,
        tx: &mut Transaction,
        id: &ServiceId,
        now: Timestamp,
        random: &mut impl Rng,
    ) -> Result<(), Error> {
        let Some(service) = tx.service(id).cloned() else { return Ok(()) };

        let moved = Relocation {
            from_node_id: self.lost.clone(),
            to_node_id: self.target.clone(),
            services: vec![service.name().to_owned()],
            paths: Vec::new(),
        };
        let project = stack_of(&service).unwrap_or_default();
        let record = tx.project(&project);

        let known = record.clone().unwrap_or_default();
        rewrite(tx, &service, |spec| self.change_spec(spec, &moved, &known), now, random)?;

        let Some(mut record) = record else { return Ok(()) };
        // No path becomes a volume, so no place needs an ID.
        record_move(&mut record, &moved, String::new);
        self.move_places(tx, &mut record);
        tx.put_project(&project, &record)
    }

    fn change_spec(&self, spec: &mut ServiceSpec, moved: &Relocation, record: &ProjectRecord) {
        match self.kind {
            TargetKind::OtherMachine => follow_move(spec, moved, record),
            TargetKind::SameMachine => {
                spec.replace_node(&self.lost, &self.target);
                forbid_new_folders(spec);
            }
        }
    }

    /// Makes the next `swarmctl up` look for the paths on the target.
    fn move_places(&self, view: &View, record: &mut ProjectRecord) {
        // A path stays with the services that have yet to follow their own data.
        let others = record.homes.keys().filter_map(|name| view.service_named(name));
        let of_others = others
            .filter(|other| self.is_pinned(view, other))
            .flat_map(|other| other.spec.bind_mounts());
        let awaited = BTreeSet::from_iter(of_others.map(|mount| &mount.source));

        for place in record.places.values_mut() {
            if place.node_id == self.lost && !awaited.contains(&place.path) {
                place.node_id.clone_from(&self.target);
            }
        }
    }

    /// Tells the operator about the new pin of a service, and which paths the target needs beside the `restored` ones.
    pub(crate) fn describe(
        &self,
        view: &View,
        service: &Service,
        restored: &[ProjectPath],
    ) -> String {
        let pinned =
            format!("service {} is now pinned to {}", service.name(), view.node_name(&self.target));

        let mut paths =
            Vec::from_iter(service.spec.bind_mounts().map(|mount| mount.source.as_str()));
        paths.retain(|source| {
            !is_system_path(source) && !restored.iter().any(|path| path.provides(source))
        });
        if paths.is_empty() {
            return pinned;
        }
        format!(
            "{pinned}, and cannot start without {}: copy what is missing there, then deploy it again",
            paths.join(", ")
        )
    }
}

fn stack_of(service: &Service) -> Option<String> {
    service.spec.label(NAMESPACE_LABEL).map(str::to_owned)
}
