//! Lets services follow restored volumes although a *pin*, the constraint `node.id==ID`, ties them to a lost node.
//! `swarmctl up` adds pins for bind mounts and port addresses, and remembers them in `StackPlaces`.

use std::collections::BTreeSet;

use actors_placement::bindings::{VolumeUser, pinned::generated_pin, users_on};
use actors_state::store::{Error, Transaction, View};
use project_plan::mounts::relocation::{move_pin, record_data};
use prost_types::Timestamp;
use protocol::{
    id::ServiceId,
    local_volume::is_system_path,
    objects::Service,
    swarm::{ProjectData, ProjectPath, Relocation, StackPlaces},
    wire::ServiceSpec,
};
use rand::RngCore;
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
        let pin = match self.kind {
            TargetKind::OtherMachine => generated_pin(view, service, &service.spec),
            TargetKind::SameMachine => service.spec.pins().last(),
        };
        pin == Some(self.lost.as_str())
    }

    fn change_pins(&self, spec: &mut ServiceSpec) {
        let changed_pins = match self.kind {
            TargetKind::OtherMachine => 1,
            TargetKind::SameMachine => spec.pins().count().max(1),
        };

        for _ in 0..changed_pins {
            move_pin(spec, &self.lost, &self.target);
        }
    }

    /// Pins a service to the target, and replaces its tasks.
    pub(crate) fn apply(
        &self,
        tx: &mut Transaction,
        id: &ServiceId,
        now: Timestamp,
        random: &mut impl RngCore,
    ) -> Result<(), Error> {
        let Some(service) = tx.service(id).cloned() else { return Ok(()) };

        rewrite(tx, &service, |spec| self.change_pins(spec), now, random)?;
        self.change_places(tx, &service)?;
        self.record_for_rollbacks(tx, &service)
    }

    /// A later move names the target as its source, so a rollback needs this step to follow that move.
    fn record_for_rollbacks(&self, tx: &mut Transaction, service: &Service) -> Result<(), Error> {
        let Some(project) = stack_of(service) else { return Ok(()) };
        let Some(mut record) = tx.state::<ProjectData>(&project) else { return Ok(()) };

        let moved = Relocation {
            from_node_id: self.lost.clone(),
            to_node_id: self.target.clone(),
            services: vec![service.name().to_owned()],
            paths: Vec::new(),
        };
        record_data(&moved, &mut record);
        tx.put_state(&project, &record)
    }

    /// Makes the next `swarmctl up` choose the target too.
    fn change_places(&self, tx: &mut Transaction, service: &Service) -> Result<(), Error> {
        let Some(stack) = stack_of(service) else { return Ok(()) };
        let Some(mut places) = tx.state::<StackPlaces>(&stack) else { return Ok(()) };

        // A path stays with the services that have yet to follow their own data.
        let others = places.services.keys().filter_map(|name| tx.service_named(name));
        let of_others = others
            .filter(|other| self.is_pinned(tx, other))
            .flat_map(|other| other.spec.bind_mounts());
        let awaited = BTreeSet::from_iter(of_others.map(|mount| &mount.source));

        let moved = places.paths.values_mut().filter(|place| !awaited.contains(&place.path));
        let of_paths = moved.map(|place| &mut place.node_id);
        for node in of_paths.chain(places.services.get_mut(service.name())) {
            if *node == self.lost {
                node.clone_from(&self.target);
            }
        }
        tx.put_state(&stack, &places)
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
