//! The wait of `up --detach` for one service: until the first containers of its spec have started, as under Compose.
//!
//! An *instance* is a slot, or a node of a global service.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use protocol::{
    reason::{PlacementFilter, StatusReason},
    wire::{Task, TaskState},
};

use super::{
    evaluate::WAIT_TIMEOUT,
    progress::{ProgressTracker, Step},
    snapshot::{ServiceSnapshot, is_to_go},
    update::is_rollback,
};
use crate::{
    health::{ObstacleKind, TaskCondition},
    object::{
        mode::{is_global, is_job},
        task::{Instance, is_wanted, state},
    },
};

/// How long a task may lack a node before the wait leaves it to the cluster.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(3);

/// How far the first containers of a service have come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartProgress {
    /// They have started, even if they have exited since. A service that needs no container now counts as started too.
    Started,
    /// Poll again. Contains the status to show.
    Pending(String),
    /// They wait for something that is no error, such as an absent node. Contains the reason.
    Deferred(String),
    /// They cannot start without a change by the user. Contains the reason.
    Failed(String),
}

/// The state that the wait keeps between polls.
#[derive(Debug)]
pub struct FirstStart {
    tracker: ProgressTracker,
    /// The instances that were the first to get a new task, and have not started it. `None` until such tasks exist.
    unstarted: Option<BTreeSet<Instance>>,
    /// Since when an obstacle has held up each task, by its ID.
    held_since: BTreeMap<String, Duration>,
}

impl FirstStart {
    /// Begins a wait. `written` is the spec version whose tasks count even if they have ended before the wait.
    pub fn new(written: Option<u64>) -> Self {
        let mut tracker = ProgressTracker::since(written);
        tracker.ends.accepts_completion = true;

        Self { tracker, unstarted: None, held_since: BTreeMap::new() }
    }

    /// Records one poll of the service (`seen`), and says whether the first containers of its new spec have started,
    /// which is all that `up --detach` waits for. A container that has started and then exited counts as started, and
    /// so does a service that needs no container now. See [`StartProgress`] for the other answers.
    ///
    /// `now` is the time since the start of the wait.
    pub fn update(&mut self, seen: &ServiceSnapshot, now: Duration) -> StartProgress {
        // The tracker judges the stricter wait, in which all tasks must stay up. Its answer is the fallback below.
        let full_wait = self.tracker.update(seen, now);

        // After scaling down, give the manager time to choose the replicas that it removes.
        if has_surplus_replicas(seen) && now < WAIT_TIMEOUT {
            return StartProgress::Pending("removing replicas".to_owned());
        }
        if needs_no_start(seen) {
            return StartProgress::Started;
        }

        // A rollback makes the old spec the current one again. Fail now, or its tasks would count as started below.
        if let Step::Failed(why) = &full_wait
            && is_rollback(&seen.service)
        {
            return StartProgress::Failed(why.clone());
        }

        // Check the starts first: a program that has started and exited fails the full wait, but satisfies this one.
        self.record_starts(seen);
        let have_all_started = self.unstarted.as_ref().is_some_and(BTreeSet::is_empty);
        if have_all_started {
            return StartProgress::Started;
        }
        if let Some(verdict) = self.judge_obstacles(seen, now) {
            return verdict;
        }

        match full_wait {
            Step::Done => StartProgress::Started,
            // The failure concerns a container that has already started, and the others can still start.
            Step::Failed(status) if self.are_all_on_their_way(seen) => {
                StartProgress::Pending(status)
            }
            Step::Failed(why) => StartProgress::Failed(why),
            Step::Wait(status) if self.lacks_new_tasks(seen, now) => {
                StartProgress::Deferred(status)
            }
            Step::Wait(status) => StartProgress::Pending(status),
        }
    }

    /// Chooses the awaited instances as soon as the service has its tasks, and drops those that have started.
    fn record_starts(&mut self, seen: &ServiceSnapshot) {
        let new_tasks = Vec::from_iter(seen.tasks.iter().filter(|task| self.is_new(seen, task)));
        let instance_of = |task: &Task| Instance::of(task, is_global(&seen.service));

        if self.unstarted.is_none() && !new_tasks.is_empty() && has_all_instances(seen) {
            self.unstarted = Some(new_tasks.iter().map(|task| instance_of(task)).collect());
        }

        let Some(unstarted) = &mut self.unstarted else { return };
        for task in new_tasks.into_iter().filter(|task| has_run(task)) {
            unstarted.remove(&instance_of(task));
        }
    }

    /// Whether a task has the awaited spec, and is no leftover of an earlier deployment.
    fn is_new(&self, seen: &ServiceSnapshot, task: &Task) -> bool {
        let ends = &self.tracker.ends;

        ends.is_current(task) && !ends.is_ignored(seen, task) && !is_to_go(task)
    }

    /// Whether an update has not begun in time, as on a paused node.
    fn lacks_new_tasks(&self, seen: &ServiceSnapshot, now: Duration) -> bool {
        self.unstarted.is_none() && now >= WAIT_TIMEOUT && seen.leaving().next().is_none()
    }

