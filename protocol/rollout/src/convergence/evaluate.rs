//! Decides from a snapshot whether a service has converged, is progressing, is blocked or has failed.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    time::Duration,
};

use protocol::{
    defaults,
    http::readiness::{WRONG_TARGET, WRONG_TARGET_TIMEOUT},
    wire::{
        Service, Task, TaskSpec, TaskState, restart_policy::RestartCondition, service_spec::Mode,
    },
};

use super::task_exits::{InstanceExits, TaskExits};
use crate::object::{
    mode::{is_global, is_job, mode},
    task::{Instance, created, is_running, is_wanted, state},
};

/// How long a blocker may last before the wait fails.
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of tasks of one instance that end during a wait until the wait fails.
pub(super) const ENDS_MAX: usize = 3;

/// A service and its tasks, as the manager returned them in one poll.
#[derive(Clone, Debug, Default)]
pub struct ServiceSnapshot {
    pub service: Service,
    /// How many tasks should run.
    pub desired: u64,
    pub tasks: Vec<Task>,
    /// The IDs of the tasks that match the current spec. Tasks that should stop are included only in the
    /// first poll of a spec version.
    pub up_to_date: BTreeSet<String>,
    /// The nodes that are down or removed, and have tasks that should stop or that are bound to them.
    /// They will not report whether these tasks have stopped. Filled in once all other tasks run.
    pub lost_nodes: BTreeSet<String>,
}

impl ServiceSnapshot {
    /// Returns the running tasks whose specs mount a local volume. [`Self::bound_to_nodes`] also considers constraints
    /// and the volumes of images.
    pub fn with_volumes(&self) -> impl Iterator<Item = &Task> {
        let mounts_volume = |spec: &TaskSpec| spec.binding_mounts().next().is_some();

        let running = self.tasks.iter().filter(|task| is_wanted(task) && is_running(task));
        running.filter(move |task| task.spec.as_ref().is_some_and(mounts_volume))
    }

    /// Returns the running tasks that local volumes or constraints may bind to their nodes. If its node goes down, such a
    /// task can stay there instead of being replaced, and still shows its last state, RUNNING.
    pub fn bound_to_nodes(&self) -> impl Iterator<Item = &Task> {
        // A change of constraints need not replace a task, so both specs count.
        let is_constrained =
            self.service.spec.as_ref().is_some_and(|spec| !spec.constraints().is_empty());
        let may_be_bound = move |spec: &TaskSpec| {
            let constraints =
                spec.placement.as_ref().map_or(&[][..], |placement| &placement.constraints);
            let may_be_pinned = is_constrained || !constraints.is_empty();
            spec.may_have_local_volumes() || (may_be_pinned && !is_global(&self.service))
        };

        let running = self.tasks.iter().filter(|task| is_wanted(task) && is_running(task));
        running.filter(move |task| task.spec.as_ref().is_some_and(may_be_bound))
    }

    /// Returns the tasks that should stop and have not stopped on their nodes.
    pub fn leaving(&self) -> impl Iterator<Item = &Task> {
        self.tasks.iter().filter(|task| is_stopping(task))
    }

    /// Whether every task that should run is running.
    pub fn is_settled(&self) -> bool {
        self.tasks.iter().filter(|task| is_wanted(task)).all(is_running)
    }

    /// Whether a task runs with the current spec or, for a job, has completed.
    pub(super) fn is_done(&self, task: &Task) -> bool {
        if is_job(&self.service) {
            return state(task) == TaskState::Complete && !is_to_go(task);
        }
        is_wanted(task) && is_running(task) && self.up_to_date.contains(&task.id)
    }

    /// Whether a task has ended by itself although it should not have.
    pub(super) fn has_failed(&self, task: &Task) -> bool {
        if task.is_abandoned() {
            return false;
        }

        let has_completed = state(task) == TaskState::Complete;
        matches!(state(task), TaskState::Failed | TaskState::Rejected)
            || has_completed && !is_job(&self.service)
    }

    /// Returns the tasks by instance, the newest first.
    fn instances(&self) -> Instances<'_> {
        let is_global = is_global(&self.service);
        let mut instances = Instances::new();
        for task in &self.tasks {
            instances.entry(Instance::of(task, is_global)).or_default().push(task);
        }
        instances.values_mut().for_each(|tasks| tasks.sort_by_key(|task| created(task)));
        instances
    }
}

/// The tasks of each instance, the newest first.
type Instances<'s> = BTreeMap<Instance, Vec<&'s Task>>;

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
    /// The container of a task listens, but not where its routes lead.
    WrongTarget(String),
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
    pub error: String,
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
        let error = task.status.as_ref().map_or("", |status| &status.err).to_owned();
        let has_completed = is_job(&seen.service) && seen.is_done(task);
        (is_wanted(task) && !has_completed).then(|| Slot { number, state: state(task), error })
    };
    instances.iter().zip(1..).filter_map(|(instance, position)| slot(instance, position)).collect()
}

