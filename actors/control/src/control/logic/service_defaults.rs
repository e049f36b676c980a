//! The defaults of a service spec, for `GetService` with `insert_defaults`.

use prost_types::Duration;
use protocol::{
    defaults,
    wire::{
        ContainerSpec, Placement, ResourceRequirements, RestartPolicy, ServiceSpec, TaskSpec,
        UpdateConfig,
        container_spec::{DnsConfig, PullOptions},
        restart_policy::RestartCondition,
        update_config::{FailureAction, UpdateOrder},
    },
};

fn stored(default: std::time::Duration) -> Duration {
    default.try_into().expect("a few seconds")
}

/// Returns the spec with defaults for all unset parts.
pub fn with_defaults(mut spec: ServiceSpec) -> ServiceSpec {
    let has_schedule = spec.has_schedule();
    let task = spec.task.get_or_insert_default();
    if has_schedule {
        // A scheduled job has no updates. Its default is the empty policy, which never restarts.
        spec.update = None;
        task.restart.get_or_insert_default();
    } else {
        spec.update = Some(filled_update(spec.update));
    }

    fill_task(task);
    spec.rollback = Some(filled_update(spec.rollback));
    spec
}

fn fill_task(task: &mut TaskSpec) {
    if let Some(container) = task.container_mut() {
        fill_container(container);
    }
    task.resources.get_or_insert_with(ResourceRequirements::default);
    let restart = task.restart.get_or_insert(RestartPolicy {
        condition: RestartCondition::Any.into(),
        ..RestartPolicy::default()
    });
    restart.delay.get_or_insert(stored(defaults::RESTART_DELAY));
    task.placement.get_or_insert_with(Placement::default);
}

fn fill_container(container: &mut ContainerSpec) {
    container.stop_grace_period.get_or_insert(stored(defaults::STOP_GRACE_PERIOD));
    container.pull_options.get_or_insert_with(PullOptions::default);
    container.dns_config.get_or_insert_with(DnsConfig::default);
}

fn filled_update(update: Option<UpdateConfig>) -> UpdateConfig {
    let mut update = update.unwrap_or(UpdateConfig {
        failure_action: FailureAction::Pause.into(),
        order: UpdateOrder::StopFirst.into(),
        parallelism: 1,
        ..UpdateConfig::default()
    });
    update.monitor.get_or_insert(stored(defaults::UPDATE_MONITOR));
    update
}
