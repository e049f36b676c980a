//! Decides from a snapshot whether a service has converged, is progressing, is blocked or has failed.

use std::{collections::BTreeSet, fmt::Write, time::Duration};

use protocol::{
    defaults,
    http::readiness::WRONG_TARGET_TIMEOUT,
    reason::Sentence,
    restart_policy::Ending,
    stop,
    wire::{Service, Task, TaskSpec, TaskState, service_spec::Mode},
};

use super::{
    snapshot::{Instances, ServiceSnapshot, end, error, is_on_node, is_stopping, is_to_go},
    task_exits::{InstanceExits, TaskExits},
};
use crate::{
    health::{ObstacleKind, TaskCondition, has_turned_unhealthy},
    object::{
        mode::{is_global, is_job, mode},
        task::{Instance, is_running, is_wanted, state},
    },
};

/// How long a blocker may last before the wait fails.
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a task may stay on a node that is down before the wait fails.
const LOST_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a container that was ready may fail its health checks before the wait fails. It may be copying a database.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(600);

/// The number of tasks of one instance that end during a wait until the wait fails.
pub(super) const ENDS_MAX: usize = 3;

/// How long a container that its node restarts may keep crashing. Many programs exit until their database answers.
const CRASH_LOOP_TIMEOUT: Duration = Duration::from_secs(15);

/// A condition that is an error if it lasts. Contains the ID of the task, because each task has its
/// own time: the many short stops of a rolling update are no error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Blocker {
    /// A task waits for a node.
    Unplaced(String),
    /// A task has ended and has not been replaced.
    Ended(String),
    /// A task that should stop does not.
    Stopping(String),
    /// A task waits for its node, which is down.
    Lost(String),
    /// A route does not reach the container of a task.
    WrongTarget(String),
    /// The container of a task fails its health checks, and is kept.
    Unhealthy(String),
}

/// The result of an evaluation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Exactly the desired tasks run. Contains their IDs.
    Running(BTreeSet<String>),
    /// All tasks of a job have completed.
    Completed,
    /// The service is progressing. Contains the status to show.
    Progressing(String),
    /// The service is blocked, which is an error if it lasts for `patience`.
    Stuck { obstacle: Blocker, why: String, patience: Duration },
    /// The service cannot converge without a change by the user.
    Failed(String),
}

/// The state of the newest task of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Slot {
    /// The number of the slot. The nodes of a global service are numbered from one.
    pub number: u64,
    pub state: TaskState,
    /// The error of the task; empty if it has none.
    pub error: Sentence,
}

/// Returns the state of each instance whose newest task should run and has not completed.
pub fn slots(seen: &ServiceSnapshot) -> Vec<Slot> {
    let instances = seen.instances();
    let slot = |(instance, tasks): (&Instance, &Vec<&Task>), position: u64| {
        let task = tasks.first()?;
        let number = match instance {
            Instance::Slot(number) => *number,
            Instance::Node(_) => position,
        };
        let error = task.error_sentence();
        let has_completed = is_job(&seen.service) && seen.is_done(task);
        (is_wanted(task) && !has_completed).then(|| Slot { number, state: state(task), error })
    };
    instances.iter().zip(1..).filter_map(|(instance, position)| slot(instance, position)).collect()
}

/// Judges from one poll (`seen`) whether a service has reached its desired state. `ends` has the tasks that have
/// ended since the client began to wait. An *instance* is one replica: a slot, or a node of a global service.
///
/// Returns the first verdict that applies: `Failed` if tasks keep crashing; `Completed` for a finished job; `Running`
/// if exactly the desired tasks are done and no old one is still stopping; `Stuck` or `Failed` if a task is blocked;
/// otherwise `Progressing`.
pub(super) fn evaluate(seen: &ServiceSnapshot, ends: &TaskExits) -> Verdict {
    // Ignore the instances that are being removed, as after scaling down.
    let mut instances = seen.instances();
    instances.retain(|_, tasks| !tasks.iter().all(|task| is_to_go(task)));
    if let Some(why) = repeated_failure(seen, &instances, ends) {
        return Verdict::Failed(why);
    }

    // A task is done if it serves with the current spec, or has completed.
    let desired = desired(seen, &instances, ends);
    let tasks: Vec<_> = instances.values().flatten().copied().collect();
    let done: BTreeSet<_> =
        tasks.iter().filter(|task| ends.is_done(seen, task)).map(|task| task.id.clone()).collect();
    let are_all_done = done.len() as u64 == desired;
    let has_job_completed_a_task = is_job(&seen.service) && !done.is_empty();
    if are_all_done && has_job_completed_a_task {
        return Verdict::Completed;
    }

    // A further task that should run, such as one of the old version, means that the service still changes.
    let wanted_or_done = tasks.iter().filter(|task| is_wanted(task) || done.contains(&task.id));
    if are_all_done && wanted_or_done.count() as u64 == desired {
        return stuck_on_stopping_task(seen).unwrap_or(Verdict::Running(done));
    }

    let blocked = unplaced_task(seen, &instances)
        .or_else(|| unreplaced_task(seen, &instances, ends))
        .or_else(|| unavailable_task(seen, &instances));
    blocked.unwrap_or_else(|| {
        Verdict::Progressing(progress(seen, &instances, ends, done.len(), desired))
    })
}

