//! Stops, starts or restarts one service of a project.

use protocol::wire::{Service, ServiceSpec, UpdateServiceRequest};
use rollout::plan::force_new_tasks;
use swarm_client::{Client, Error, retry::retry_on_conflict};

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
    edit: impl Fn(&mut ServiceSpec) -> Result<(), Error>,
) -> Result<Option<u64>, Error> {
    let attempt = async || {
        let present = client.service(&service.id).await?;
        let mut spec = spec_of(&present).clone();
        edit(&mut spec)?;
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
    retry_on_conflict(attempt).await
}

impl Transition {
    /// Changes the spec of a service. `needs_rerun` says that its tasks have ended, or that its update has failed.
    pub(super) fn apply(self, spec: &mut ServiceSpec, needs_rerun: bool) {
        if self == Self::Stop {
            return spec.stop();
        }

        let present = spec.clone();
        spec.start();

        let restarts_tasks = self == Self::Restart && !present.is_stopped();
        if restarts_tasks || needs_rerun {
            force_new_tasks(spec, &present);
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::wire::{Annotations, ReplicatedService, TaskSpec, service_spec::Mode};
    use swarm_client::object::mode::scale_spec;

    use super::*;

    fn spec(replicas: u64) -> ServiceSpec {
        ServiceSpec {
            annotations: Some(Annotations::default()),
            task: Some(TaskSpec::default()),
            mode: Some(Mode::Replicated(ReplicatedService { replicas })),
            ..Default::default()
        }
    }

    fn changed_spec(
        present: &ServiceSpec,
        transition: Transition,
        needs_rerun: bool,
    ) -> ServiceSpec {
        let mut spec = present.clone();
        transition.apply(&mut spec, needs_rerun);
        spec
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