/// Whether the task should be deleted from the store.
pub(super) fn is_to_go(task: &Task) -> bool {
    task.desired_state >= TaskState::Remove as i32
}

/// Whether a node has the task and has not reported its end.
fn is_on_node(task: &Task) -> bool {
    (TaskState::Assigned..=TaskState::Running).contains(&state(task))
}

/// Whether a task should stop and its node has not reported its end.
fn is_stopping(task: &Task) -> bool {
    !is_wanted(task) && is_on_node(task)
}

fn error(task: &Task) -> &str {
    task.status
        .as_ref()
        .map_or("", |status| if status.err.is_empty() { &status.message } else { &status.err })
}

/// Describes how a task ended: its state, and its error if it has one.
pub(super) fn end(task: &Task) -> String {
    match (state(task).as_str_name(), error(task)) {
        (state, "") => state.to_owned(),
        (state, error) => format!("{state}: {error}"),
    }
}

/// Evaluates a snapshot and the tasks that have ended during the wait.
pub(super) fn evaluate(seen: &ServiceSnapshot, ends: &TaskExits) -> Verdict {
    let mut instances = seen.instances();
    instances.retain(|_, tasks| !tasks.iter().all(|task| is_to_go(task)));
    let failing = |(instance, tasks): (&Instance, &Vec<&Task>)| {
        let is_done = tasks.iter().any(|task| seen.is_done(task));
        if is_done { None } else { crash_loop(instance, ends.of(instance)?) }
    };
    if let Some(why) = instances.iter().find_map(failing) {
        return Verdict::Failed(why);
    }
    let desired = desired(seen, &instances, ends);
    let tasks: Vec<_> = instances.values().flatten().copied().collect();
    let done: BTreeSet<_> =
        tasks.iter().filter(|task| seen.is_done(task)).map(|task| task.id.clone()).collect();
    let is_done = done.len() as u64 == desired;
    if is_done && is_job(&seen.service) && !done.is_empty() {
        return Verdict::Completed;
    }
    if is_done && tasks.iter().filter(|task| is_wanted(task)).count() as u64 == desired {
        return leaving(seen).unwrap_or(Verdict::Running(done));
    }
    let blocked = stuck(seen, &instances, ends).or_else(|| with_wrong_target(&instances));
    blocked.unwrap_or_else(|| {
        Verdict::Progressing(progress(seen, &instances, ends, done.len(), desired))
    })
}