/// Returns an error if the tasks of an instance keep ending, or the container of a task keeps crashing.
fn repeated_failure(
    seen: &ServiceSnapshot,
    instances: &Instances<'_>,
    ends: &TaskExits,
) -> Option<String> {
    let failing = |(instance, tasks): (&Instance, &Vec<&Task>)| {
        let has_recovered = tasks.iter().any(|task| ends.is_done(seen, task));
        if has_recovered { None } else { crash_loop(instance, ends.of(instance)?) }
    };
    if let Some(why) = instances.iter().find_map(failing) {
        return Some(why);
    }

    newest(instances).find_map(|(instance, task)| restart_loop(seen, instance, task))
}

/// Returns how many instances should have a task that runs or has completed.
fn desired(seen: &ServiceSnapshot, instances: &Instances<'_>, ends: &TaskExits) -> u64 {
    if is_global(&seen.service) {
        // The manager gives a task to every suitable node.
        let counts = |(instance, tasks): &(&Instance, &Vec<&Task>)| {
            tasks.iter().any(|task| is_wanted(task) || ends.is_done(seen, task))
                || tasks.first().is_some_and(|task| has_ended(seen, instance, task, ends))
        };
        return instances.iter().filter(counts).count() as u64;
    }
    let all = match mode(&seen.service) {
        Some(Mode::ReplicatedJob(job)) => job.total_completions,
        Some(Mode::Replicated(_) | Mode::Global(_) | Mode::GlobalJob(_)) | None => seen.desired,
    };
    // Slots whose last task ended before the wait and will not be replaced do not count.
    let past = instances.values().filter(|tasks| is_past(seen, tasks, ends)).count();
    all.saturating_sub(past as u64)
}

/// Whether the newest task of an instance ended before the wait and will not be replaced.
fn is_past(seen: &ServiceSnapshot, tasks: &[&Task], ends: &TaskExits) -> bool {
    let is_over = !tasks.iter().any(|task| is_wanted(task) || ends.is_done(seen, task));
    let newest = tasks.first().filter(|_| is_over);
    newest
        .is_some_and(|task| ends.is_ignored(seen, task) && ends.is_current(task) && !is_to_go(task))
}

/// Whether the newest task of an instance has ended during the wait, and another one should follow.
fn has_ended(seen: &ServiceSnapshot, instance: &Instance, task: &Task, ends: &TaskExits) -> bool {
    let has_ended = match instance {
        Instance::Slot(_) => state(task) > TaskState::Running && !ends.is_done(seen, task),
        // If the manager has stopped the task, the node may not run it any more.
        Instance::Node(_) => ends.is_unexpected(seen, task),
    };
    has_ended && !is_to_go(task) && ends.is_current(task) && !ends.is_ignored(seen, task)
}

/// Returns an error if too many tasks of an instance have ended.
fn crash_loop(instance: &Instance, InstanceExits { count, why }: &InstanceExits) -> Option<String> {
    (*count >= ENDS_MAX).then(|| format!("tasks {instance} keep ending: {why}"))
}

