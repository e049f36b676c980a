//! Stops, starts or restarts one service of a project.
//!
//! A stopped service has no replicas, and a label with the number that it had.

use protocol::wire::{Service, ServiceSpec, UpdateServiceRequest};
use rollout::plan::force_new_tasks;
use swarm_client::{Client, Error, object::mode::scale_spec, retry::retry_on_conflict};

/// The label of a stopped service, with the replicas that `start` restores.
const STOPPED_LABEL: &str = "swarm.stack.stopped-replicas";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transition {
    Stop,
    Start,
    Restart,
}

pub(super) fn spec_of(service: &Service) -> &ServiceSpec {
    service.spec.as_ref().expect("a service of a stack has a spec with its label")
}

/// Writes the change of one service. Returns the new version of its spec, or `None` if it needs no change.
pub(super) async fn write(
    client: &mut Client,
    service: &Service,
    transition: Transition,
    needs_rerun: bool,
) -> Result<Option<u64>, Error> {
    let attempt = async || {
        let present = client.service(&service.id).await?;
        let spec = changed_spec(spec_of(&present), transition, needs_rerun);
        if spec == *spec_of(&present) {
            return Ok(None);
        }

        let request = UpdateServiceRequest {
            service_id: present.id,
            service_version: present.meta.and_then(|meta| meta.version),
            spec: Some(spec),
            ..Default::default()
        };
        let written = client.control.update_service(request).await?.into_inner().service;
        Ok(Some(written.and_then(|written| written.spec_version).unwrap_or_default().index))
    };
    Box::pin(retry_on_conflict(attempt)).await
}

/// Returns the spec of a service after a transition.
fn changed_spec(present: &ServiceSpec, transition: Transition, needs_rerun: bool) -> ServiceSpec {
    let mut spec = present.clone();
    let replicas = spec.replicas();
    let labels = &mut spec.annotations.get_or_insert_default().labels;

    // Scaling fails only for services that have a `stop_obstacle`, or that have changed since.
    if transition == Transition::Stop {
        if let Some(replicas @ 1..) = replicas {
            labels.insert(STOPPED_LABEL.to_owned(), replicas.to_string());
            scale_spec(&mut spec, 0).ok();
        }
        return spec;
    }

    // A service that was scaled since its stop keeps that number.
    let stopped_replicas = labels.remove(STOPPED_LABEL).and_then(|text| text.parse().ok());
    let restored_replicas = stopped_replicas.filter(|_| replicas == Some(0));
    if let Some(replicas) = restored_replicas {
        scale_spec(&mut spec, replicas).ok();
    }

    let restarts_tasks = transition == Transition::Restart && restored_replicas.is_none();
    if restarts_tasks || needs_rerun {
        force_new_tasks(&mut spec, present);
    }
    spec
}

#[cfg(test)]
mod tests {
    use protocol::wire::{Annotations, ReplicatedService, TaskSpec, service_spec::Mode};

    use super::*;

    fn spec(replicas: u64) -> ServiceSpec {
        ServiceSpec {
            annotations: Some(Annotations::default()),
            task: Some(TaskSpec::default()),
            mode: Some(Mode::Replicated(ReplicatedService { replicas })),
            ..Default::default()
        }
    }

    fn after(spec: &ServiceSpec, transition: Transition) -> ServiceSpec {
        changed_spec(spec, transition, false)
    }

    #[test]
    fn start_and_restart_restore_the_replicas_after_two_stops() {
        let stopped = after(&after(&spec(3), Transition::Stop), Transition::Stop);

        assert_eq!(stopped.replicas(), Some(0));
        assert_eq!(after(&stopped, Transition::Start), spec(3));
        assert_eq!(after(&stopped, Transition::Restart), spec(3));
    }

    #[test]
    fn start_keeps_replicas_that_were_set_after_the_stop() {
        let mut scaled = after(&spec(3), Transition::Stop);
        scale_spec(&mut scaled, 1).unwrap();

        assert_eq!(after(&scaled, Transition::Start), spec(1));
    }

    #[test]
    fn start_replaces_tasks_only_if_they_have_ended() {
        let counter = |has_ended| {
            changed_spec(&spec(1), Transition::Start, has_ended).task.unwrap().force_update
        };

        assert_eq!([false, true].map(counter), [0, 1]);
    }
}