/// Returns how many instances should have a task that runs or has completed.
fn desired(seen: &ServiceSnapshot, instances: &Instances<'_>, ends: &TaskExits) -> u64 {
    if is_global(&seen.service) {
        // The manager gives a task to every suitable node.
        let counts = |(instance, tasks): &(&Instance, &Vec<&Task>)| {
            tasks.iter().any(|task| is_wanted(task) || seen.is_done(task))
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
    let is_over = !tasks.iter().any(|task| is_wanted(task) || seen.is_done(task));
    let newest = tasks.first().filter(|_| is_over);
    newest
        .is_some_and(|task| ends.is_ignored(seen, task) && ends.is_current(task) && !is_to_go(task))
}

/// Whether the newest task of an instance has ended during the wait, and another one should follow.
fn has_ended(seen: &ServiceSnapshot, instance: &Instance, task: &Task, ends: &TaskExits) -> bool {
    let has_ended = match instance {
        Instance::Slot(_) => state(task) > TaskState::Running && !seen.is_done(task),
        // If the manager has stopped the task, the node may not run it any more.
        Instance::Node(_) => seen.has_failed(task),
    };
    has_ended && !is_to_go(task) && ends.is_current(task) && !ends.is_ignored(seen, task)
}

/// Returns an error if too many tasks of an instance have ended.
fn crash_loop(instance: &Instance, InstanceExits { count, why }: &InstanceExits) -> Option<String> {
    (*count >= ENDS_MAX).then(|| format!("tasks {instance} keep ending: {why}"))
}

/// Returns the newest task of each instance.
fn newest<'i, 's>(instances: &'i Instances<'s>) -> impl Iterator<Item = (&'i Instance, &'s Task)> {
    instances.iter().filter_map(|(instance, tasks)| Some((instance, *tasks.first()?)))
}

/// Returns the status to show: how many tasks are done, and what the first of the others does.
fn progress(
    seen: &ServiceSnapshot,
    instances: &Instances<'_>,
    ends: &TaskExits,
    done: usize,
    desired: u64,
) -> String {
    let what = if is_job(&seen.service) { "completed" } else { "tasks run" };
    let mut text = format!("{done} of {desired} {what}");
    let is_other = |(_, task): &(&Instance, &Task)| is_wanted(task) && !seen.is_done(task);
    if let Some((instance, task)) = newest(instances).find(is_other) {
        let _ = write!(text, ", task {} {instance} is {}", task.id, state(task).as_str_name());
        if is_running(task) && !seen.up_to_date.contains(&task.id) {
            text.push_str(" with an outdated spec");
        }
        let is_replacement = task.desired_state < TaskState::Running as i32;
        let stopping = instances[instance].iter().find(|other| is_stopping(other));
        if let Some(stopping) = stopping.filter(|_| is_replacement) {
            let _ = write!(text, " and task {} has not stopped", stopping.id);
        }
        if let Some(InstanceExits { count, why }) = ends.of(instance) {
            let _ = write!(text, " (earlier tasks that ended: {count}, the last one: {why})");
        }
    }
    text
}

/// Returns `Stuck` if a task has yet to leave its node: it waits on a node that is down, or it should
/// stop and still runs. Other tasks on lost nodes are ignored, because their stop will not be reported.
fn leaving(seen: &ServiceSnapshot) -> Option<Verdict> {
    if let Some(task) = seen.bound_to_nodes().find(|task| seen.lost_nodes.contains(&task.node_id)) {
        let why = format!("task {} waits for its node, which is down", task.id);
        return Some(Verdict::Stuck {
            obstacle: Blocker::Stopping(task.id.clone()),
            why,
            patience: stop_patience(task),
        });
    }

    let task = seen.leaving().find(|task| !seen.lost_nodes.contains(&task.node_id))?;
    let instance = Instance::of(task, is_global(&seen.service));
    let why = format!("task {} {instance} has not stopped", task.id);
    let obstacle = Blocker::Stopping(task.id.clone());
    Some(Verdict::Stuck { obstacle, why, patience: stop_patience(task) })
}

/// Returns how long to wait for a task to stop. Its process may take the whole stop grace period.
fn stop_patience(task: &Task) -> Duration {
    let container = task.spec.as_ref().and_then(|task| task.container());
    let given = container.and_then(|container| container.stop_grace_period);
    WAIT_TIMEOUT.saturating_add(given.map_or(defaults::STOP_GRACE_PERIOD, duration))
}

/// Returns the blocker, if there is one: a task that waits for a node and has an error, or an
/// instance whose task has ended without being replaced.
fn stuck(seen: &ServiceSnapshot, instances: &Instances<'_>, ends: &TaskExits) -> Option<Verdict> {
    let waits = |task: &Task| {
        is_wanted(task)
            && state(task) <= TaskState::Pending
            && task.status.as_ref().is_some_and(|status| !status.err.is_empty())
    };
    // The tasks of a job may have to wait until others have completed.
    let is_job_active =
        is_job(&seen.service) && newest(instances).any(|(_, task)| is_on_node(task));
    let unplaced = newest(instances).find(|(_, task)| waits(task) && !is_job_active);
    if let Some((instance, task)) = unplaced {
        let why = format!("task {} {instance}: {}", task.id, error(task));
        // A task that still stops can occupy the resources or the port.
        let patience = seen.leaving().map(stop_patience).max().unwrap_or(WAIT_TIMEOUT);
        let obstacle = Blocker::Unplaced(task.id.clone());
        return Some(Verdict::Stuck { obstacle, why, patience });
    }
    let mut newest = newest(instances);
    let (instance, task) = newest.find(|(instance, task)| has_ended(seen, instance, task, ends))?;
    let (id, end) = (&task.id, end(task));
    let why = format!("task {id} {instance} has ended ({end}) and does not come back");
    Some(match restart_delay(&seen.service, task) {
        None => Verdict::Failed(why),
        Some(delay) => Verdict::Stuck {
            obstacle: Blocker::Ended(id.clone()),
            why,
            patience: WAIT_TIMEOUT.saturating_add(delay),
        },
    })
}

/// Returns `Stuck` if a starting task listens, but not where its routes lead.
fn with_wrong_target(instances: &Instances<'_>) -> Option<Verdict> {
    let (instance, task) = newest(instances).find(|(_, task)| {
        let is_starting = is_wanted(task) && state(task) == TaskState::Starting;
        is_starting && error(task).starts_with(WRONG_TARGET)
    })?;

    Some(Verdict::Stuck {
        obstacle: Blocker::WrongTarget(task.id.clone()),
        why: format!("task {} {instance}: {}", task.id, error(task)),
        patience: WRONG_TARGET_TIMEOUT,
    })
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
    match restart.condition() {
        RestartCondition::None => return None,
        RestartCondition::OnFailure if state(task) == TaskState::Complete => return None,
        RestartCondition::OnFailure | RestartCondition::Any => {}
    }
    Some(restart.delay.map_or(defaults::RESTART_DELAY, duration))
}

/// Converts a duration. Invalid and negative durations become zero.
fn duration(duration: prost_types::Duration) -> Duration {
    Duration::try_from(duration).unwrap_or_default()
}
