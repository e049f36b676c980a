//! The wait for one service of a stack.
//!
//! An *instance* is a slot, or a node of a global service.

use std::{collections::BTreeSet, time::Duration};

use protocol::wire::{ContainerSpec, ServiceSpec, Task, TaskState, service_spec::Mode};

use super::{
    evaluate::{self, Slot},
    progress::{ProgressTracker, Step},
    snapshot::ServiceSnapshot,
};
use crate::object::{
    mode::{is_global, is_job, mode},
    task::{Instance, is_wanted, state},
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
}

impl ServiceWait {
    /// Begins a wait until a service reaches `goal`. `version` is the spec version that was just written, if any.
    pub fn new(version: Option<u64>, goal: Stage) -> Self {
        let mut tracker = ProgressTracker::since(version);
        tracker.ends.accepts_completion = true;

        Self {
            tracker,
            reached: Stage::Written,
            goal,
            count: String::new(),
            slowest: no_slot(),
            status: "no response from a manager yet".to_owned(),
        }
    }

    /// Evaluates one poll, and advances `reached`. `now` is the time since the start of the wait. `goal` is the
    /// stage that the rollout needs, such as `Started`, and can come before `Done`. Once it is reached, a failure
    /// is returned as `Wait`, so that it does not fail the rollout.
    pub fn update(&mut self, seen: ServiceSnapshot, now: Duration) -> Step {
        let step = self.tracker.update(&seen, now);
        self.record(&seen);
        match step {
            Step::Failed(why) if self.reached >= self.goal => Step::Wait(why),
            Step::Done | Step::Wait(_) | Step::Failed(_) => step,
        }
    }

    /// Updates the progress to show (`count` and `slowest`) and the stage that the service has reached.
    fn record(&mut self, seen: &ServiceSnapshot) {
        let done =
            seen.tasks.iter().filter(|task| self.tracker.ends.is_done(seen, task)).count() as u64;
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

        let must_prove_stable = self.tracker.needs_health && !has_health_check(seen);
        if self.tracker.has_all_running() && !must_prove_stable {
            self.reached = self.reached.max(Stage::Running);
        }
    }
}

/// Whether a service has a health check: in its spec, or in the image of its containers.
fn has_health_check(seen: &ServiceSnapshot) -> bool {
    let container = seen.service.spec.as_ref().and_then(ServiceSpec::container);
    let mut wanted = seen.tasks.iter().filter(|task| is_wanted(task));

    container.is_some_and(ContainerSpec::has_health_check) || wanted.all(Task::has_health_check)
}

/// Returns the placeholder for the slowest slot while there is no task to show.
fn no_slot() -> Slot {
    Slot { number: 0, state: TaskState::New, error: Default::default() }
}

/// Whether all desired tasks of the current spec have started; for a job, one task is enough. A task with a health
/// check stays `STARTING` until the check passes, so that state counts as started for such a task. So it does for a
/// container that has yet to listen for its routes, because it may need the services that wait for its start.
pub(super) fn has_started(seen: &ServiceSnapshot) -> bool {
    let task = seen.service.spec.as_ref().and_then(|spec| spec.task.as_ref());
    let has_check = task
        .and_then(|task| task.container())
        .is_some_and(|container| container.healthcheck.is_some());

    let is_started = |task: &&Task| {
        // `up_to_date` can omit a task that has ended, so its spec version counts too.
        let is_current = seen.up_to_date.contains(&task.id)
            || task.spec_version.is_some() && task.spec_version == seen.service.spec_version;
        let awaits_check = state(task) == TaskState::Starting && (has_check || task.has_process());
        let is_up = is_wanted(task) && (awaits_check || seen.condition(task).is_alive());
        let has_completed = seen.has_completed(task);

        seen.is_done(task) || is_current && (is_up || has_completed)
    };
    let instance = |task| Instance::of(task, is_global(&seen.service));
    let started: BTreeSet<_> = seen.tasks.iter().filter(is_started).map(instance).collect();
    let started = started.len() as u64;
    started > 0 && (is_job(&seen.service) || started >= seen.desired)
}
