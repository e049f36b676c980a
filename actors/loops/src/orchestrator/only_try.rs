//! Which new tasks are tried once (`docs/internals/design/lasting-containers.md#the-only-try`).

use actors_state::store::View;
use prost_types::Timestamp;
use protocol::{
    id::ServiceId,
    objects::unix_nanos,
    wire::{ServiceSpec, TaskSpec, restart_policy::RestartCondition},
};

/// Among how many tasks of a service one that has stayed up is searched.
const TASKS_READ_MAX: usize = 1000;

/// Whether a new task with a spec is tried once: its files set no `restart`, and its version has never stayed up.
///
/// A task that is not tried once also shows that its version has stayed up. So that knowledge passes from task to task,
/// and outlasts the task history.
pub(super) fn applies(view: &View, id: &ServiceId, spec: &ServiceSpec, now: Timestamp) -> bool {
    let has_default = spec.compose.as_ref().is_some_and(|compose| compose.has_default_restart);
    let Some(task_spec) = spec.task.as_ref().filter(|_| has_default) else { return false };
    // `service update` can choose another condition. An autoscaled service is a server, and has no tasks while it sleeps.
    if task_spec.restart_policy().condition() != RestartCondition::OnFailure || spec.is_autoscaled()
    {
        return false;
    }

    let version = version_of(task_spec);
    let tasks = view.tasks_of_service(id).take(TASKS_READ_MAX);
    let proofs =
        tasks.filter(|task| !task.facts().is_tried_once || task.has_stayed_up(unix_nanos(&now)));

    // The replicas of one version share their spec, which is compared only once.
    let mut specs = Vec::from_iter(proofs.map(|task| &*task.spec));
    specs.dedup_by(|one, other| std::ptr::eq(*one, *other));
    !specs.into_iter().any(|spec| version_of(spec) == version)
}

/// Returns a spec without the parts that a restart, a move or a new login changes.
fn version_of(spec: &TaskSpec) -> TaskSpec {
    let mut version = TaskSpec { force_update: 0, placement: None, ..spec.clone() };
    if let Some(container) = version.container_mut() {
        container.pull_options = None;
    }
    version
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use actors_state::store::Transaction;
    use protocol::objects::{Task, TaskState};

    use super::{
        super::testing::{at, service, spec},
        *,
    };

    fn default_restart() -> TaskSpec {
        spec(RestartCondition::OnFailure, 0)
    }

    /// Returns a task that is tried once, and has run since the second 0.
    fn first_task() -> Task {
        let mut task = Task {
            id: "t".into(),
            service_id: "s".into(),
            spec: Arc::new(default_restart()),
            running_since: unix_nanos(&at(0)),
            ..Task::default()
        };
        task.status.state = TaskState::RUNNING;
        task.edit_facts(|facts| facts.is_tried_once = true);
        task
    }

    fn is_next_tried_once(earlier: Task, next: &TaskSpec, seconds: i64) -> bool {
        let mut service = service(1, next);
        Arc::make_mut(&mut service.spec).compose.get_or_insert_default().has_default_restart = true;
        let mut tx = Transaction::begin(&View::default());
        tx.create(earlier).unwrap();

        applies(&tx, &service.id, &service.spec, at(seconds))
    }

    #[test]
    fn version_is_tried_once_until_a_task_has_stayed_up() {
        assert!(is_next_tried_once(first_task(), &default_restart(), 3599));
        assert!(!is_next_tried_once(first_task(), &default_restart(), 3600));
    }

    #[test]
    fn restart_keeps_the_version_and_another_spec_does_not() {
        let restarted = TaskSpec { force_update: 1, ..default_restart() };
        let changed = TaskSpec { log_driver: Some(Default::default()), ..default_restart() };

        assert!(!is_next_tried_once(first_task(), &restarted, 3600));
        assert!(is_next_tried_once(first_task(), &changed, 3600));
    }

    #[test]
    fn task_that_is_not_tried_once_vouches_for_its_version() {
        let mut stored = Task { running_since: 0, ..first_task() };
        stored.edit_facts(|facts| facts.is_tried_once = false);

        assert!(!is_next_tried_once(stored, &default_restart(), 0));
    }
}
