//! Finds the services of a Compose project that a deployment must run again, as `docker compose up` starts the
//! containers that have stopped.

use std::collections::BTreeMap;

use protocol::wire::{Service, Task, TaskState, update_status::UpdateState};

use crate::object::{
    mode::{is_global, is_job},
    task::{Instance, created, is_wanted, state},
};

/// The message of an update that an operator has paused.
pub const PAUSED_BY_USER: &str = "paused by a user";

/// Whether a service has ended, in whole or in part, so that it needs new tasks. That includes a service whose tasks
/// all wait for a restart after a failure. `tasks` can include those of other services.
///
/// A scheduled job never counts, because its schedule starts it. A service that is asleep has no tasks.
pub fn has_ended(service: &Service, tasks: &[Task]) -> bool {
    let Some(spec) = service.spec.as_ref().filter(|spec| !spec.has_schedule()) else {
        return false;
    };

    // Tasks from before the last forced update have been run again already, and others are about to be deleted.
    let counter = spec.task.as_ref().map(|task| task.force_update);
    let is_relevant = |task: &&Task| {
        let has_counter = task.spec.as_ref().map(|task| task.force_update) == counter;
        task.service_id == service.id && has_counter && task.desired_state() < TaskState::Remove
    };
    let mut instances = BTreeMap::<Instance, Vec<&Task>>::new();
    for task in tasks.iter().filter(is_relevant) {
        instances.entry(Instance::of(task, is_global(service))).or_default().push(task);
    }

    let states = Vec::from_iter(instances.into_values().map(instance_state));
    if states.contains(&InstanceState::Active) {
        // The other tasks of a job have done their part. A restart does not justify replacing tasks that run.
        return !is_job(service) && states.contains(&InstanceState::Ended);
    }
    states.contains(&InstanceState::Ended) || states.contains(&InstanceState::Restarting)
}

/// Whether a failure has paused the last update of a service. Only another update ends that pause, and every wait for
/// the service fails until then. An update that a user has paused does not count.
pub fn has_failed_update(service: &Service) -> bool {
    service.update_status.as_ref().is_some_and(|status| {
        let is_paused = matches!(status.state(), UpdateState::Paused | UpdateState::RollbackPaused);
        is_paused && !status.message.contains(PAUSED_BY_USER)
    })
}

/// What the tasks of a slot, or of a node for a global service, amount to.
#[derive(PartialEq, Eq)]
enum InstanceState {
    /// A task runs, or is on its way there.
    Active,
    /// A task has ended by itself, and its successor waits for the restart delay.
    Restarting,
    /// A task has ended by itself, and has no successor.
    Ended,
    /// The cluster has stopped the last task, as on a drained node.
    Stopped,
}

fn instance_state(tasks: Vec<&Task>) -> InstanceState {
    let is_delayed = |task: &Task| task.desired_state() < TaskState::Running;
    let is_active =
        |task: &Task| is_wanted(task) && !is_delayed(task) && state(task) <= TaskState::Running;
    if tasks.iter().any(|task| is_active(task)) {
        return InstanceState::Active;
    }

    // `created` sorts the newest task first.
    let newest = tasks.iter().filter(|task| !is_delayed(task)).min_by_key(|task| created(task));
    let has_ended_by_itself = newest.is_some_and(|task| {
        matches!(state(task), TaskState::Complete | TaskState::Failed | TaskState::Rejected)
    });
    let has_successor = tasks.iter().any(|task| is_delayed(task));

    match (has_ended_by_itself, has_successor) {
        (true, true) => InstanceState::Restarting,
        (true, false) => InstanceState::Ended,
        (false, true) => InstanceState::Active,
        (false, false) => InstanceState::Stopped,
    }
}

#[cfg(test)]
mod tests {
    use protocol::wire::{
        Meta, ReplicatedJob, ServiceSpec, TaskSpec, TaskStatus, service_spec::Mode,
    };

    use super::*;

    /// Returns tasks from words of the form `SLOT:STATE>DESIRED`, the oldest first.
    fn tasks(words: &str) -> Vec<Task> {
        let state = |name: &str| TaskState::from_str_name(&name.to_uppercase()).unwrap().into();
        let task = |(word, seconds): (&str, i64)| {
            let parts = Vec::from_iter(word.split([':', '>']));
            let created_at = Some(prost_types::Timestamp { seconds, nanos: 0 });
            Task {
                slot: parts[0].parse().unwrap(),
                status: Some(TaskStatus { state: state(parts[1]), ..Default::default() }),
                desired_state: state(parts[2]),
                meta: Some(Meta { created_at, ..Default::default() }),
                spec: Some(TaskSpec::default()),
                ..Default::default()
            }
        };
        words.split_whitespace().zip(1..).map(task).collect()
    }

    fn service(mode: Mode, force_update: u64) -> Service {
        let task = Some(TaskSpec { force_update, ..Default::default() });
        let spec = Some(ServiceSpec { mode: Some(mode), task, ..Default::default() });
        Service { spec, ..Default::default() }
    }

    #[test]
    fn service_has_ended_if_a_slot_stays_empty_or_no_task_runs() {
        let replicated = service(Mode::Replicated(Default::default()), 0);
        for (words, expected) in [
            ("", false),
            ("1:running>running", false),
            ("1:pending>running", false),
            ("1:complete>shutdown", true),
            ("1:failed>shutdown 1:running>running", false),
            ("1:failed>shutdown 1:ready>ready", true),
            ("1:failed>shutdown 1:ready>ready 2:running>running", false),
            ("1:complete>shutdown 2:running>running", true),
            ("1:running>running 2:complete>remove", false),
            ("1:shutdown>shutdown", false),
            ("1:running>shutdown 1:ready>ready", false),
        ] {
            assert_eq!(has_ended(&replicated, &tasks(words)), expected, "{words}");
        }
    }

    #[test]
    fn job_has_ended_only_if_none_of_its_tasks_is_active() {
        let job = service(Mode::ReplicatedJob(ReplicatedJob::default()), 0);

        assert!(has_ended(&job, &tasks("0:complete>complete")));
        assert!(!has_ended(&job, &tasks("0:complete>complete 1:running>complete")));
    }

    #[test]
    fn update_has_failed_only_if_no_user_has_paused_it() {
        let has_failed = |message: &str| {
            let mut service = Service::default();
            let status = service.update_status.get_or_insert_default();
            status.set_state(UpdateState::Paused);
            status.message = message.to_owned();
            has_failed_update(&service)
        };

        assert!(has_failed("update paused due to failure or early termination of task t"));
        assert!(!has_failed("paused by a user"));
    }

    #[test]
    fn end_before_the_last_forced_update_does_not_count() {
        let forced = service(Mode::Replicated(Default::default()), 1);

        assert!(!has_ended(&forced, &tasks("1:complete>shutdown")));
    }
}
