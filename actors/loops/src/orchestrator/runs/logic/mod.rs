//! Decides and writes the next step of a scheduled or one-off job: advances its runs, stops the tasks of a run that
//! has its outcome, or removes a one-off job that has ended. Also says when to examine the job again. The due times
//! and the job iteration are both in the service, so one write changes both. Times are seconds since 1970.

pub(super) mod agenda;
pub(super) mod lifecycle;
mod progress;
pub(super) mod schedule;

use std::sync::Arc;

use actors_state::{
    reconciler::TransactionCapacity,
    store::{Error, Transaction, View},
};
use prost::Message;
use protocol::{
    id::ServiceId,
    objects::{Kind, Service, Task, TaskState},
    swarm::{JobRun, JobRuns},
    wire,
};

use crate::orchestrator::{task::with_desired_state, updater::write_service};

/// How long a one-off job stays after its end.
const ONE_OFF_RETENTION_SECONDS: i64 = 3600;

/// How often a waiting or active run is examined. No change of a task says that its node is lost.
const RUN_CHECK_SECONDS: i64 = 5;

/// The next write for a job.
pub(super) enum RunStep {
    /// Stores the job with the new state of its runs.
    Write(Box<Service>),
    /// Gives the remaining tasks of a run that has its outcome this desired state.
    StopTasks(Vec<Arc<Task>>, TaskState),
    /// Removes a one-off job.
    Remove,
}

/// Whether a service is a scheduled or one-off job.
pub(super) fn has_runs(view: &View, id: &ServiceId) -> bool {
    view.service(id).is_some_and(|service| service.runs().is_some())
}

/// Returns the record of a job's runs for a change. Creates an empty record if the job has none, after
/// which the job gets tasks only during a run.
fn runs_mut(job: &mut Service) -> &mut JobRuns {
    job.workload_mut().runs.get_or_insert_default()
}

/// When a one-off job is removed: a while after its only run, so that users can still read its result and
/// logs. `None` before the end of that run, and for a scheduled job.
fn removal_time(runs: &JobRuns) -> Option<i64> {
    if !runs.is_one_off() {
        return None;
    }
    Some(runs.results.first()?.ended_at + ONE_OFF_RETENTION_SECONDS)
}

/// The first second in which the active run has exceeded its timeout.
fn timeout_time(job: &Service) -> Option<i64> {
    let run = job.active_run()?;
    let timeout = job.spec.schedule_rules().timeout?;
    Some(run.started_at + timeout.as_secs() as i64 + 1)
}

/// Returns when the loop must examine a job again even if the store does not change: at the earliest of
/// its next due time, its timeout, the periodic check of a run, and its removal.
pub(super) fn next_check_at(job: &Service, now: i64) -> Option<i64> {
    let runs = job.runs()?;
    let has_run = runs.active.is_some() || runs.waiting.is_some();
    let run_check = has_run.then_some(now + RUN_CHECK_SECONDS);

    let times = [runs.next_due(), timeout_time(job), run_check, removal_time(runs)];
    times.into_iter().flatten().min()
}

/// Returns the next write for a job. The outcome of a run is stored first, and its tasks are stopped in
/// a later write, because the orchestrators replace the stopped tasks of a run without an outcome.
pub(super) fn decide(view: &View, stored: &Service, now: i64) -> Option<RunStep> {
    if removal_time(stored.runs()?).is_some_and(|time| time <= now) {
        return Some(RunStep::Remove);
    }

    let job = with_advanced_runs(view, stored, now);
    if job.workload() != stored.workload() {
        return Some(RunStep::Write(job.into()));
    }

    let is_stopping = stored.active_run().is_some_and(JobRun::has_outcome);
    if !is_stopping {
        return removal_of_tasks(view, stored);
    }
    let tasks: Vec<_> = progress::open_tasks(view, stored).cloned().collect();
    if tasks.is_empty() { None } else { Some(RunStep::StopTasks(tasks, TaskState::SHUTDOWN)) }
}

/// Removes the tasks of `run --rm` once it has ended. The job stays, so that a repeated request is recognized (RUN-1).
fn removal_of_tasks(view: &View, job: &Service) -> Option<RunStep> {
    let has_ended = removal_time(job.runs()?).is_some();
    if !has_ended || !job.spec.facts().is_removed_run {
        return None;
    }

    let tasks = Vec::from_iter(
        view.tasks_of_service(&job.id)
            .filter(|task| task.desired_state < TaskState::REMOVE)
            .cloned(),
    );
    (!tasks.is_empty()).then_some(RunStep::StopTasks(tasks, TaskState::REMOVE))
}

/// Returns the job after all that can happen to its runs now. If its schedule cannot be read, the
/// due time stays for a leader that can read it, and runs still end.
fn with_advanced_runs(view: &View, stored: &Service, now: i64) -> Service {
    let mut job = stored.clone();
    lifecycle::judge_active(view, &mut job, now);
    lifecycle::end_active(view, &mut job, now);
    schedule::recover_from_wrong_clock(&mut job, now);

    // A run that already waits starts first, which frees its place for a new due time.
    lifecycle::start_waiting(view, &mut job, now);
    if schedule::is_due(&job, now)
        && let Some(times) = stored.spec.due_times()
    {
        schedule::take_due_times(&mut job, &times, now);
        lifecycle::start_waiting(view, &mut job, now);
    }
    job
}

/// Decides the next step of a job on the state that `tx` sees, and writes the step. Returns true if
/// nothing is left to write, and false if the transaction has no capacity for the whole step.
pub(super) fn apply(
    tx: &mut Transaction,
    id: &ServiceId,
    capacity: &mut TransactionCapacity,
    now: i64,
) -> Result<bool, Error> {
    let Some(job) = tx.service(id) else { return Ok(true) };

    match decide(tx, job, now) {
        None => Ok(true),
        Some(RunStep::Write(job)) => write_service(tx, *job, capacity),
        Some(RunStep::StopTasks(tasks, desired)) => shut_down(tx, &tasks, desired, capacity),
        Some(RunStep::Remove) => {
            let fits = capacity.reserve_bytes(wire::Service::from(&**job).encoded_len());
            if fits {
                tx.remove(Kind::Service, id.as_id())?;
            }
            Ok(fits)
        }
    }
}

/// Gives tasks a desired state in which they stop. Returns false if the transaction has
/// no capacity for all of them.
fn shut_down(
    tx: &mut Transaction,
    tasks: &[Arc<Task>],
    desired: TaskState,
    capacity: &mut TransactionCapacity,
) -> Result<bool, Error> {
    for task in tasks {
        let Some(stopped) = with_desired_state(task, desired) else { continue };
        if !capacity.reserve([&*stopped]) {
            return Ok(false);
        }
        tx.update(stopped)?;
    }
    Ok(true)
}