/// Returns an error if the container of a current task has kept crashing for too long.
fn restart_loop(seen: &ServiceSnapshot, instance: &Instance, task: &Task) -> Option<String> {
    let restarts = task.restarts().filter(|restarts| restarts.is_in_progress())?;
    let why = restarts.last_exit.as_ref()?.describe();

    let is_current = is_wanted(task) && seen.up_to_date.contains(&task.id);
    let keeps_crashing = restarts.quick_crashes as usize >= ENDS_MAX
        && restarts.crash_loop_duration() >= CRASH_LOOP_TIMEOUT;
    (is_current && keeps_crashing).then(|| format!("tasks {instance} keep ending: {why}"))
}

/// Returns the newest task of each instance.
fn newest<'i, 's>(instances: &'i Instances<'s>) -> impl Iterator<Item = (&'i Instance, &'s Task)> {
    instances.iter().filter_map(|(instance, tasks)| Some((instance, *tasks.first()?)))
}

/// Returns the status line of a service that is still changing. It starts with how many of the `desired` tasks are
/// `done`. If a task should run and is not done, it goes on with the state of the first such task, what it waits for,
/// and how its predecessors have ended.
fn progress(
    seen: &ServiceSnapshot,
    instances: &Instances<'_>,
    ends: &TaskExits,
    done: usize,
    desired: u64,
) -> String {
    let mut text = counts(seen, done, desired);

    let is_awaited = |(_, task): &(&Instance, &Task)| is_wanted(task) && !ends.is_done(seen, task);
    let Some((instance, task)) = newest(instances).find(is_awaited) else { return text };
    let _ = write!(text, ", task {} {instance} is {}", task.id, state(task).as_str_name());

    // With these obstacles, the error of the task says what it waits for.
    let self_explaining_obstacles = [
        ObstacleKind::Preparation,
        ObstacleKind::HealthCheck,
        ObstacleKind::BetweenStarts,
        ObstacleKind::Restarted,
        ObstacleKind::Stopping,
    ];
    if self_explaining_obstacles.into_iter().any(|kind| seen.condition(task).is_held_by(kind)) {
        let _ = write!(text, " ({})", error(task));
    }
    if is_running(task) && !seen.up_to_date.contains(&task.id) {
        text.push_str(" in its old version");
    }

    // The manager delays the start of a replacement until its predecessor has stopped.
    let is_start_delayed = task.desired_state < TaskState::Running as i32;
    let predecessor = instances[instance].iter().find(|other| is_stopping(other));
    if is_start_delayed && let Some(predecessor) = predecessor {
        let _ = write!(text, " and task {} has not stopped", predecessor.id);
    }

    if let Some(InstanceExits { count, why }) = ends.of(instance) {
        let _ = write!(text, " (earlier tasks that ended: {count}, the last one: {why})");
    }
    text
}

/// Says how many tasks have completed or serve. During an update, the old tasks serve too.
fn counts(seen: &ServiceSnapshot, done: usize, desired: u64) -> String {
    if is_job(&seen.service) {
        return format!("{done} of {desired} completed");
    }

    let serving = seen.tasks.iter().filter(|task| seen.serves(task)).count();
    if serving > done {
        return format!("{serving} of {desired} tasks run, {done} updated");
    }
    format!("{done} of {desired} tasks run")
}

/// Returns `Stuck` if a task should stop and still runs. A lost task is ignored, because its stop will not be reported.
fn stuck_on_stopping_task(seen: &ServiceSnapshot) -> Option<Verdict> {
    let task = seen.leaving().find(|task| seen.condition(task) != TaskCondition::Lost)?;
    let instance = Instance::of(task, is_global(&seen.service));

    let why = format!("task {} {instance} has not stopped", task.id);
    let obstacle = Blocker::Stopping(task.id.clone());
    Some(Verdict::Stuck { obstacle, why, patience: stop_patience(task) })
}

/// Returns how long to wait for a task to stop: until its node kills it, and has had time to report that.
fn stop_patience(task: &Task) -> Duration {
    let deadline = stop::deadline(task.spec.as_ref().unwrap_or(&TaskSpec::default()));
    WAIT_TIMEOUT.saturating_add(deadline)
}