    /// Returns the new tasks of the instances that have not started.
    fn unstarted_tasks<'s>(&self, seen: &'s ServiceSnapshot) -> Vec<&'s Task> {
        let Some(unstarted) = &self.unstarted else { return Vec::new() };
        let is_unstarted = |task: &&Task| {
            let instance = Instance::of(task, is_global(&seen.service));
            self.is_new(seen, task) && unstarted.contains(&instance)
        };

        seen.tasks.iter().filter(is_unstarted).collect()
    }

    /// Whether no awaited task has ended, so that a failure of the service concerns a program that has started.
    fn are_all_on_their_way(&self, seen: &ServiceSnapshot) -> bool {
        let tasks = self.unstarted_tasks(seen);
        let is_on_its_way = |task: &&Task| is_wanted(task) && !seen.condition(task).has_ended();

        !tasks.is_empty() && tasks.iter().all(is_on_its_way)
    }

    /// Returns a failure if the obstacle of any awaited task is an error, and `Deferred` if all of them wait for something else.
    fn judge_obstacles(&mut self, seen: &ServiceSnapshot, now: Duration) -> Option<StartProgress> {
        let mut awaited = self.unstarted_tasks(seen);
        awaited.retain(|task| is_wanted(task));
        self.record_obstacles(seen, &awaited, now);

        let mut verdicts = Vec::new();
        for task in awaited {
            let held_for = self.held_since.get(&task.id).map(|since| now.saturating_sub(*since));
            verdicts.push(judge_task(seen, task, held_for.unwrap_or_default()));
        }

        let failure = verdicts.iter().flatten().find(|one| matches!(one, StartProgress::Failed(_)));
        if failure.is_some() {
            return failure.cloned();
        }

        let are_all_deferred = verdicts.iter().all(Option::is_some);
        if are_all_deferred { verdicts.into_iter().flatten().next() } else { None }
    }

    /// Notes since when each task is held up. The time does not count while an old task stops, because that one may have the
    /// port or the data.
    fn record_obstacles(&mut self, seen: &ServiceSnapshot, tasks: &[&Task], now: Duration) {
        let awaits_stop = seen.leaving().any(|old| seen.condition(old) != TaskCondition::Lost);

        for task in tasks {
            let has_obstacle = matches!(seen.condition(task), TaskCondition::Waiting(_));
            let is_held = has_obstacle || awaited_turn(task).is_some();

            if is_held && !awaits_stop {
                self.held_since.entry(task.id.clone()).or_insert(now);
            } else {
                self.held_since.remove(&task.id);
            }
        }
    }
}

/// Judges a task that has not started, and that an obstacle has held up for some time. Returns `None` to go on waiting.
fn judge_task(seen: &ServiceSnapshot, task: &Task, held_for: Duration) -> Option<StartProgress> {
    let condition = seen.condition(task);
    if condition == TaskCondition::Lost {
        return Some(StartProgress::Deferred("its node is down".to_owned()));
    }
    if let Some(reason) = awaited_turn(task) {
        return (held_for >= WAIT_TIMEOUT).then(|| StartProgress::Deferred(reason.to_owned()));
    }

    let TaskCondition::Waiting(obstacle) = condition else { return None };
    let reason = obstacle.message;
    let is_port_in_use = task.error_sentence().names_filter(PlacementFilter::HostPort);
    if obstacle.kind == ObstacleKind::Placement && !is_port_in_use {
        return (held_for >= PLACEMENT_TIMEOUT).then(|| StartProgress::Deferred(reason.to_owned()));
    }

    let failure = format!("task {} cannot start: {reason}", task.id);
    (held_for >= WAIT_TIMEOUT).then_some(StartProgress::Failed(failure))
}

/// Returns the message of a task that waits for another one on its node, as for a run that uses its data.
fn awaited_turn(task: &Task) -> Option<&str> {
    let message = &task.status.as_ref()?.message;
    let is_waiting = task.message_reason() == StatusReason::Waiting;

    (state(task) == TaskState::Starting && is_waiting).then_some(message)
}

/// Whether a service is stopped, waits for its schedule, or leaves its new version to canaries.
fn needs_no_start(seen: &ServiceSnapshot) -> bool {
    let service = &seen.service;
    let has_no_replicas = seen.desired == 0 && !is_global(service) && !is_job(service);

    has_no_replicas || service.runs().is_some() || service.trial().is_some()
}

/// Whether the orchestrator has yet to choose the replicas that a lower number removes.
fn has_surplus_replicas(seen: &ServiceSnapshot) -> bool {
    let service = &seen.service;
    if is_global(service) || is_job(service) || service.trial().is_some() {
        return false;
    }

    let wanted = seen.tasks.iter().filter(|task| is_wanted(task));
    BTreeSet::from_iter(wanted.map(|task| task.slot)).len() as u64 > seen.desired
}

/// Whether the orchestrator has given a task to each instance. A job may run only some of its tasks at once.
fn has_all_instances(seen: &ServiceSnapshot) -> bool {
    let tasks = seen.tasks.iter().filter(|task| !is_to_go(task));
    let instances =
        BTreeSet::from_iter(tasks.map(|task| Instance::of(task, is_global(&seen.service))));

    is_job(&seen.service) || instances.len() as u64 >= seen.desired
}

/// Whether the program of a task has started, whatever has become of it.
fn has_run(task: &Task) -> bool {
    let has_failed_by_itself = task.error_sentence().reason().is_program_exit();
    let has_exited = task.restarts().is_some_and(|restarts| restarts.last_exit.is_some());

    match state(task) {
        TaskState::Running | TaskState::Complete => true,
        TaskState::Failed => has_failed_by_itself || has_exited,
        TaskState::Starting => task.has_process() || has_exited,
        TaskState::New
        | TaskState::Pending
        | TaskState::Assigned
        | TaskState::Accepted
        | TaskState::Preparing
        | TaskState::Ready
        | TaskState::Shutdown
        | TaskState::Rejected
        | TaskState::Remove
        | TaskState::Orphaned => false,
    }
}
