//! The wait for one service of a stack.
//!
//! An *instance* is a slot, or a node of a global service.

use std::{collections::BTreeSet, time::Duration};

use protocol::{
    http::readiness,
    wire::{Task, TaskState, restart_policy::RestartCondition, service_spec::Mode},
};

use super::{
    evaluate::{self, ServiceSnapshot, Slot},
    progress::{ProgressTracker, Step},
};
use crate::object::{
    mode::{is_global, is_job, mode},
    task::{Instance, created, is_wanted, state},
};

/// How far the tasks of a service have come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    Written,
    /// All tasks have started, or one of a job. They may still wait for their health check.
    Started,
    /// All tasks run, which includes that they have passed their health check.
    Running,
    /// All tasks are stable, or have completed.
    Converged,
}

/// The wait for one of the services.
pub struct ServiceWait {
    pub tracker: ProgressTracker,
    pub reached: Stage,
    pub goal: Stage,
    /// How many tasks are done, and how many should be.
    pub count: String,
    /// The task that is furthest behind.
    pub slowest: Slot,
    pub status: String,
    /// The IDs of the tasks that have matched the spec in any poll. Later polls omit those that have ended.
    current: BTreeSet<String>,
}

impl ServiceWait {
    /// Begins a wait until a service reaches `goal`. `version` is the spec version that was just written, if any.
    pub fn new(version: Option<u64>, goal: Stage) -> Self {
        Self {
            tracker: ProgressTracker::since(version),
            reached: Stage::Written,
            goal,
            count: String::new(),
            slowest: no_slot(),
            status: "no response from a manager yet".to_owned(),
            current: BTreeSet::new(),
        }
    }

    /// Evaluates one poll, and advances `reached`. `now` is the time since the start of the wait. `goal` is the
    /// stage that the rollout needs, such as `Started`, and can come before `Done`. Once it is reached, a failure
    /// is returned as `Wait`, so that it does not fail the rollout.
    pub fn update(&mut self, mut seen: ServiceSnapshot, now: Duration) -> Step {
        self.current.extend(seen.up_to_date.iter().cloned());
        let has_completed = is_one_shot(&seen) && self.count_completed_as_running(&mut seen);
        let step = self.tracker.update(&seen, now);
        self.record(&seen);
        match step {
            // All tasks have exited with 0 and are not restarted, so there is no stability to wait for.
            _ if has_completed => Step::Done,
            Step::Failed(why) if self.reached >= self.goal => Step::Wait(why),
            Step::Done | Step::Wait(_) | Step::Failed(_) => step,
        }
    }

    /// For a service that is meant to run once: edits the snapshot so that tasks of the current spec which have exited
    /// with 0 appear to run. The tracker would otherwise count their exit as a failure. Returns whether all instances
    /// have completed.
    fn count_completed_as_running(&self, seen: &mut ServiceSnapshot) -> bool {
        let is_global = is_global(&seen.service);
        let version = seen.service.spec_version;
        let mut instances = BTreeSet::new();
        let mut completed = 0;

        // This key puts the newest task first.
        seen.tasks.sort_by_key(created);
        // Tasks that are marked for deletion, as after scaling down, do not count.
        for task in seen.tasks.iter_mut().filter(|task| !evaluate::is_to_go(task)) {
            let is_newest = instances.insert(Instance::of(task, is_global));
            let is_current = self.current.contains(&task.id)
                || version.is_some() && task.spec_version == version;
            if is_newest && is_current && state(task) == TaskState::Complete {
                task.desired_state = TaskState::Running.into();
                task.status.get_or_insert_default().state = TaskState::Running.into();
                seen.up_to_date.insert(task.id.clone());
                completed += 1;
            }
        }
        completed > 0 && completed == instances.len() && completed as u64 >= seen.desired
    }

    /// Updates the progress to show (`count` and `slowest`) and the stage that the service has reached.
    fn record(&mut self, seen: &ServiceSnapshot) {
        let done = seen.tasks.iter().filter(|task| seen.is_done(task)).count() as u64;
        let all = match mode(&seen.service) {
            Some(Mode::ReplicatedJob(job)) => job.total_completions,
            // Tasks that have completed are not desired any more.
            Some(Mode::GlobalJob(_)) => done + seen.desired,
            Some(Mode::Replicated(_) | Mode::Global(_)) | None => seen.desired,
        };
        self.count = format!("{done}/{all}");
        // `idle` is shown if no slot has an active task: either all tasks are done, or none exists yet.
        let ended = if is_job(&seen.service) { TaskState::Complete } else { TaskState::Running };
        let idle = Slot { state: if done > 0 { ended } else { TaskState::New }, ..no_slot() };
        self.slowest =
            evaluate::slots(seen).into_iter().min_by_key(|slot| slot.state).unwrap_or(idle);
        if has_started(seen) {
            self.reached = self.reached.max(Stage::Started);
        }
        if self.tracker.has_all_running() {
            self.reached = self.reached.max(Stage::Running);
        }
    }
}

/// Returns the placeholder for the slowest slot while there is no task to show.
fn no_slot() -> Slot {
    Slot { number: 0, state: TaskState::New, error: String::new() }
}

/// Whether a service is meant to run once, although its mode is not that of a job: its restart policy does not replace
/// tasks that exit with 0. Compose files declare steps such as migrations in this way.
fn is_one_shot(seen: &ServiceSnapshot) -> bool {
    let restart = seen.service.spec.as_ref().and_then(|spec| spec.task.as_ref()?.restart);
    !is_job(&seen.service)
        && restart.is_some_and(|restart| restart.condition() != RestartCondition::Any)
}

/// Whether all desired tasks of the current spec have started; for a job, one task is enough. A task with a health
/// check stays `STARTING` until the check passes, so that state counts as started for such a task. So it does for a
/// container that has yet to listen for its routes, because it may need the services that wait for its start.
pub(super) fn has_started(seen: &ServiceSnapshot) -> bool {
    let task = seen.service.spec.as_ref().and_then(|spec| spec.task.as_ref());
    let has_check = task
        .and_then(|task| task.container())
        .is_some_and(|container| container.healthcheck.is_some());
    let first = if has_check { TaskState::Starting } else { TaskState::Running };
    let is_started = |task: &&Task| {
        // `up_to_date` can omit a task that has ended, so its spec version counts too.
        let is_current = seen.up_to_date.contains(&task.id)
            || task.spec_version.is_some() && task.spec_version == seen.service.spec_version;
        let awaits_target = state(task) == TaskState::Starting
            && task.status.as_ref().is_some_and(|status| readiness::is_obstacle(&status.err));
        let has_process = awaits_target || (first..=TaskState::Running).contains(&state(task));
        let is_up = is_wanted(task) && has_process;
        let has_completed = state(task) == TaskState::Complete && !evaluate::is_to_go(task);
        seen.is_done(task) || is_current && (is_up || has_completed)
    };
    let instance = |task| Instance::of(task, is_global(&seen.service));
    let started: BTreeSet<_> = seen.tasks.iter().filter(is_started).map(instance).collect();
    let started = started.len() as u64;
    started > 0 && (is_job(&seen.service) || started >= seen.desired)
}