/// Returns `Stuck` if the scheduler finds no node for a task.
fn unplaced_task(seen: &ServiceSnapshot, instances: &Instances<'_>) -> Option<Verdict> {
    // The tasks of a job may have to wait until others have completed.
    if is_job(&seen.service) && newest(instances).any(|(_, task)| is_on_node(task)) {
        return None;
    }

    let lacks_node =
        |task: &Task| is_wanted(task) && seen.condition(task).is_held_by(ObstacleKind::Placement);
    let (instance, task) = newest(instances).find(|(_, task)| lacks_node(task))?;

    let why = format!("task {} {instance}: {}", task.id, error(task));
    // A task that still stops can occupy the resources or the port.
    let patience = seen.leaving().map(stop_patience).max().unwrap_or(WAIT_TIMEOUT);
    let obstacle = Blocker::Unplaced(task.id.clone());
    Some(Verdict::Stuck { obstacle, why, patience })
}

/// Judges a task that has ended and has no replacement: `Stuck` if one can still follow, and otherwise `Failed`.
fn unreplaced_task(
    seen: &ServiceSnapshot,
    instances: &Instances<'_>,
    ends: &TaskExits,
) -> Option<Verdict> {
    let mut newest = newest(instances);
    let (instance, task) = newest.find(|(instance, task)| has_ended(seen, instance, task, ends))?;
    let id = &task.id;
    let why = format!("task {id} {instance} has ended ({}) and does not come back", end(task));

    if task.has_failed_only_try() {
        let rule = "without `restart`, a version that has never stayed up is tried once";
        return Some(Verdict::Failed(format!("{why}: {rule}")));
    }

    Some(match restart_delay(&seen.service, task) {
        None => Verdict::Failed(why),
        Some(delay) => Verdict::Stuck {
            obstacle: Blocker::Ended(id.clone()),
            why,
            patience: WAIT_TIMEOUT.saturating_add(delay),
        },
    })
}

/// Looks at the newest task of each replica, and returns `Stuck` for the first that should run but cannot serve: its
/// node is down, an HTTP route does not reach its container, or it fails its health checks. The verdict's `patience`
/// is how long that may last before the wait fails. Returns `None` if there is no such task.
///
/// The task of a job on a node that is down does not count. Routes and health count only for tasks with the current
/// spec.
fn unavailable_task(seen: &ServiceSnapshot, instances: &Instances<'_>) -> Option<Verdict> {
    for (instance, task) in newest(instances).filter(|(_, task)| is_wanted(task)) {
        let id = &task.id;
        let condition = seen.condition(task);

        if condition == TaskCondition::Lost && !is_job(&seen.service) {
            return Some(Verdict::Stuck {
                obstacle: Blocker::Lost(id.clone()),
                why: format!("task {id} waits for its node, which is down"),
                patience: LOST_TIMEOUT,
            });
        }

        // A task with an older spec is about to be replaced, and the new spec may correct its route or its health.
        let has_current_spec = seen.up_to_date.contains(id);
        if condition.is_held_by(ObstacleKind::Route) && has_current_spec {
            return Some(Verdict::Stuck {
                obstacle: Blocker::WrongTarget(id.clone()),
                why: format!("task {id} {instance}: {}", error(task)),
                patience: WRONG_TARGET_TIMEOUT,
            });
        }

        if condition.is_held_by(ObstacleKind::Unhealthy) && has_current_spec {
            // A container that was healthy may recover. One that never was has already had its time to start.
            let patience = if has_turned_unhealthy(task) { RECOVERY_TIMEOUT } else { WAIT_TIMEOUT };
            return Some(Verdict::Stuck {
                obstacle: Blocker::Unhealthy(id.clone()),
                why: format!("task {id} {instance}: {}", error(task)),
                patience,
            });
        }
    }

    None
}

/// Returns the delay before an ended task is replaced; none if the restart policy excludes it. Without a
/// policy, ended tasks are replaced. An abandoned task is replaced at once under every policy.
fn restart_delay(service: &Service, task: &Task) -> Option<Duration> {
    if task.is_abandoned() {
        return Some(Duration::ZERO);
    }

    let spec = service.spec.as_ref().and_then(|spec| spec.task.as_ref());
    let Some(restart) = spec.and_then(|spec| spec.restart) else {
        return Some(defaults::RESTART_DELAY);
    };
    if !restart.restarts_after(Ending::of(state(task) == TaskState::Complete)) {
        return None;
    }
    Some(restart.delay.map_or(defaults::RESTART_DELAY, duration))
}

/// Converts a duration. Invalid and negative durations become zero.
fn duration(duration: prost_types::Duration) -> Duration {
    Duration::try_from(duration).unwrap_or_default()
}
