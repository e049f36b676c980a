//! What the tasks of each replica amount to. A *replica* is a slot, or a node of a global service.

use std::collections::BTreeMap;

use protocol::wire::{Service, Task, TaskState};

use super::{ObstacleKind, task::TaskCondition};
use crate::object::{
    mode::{is_global, is_job},
    task::{Instance, created, is_wanted},
};

/// How one replica is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaCondition<'t> {
    /// One of its tasks serves.
    Serving,
    /// A task should run, and does not serve yet.
    Starting,
    /// A task or its container has ended by itself, and the next start waits for the restart delay.
    Restarting,
    /// The task with this ID has ended by itself and has no successor, or an operator has stopped its container.
    Ended(&'t str),
    /// The cluster has stopped the last task, as on a drained node.
    Stopped,
}

impl<'t> ReplicaCondition<'t> {
    /// Returns the condition of one replica (a slot, or a node of a global service) from all of its tasks, old and
    /// new. The tasks that should run decide. If none of them is alive, the result depends on how the newest task has
    /// ended, and on whether a replacement waits to start.
    fn of(tasks: Vec<&'t Task>) -> Self {
        // A delayed task is a replacement that the manager does not let start yet.
        let (delayed, undelayed): (Vec<&Task>, Vec<&Task>) =
            tasks.into_iter().partition(|task| task.desired_state() < TaskState::Running);

        let wanted = Vec::from_iter(undelayed.iter().copied().filter(|task| is_wanted(task)));
        if wanted.iter().any(|task| TaskCondition::of(task).is_serving()) {
            return Self::Serving;
        }
        // An operator has stopped the container without the cluster, as with `docker stop`.
        if let Some(stopped) = wanted.iter().copied().find(|task| task.is_stopped_outside()) {
            return Self::Ended(&stopped.id);
        }
        // The container has exited, and its node will start it again within the same task.
        if wanted.iter().any(|task| TaskCondition::of(task).is_held_by(ObstacleKind::BetweenStarts))
        {
            return Self::Restarting;
        }
        if wanted.iter().any(|task| !TaskCondition::of(task).has_ended()) {
            return Self::Starting;
        }

        // No task runs or starts now. `created` sorts the newest task first.
        let newest = undelayed.into_iter().min_by_key(|task| created(task));
        let has_successor = !delayed.is_empty();
        let ended_by_itself = newest.filter(|task| TaskCondition::of(task).has_ended_by_itself());
        match ended_by_itself {
            Some(_) if has_successor => Self::Restarting,
            Some(ended) => Self::Ended(&ended.id),
            None if has_successor => Self::Starting,
            None => Self::Stopped,
        }
    }

    /// Whether a task runs, or is on its way there.
    pub fn is_active(self) -> bool {
        matches!(self, Self::Serving | Self::Starting)
    }
}

/// Returns the condition of each replica of a service. `tasks` can include those of other services.
pub fn replica_conditions<'t>(service: &Service, tasks: &'t [Task]) -> Vec<ReplicaCondition<'t>> {
    let counter = service.spec.as_ref().and_then(|spec| Some(spec.task.as_ref()?.force_update));

    let mut replicas = BTreeMap::<Instance, Vec<&Task>>::new();
    for task in tasks.iter().filter(|task| task.service_id == service.id) {
        // An end from before the last forced update has been dealt with.
        let has_counter = task.spec.as_ref().map(|spec| spec.force_update) == counter;
        let is_superseded = !has_counter && TaskCondition::of(task).has_ended();

        if !is_superseded
            && !task.is_stopped_with_service()
            && task.desired_state() < TaskState::Remove
        {
            replicas.entry(Instance::of(task, is_global(service))).or_default().push(task);
        }
    }

    replicas.into_values().map(ReplicaCondition::of).collect()
}

/// Whether a task of a service runs, or is on its way there. `tasks` can include those of other services.
pub fn is_active(service: &Service, tasks: &[Task]) -> bool {
    replica_conditions(service, tasks).iter().any(|replica| replica.is_active())
}

/// Whether a service has ended, in whole or in part, so that it needs new tasks. That includes a service whose tasks
/// all wait for a restart after a failure. `tasks` can include those of other services.
///
/// A scheduled job never counts, because its schedule starts it. A service that is asleep has no tasks.
pub fn has_ended(service: &Service, tasks: &[Task]) -> bool {
    if service.spec.as_ref().is_none_or(|spec| spec.has_schedule()) {
        return false;
    }

    let replicas = replica_conditions(service, tasks);
    let has_ended_replica = replicas.iter().any(|one| matches!(one, ReplicaCondition::Ended(_)));
    if replicas.iter().any(|replica| replica.is_active()) {
        // The other tasks of a job have done their part. A restart does not justify replacing tasks that run.
        return has_ended_replica && !is_job(service);
    }

    has_ended_replica || replicas.contains(&ReplicaCondition::Restarting)
}

#[cfg(test)]
mod tests {
    use protocol::wire::{
        Meta, ReplicatedJob, ServiceSpec, TaskSpec, TaskStatus, service_spec::Mode,
    };

    use super::*;
    use crate::health::has_failed_update;
    use protocol::wire::update_status::UpdateState;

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
