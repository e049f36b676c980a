//! Lets services follow restored volumes although a *pin*, the constraint `node.id==ID`, ties them to a lost node.
//! `swarmctl up` adds pins for bind mounts and port addresses, and remembers them in `StackPlaces`.

use std::{collections::BTreeSet, sync::Arc};

use actors_loops::orchestrator::{replacement::replace, task::is_wanted};
use actors_placement::bindings::{VolumeUser, users_on};
use actors_state::store::{Error, Transaction, View};
use prost_types::Timestamp;
use protocol::{
    id::ServiceId,
    local_volume::is_system_path,
    objects::{Service, TaskState},
    swarm::StackPlaces,
    wire::{mount::Type, service_spec::Mode},
};
use rand::RngCore;
use rollout::NAMESPACE_LABEL;

use crate::stacks::logic::pins::{move_pin, pinned_node};

/// The replacement of a lost node in pins.
#[derive(Clone)]
pub(crate) struct PinChange {
    pub(crate) lost: String,
    pub(crate) target: String,
}

impl PinChange {
    /// Returns the pinned services that mount these volumes of the lost node.
    pub(crate) fn users(&self, view: &View, volumes: &[String]) -> BTreeSet<ServiceId> {
        let users = volumes.iter().flat_map(|volume| users_on(view, volume, &self.lost));
        users
            .filter(|user| self.is_pinned(&user.service))
            .map(|user| user.service.id.clone())
            .collect()
    }

    /// Returns the pinned services without volumes in the stacks that mount these volumes. A service with other
    /// volumes follows those, because it could otherwise start before they are restored.
    pub(crate) fn companions(&self, view: &View, volumes: &[String]) -> BTreeSet<ServiceId> {
        let users = volumes.iter().flat_map(|volume| users_on(view, volume, &self.lost));
        let stacks: BTreeSet<_> = users.filter_map(|user| stack_of(&user.service)).collect();

        view.services()
            .filter(|service| self.is_pinned(service))
            .filter(|service| stack_of(service).is_some_and(|stack| stacks.contains(&stack)))
            .filter(|service| VolumeUser::in_slot(view, service, 1).is_none())
            .map(|service| service.id.clone())
            .collect()
    }

    fn is_pinned(&self, service: &Service) -> bool {
        pinned_node(&service.spec) == Some(self.lost.as_str())
    }

    /// Pins a service to the target, and replaces its tasks. This is no update of the service, which would run a job
    /// again, start canaries, and make the lost node the target of a rollback.
    pub(crate) fn apply(
        &self,
        tx: &mut Transaction,
        id: &ServiceId,
        now: Timestamp,
        random: &mut impl RngCore,
    ) -> Result<(), Error> {
        let Some(mut service) = tx.service(id).map(|stored| Service::clone(stored)) else {
            return Ok(());
        };
        self.change_specs(&mut service);
        // The scheduler assumes that the tasks of one version have the same constraints.
        service.spec_version = Some(service.meta.version);
        service.mark_current_stable();

        let is_global = matches!(service.spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)));
        self.change_places(tx, &service)?;
        tx.update(service)?;
        if is_global {
            return Ok(());
        }

        let tasks: Vec<_> = tx.tasks_of_service(id).cloned().collect();
        for task in tasks {
            if is_wanted(&task) && task.status.state <= TaskState::RUNNING {
                replace(tx, &task, now, random)?;
            }
        }
        Ok(())
    }

    /// Changes the pin in the present spec of a service, and in all to which it can be rolled back.
    fn change_specs(&self, service: &mut Service) {
        let mut history = service.history.to_vec();

        let earlier = history.iter_mut().map(|entry| &mut entry.spec);
        for spec in earlier.chain(&mut service.previous_spec).chain([&mut service.spec]) {
            move_pin(Arc::make_mut(spec), &self.lost, &self.target);
        }
        service.history = history.into();
    }

    /// Makes the next `swarmctl up` choose the target too.
    fn change_places(&self, tx: &mut Transaction, service: &Service) -> Result<(), Error> {
        let Some(stack) = stack_of(service) else { return Ok(()) };
        let Some(mut places) = tx.state::<StackPlaces>(&stack) else { return Ok(()) };

        let of_paths = places.paths.values_mut().map(|place| &mut place.node_id);
        for node in of_paths.chain(places.services.get_mut(service.name())) {
            if *node == self.lost {
                node.clone_from(&self.target);
            }
        }
        tx.put_state(&stack, &places)
    }

    /// Tells the operator about the new pin of a service, and which paths the target needs.
    pub(crate) fn describe(&self, view: &View, service: &Service) -> String {
        let pinned =
            format!("service {} is now pinned to {}", service.name(), view.node_name(&self.target));

        let mounts = service.spec.container().into_iter().flat_map(|container| &container.mounts);
        let binds =
            mounts.filter(|mount| mount.r#type() == Type::Bind && !is_system_path(&mount.source));
        let paths: Vec<_> = binds.map(|mount| mount.source.as_str()).collect();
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
