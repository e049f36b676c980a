//! The steps of one run: it waits, starts, gets an outcome, and ends as a result. The end of a run also decides
//! from when the schedule counts as failing, and frees what a one-off job has used.
//!
//! A job has at most one waiting and one active run. Its overlap rule says whether a new run is
//! skipped, queued, or replaces the active run. A job is quiet when none of its tasks runs, will run,
//! or is stopping.

use std::sync::Arc;

use actors_state::store::View;
use prost_types::Timestamp;
use protocol::{
    objects::Service,
    swarm::{JobRun, job_run::Outcome},
    wire::{JobStatus, Version},
    workload::{DecisionEvent, KEPT_MAX, Overlap},
};

use super::{
    progress::{RunVerdict, blockage, has_recent_eviction, is_quiet, verdict},
    runs_mut,
};
use crate::orchestrator::task::job_iteration;

/// Queues a run that an operator has asked for. The error says why the overlap rule refuses the run.
pub fn request(job: &mut Service, request_id: &str, now: i64) -> Result<(), String> {
    let run = JobRun { due_at: now, request_id: request_id.to_owned(), ..Default::default() };
    admit(job, run, now)?;

    // By its ID, a request that a client repeats is recognized, and starts no second run.
    let request_ids = &mut runs_mut(job).request_ids;
    request_ids.insert(0, request_id.to_owned());
    request_ids.truncate(KEPT_MAX);
    Ok(())
}

/// Makes `run` the waiting run of the job. The error says why the overlap rule refuses the run.
pub(super) fn admit(job: &mut Service, run: JobRun, now: i64) -> Result<(), String> {
    let overlap = job.spec.schedule_rules().overlap;
    if overlap == Overlap::Replace {
        let every_run = |_: &JobRun| true;
        stop(job, every_run, "a later run has replaced it", now);
    }

    let runs = runs_mut(job);
    if overlap == Overlap::Skip
        && let Some(active) = &runs.active
    {
        return Err(format!("run {} had not ended", active.number));
    }
    if runs.waiting.is_some() {
        return Err("another run was waiting".to_owned());
    }

    runs.waiting = Some(run);
    Ok(())
}

/// Starts the waiting run once nothing of an earlier run is left, so that runs never overlap.
pub(super) fn start_waiting(view: &View, job: &mut Service, now: i64) {
    let Some(runs) = job.runs() else { return };
    let Some(waiting) = &runs.waiting else { return };
    if runs.active.is_some() || !is_quiet(view, job) || has_recent_eviction(view, job, now) {
        return;
    }

    // The orchestrators create the tasks for the new job iteration.
    let run = JobRun { number: job_iteration(job) + 1, started_at: now, ..waiting.clone() };
    job.job_status = Some(JobStatus {
        job_iteration: Some(Version { index: run.number }),
        last_execution: Some(Timestamp { seconds: now, nanos: 0 }),
    });

    // Tasks of a run are created from the stable spec. Pin the current spec as stable, so that an
    // update of the job does not reach this run.
    job.mark_current_stable();
    record_run(job, &run, now);

    let runs = runs_mut(job);
    runs.waiting = None;
    runs.active = Some(run);
}

/// Gives the active run its outcome, as soon as that is certain.
pub(super) fn judge_active(view: &View, job: &mut Service, now: i64) {
    let Some(run) = job.active_run() else { return };
    if run.has_outcome() {
        return;
    }

    match verdict(view, job, run, now) {
        Some(RunVerdict::Succeeded) => {
            let succeeded =
                JobRun { outcome: Outcome::Succeeded.into(), reason: String::new(), ..run.clone() };
            runs_mut(job).active = Some(succeeded);
        }
        Some(RunVerdict::Failed { reason }) => fail_active(job, &reason),
        // A blocked run stays open, because its node may return and report a success.
        None => {
            let reason = blockage(view, job).unwrap_or_default();
            if reason != run.reason {
                let open = JobRun { reason, ..run.clone() };
                runs_mut(job).active = Some(open);
            }
        }
    }
}

/// Fails the active run, unless it already has an outcome. The loop then stops its tasks.
pub fn fail_active(job: &mut Service, reason: &str) {
    if let Some(run) = &mut runs_mut(job).active
        && !run.has_outcome()
    {
        run.set_outcome(Outcome::Failed);
        run.reason = reason.to_owned();
    }
}

/// Cancels the runs that `is_selected` accepts, with `reason` in their results. A waiting run has no tasks,
/// so it ends at once as skipped. The active run is marked as failed, and ends when its tasks have stopped.
pub fn stop(job: &mut Service, is_selected: impl Fn(&JobRun) -> bool, reason: &str, now: i64) {
    if let Some(waiting) = runs_mut(job).waiting.take_if(|run| is_selected(run)) {
        skip(job, waiting, reason.to_owned(), now);
    }
    if job.active_run().is_some_and(is_selected) {
        fail_active(job, reason);
    }
}

/// Ends the active run once it has an outcome and its tasks have stopped.
pub(super) fn end_active(view: &View, job: &mut Service, now: i64) {
    let has_outcome = job.active_run().is_some_and(JobRun::has_outcome);
    if !has_outcome || !is_quiet(view, job) {
        return;
    }

    // The run has pinned the spec with which it started, as the job's stable spec. No task needs that spec
    // any more, so the current spec takes its place.
    job.mark_current_stable();
    if let Some(run) = runs_mut(job).active.take() {
        finish(job, run, now);
    }
}

/// Ends a run that has not started, and records why it will not.
pub(super) fn skip(job: &mut Service, run: JobRun, reason: String, now: i64) {
    finish(job, JobRun { outcome: Outcome::Skipped.into(), reason, ..run }, now);
}

/// Ends a run that has an outcome: reports the end as an event, and adds the run to the job's results.
pub(super) fn finish(job: &mut Service, mut run: JobRun, now: i64) {
    run.ended_at = now;
    record_run(job, &run, now);
    track_success(job, run.outcome(), now);

    // A one-off job never runs again, so it gives up its networks, secrets, configs and volumes.
    if runs_mut(job).is_one_off() {
        release_references(job);
    }
    add_result(&mut runs_mut(job).results, run);
}

/// Records the start (outcome `Open`) or the end of a run among the job's decisions, which users see as
/// events.
fn record_run(job: &mut Service, run: &JobRun, now: i64) {
    let event = match run.outcome() {
        Outcome::Open => DecisionEvent::RunStarted,
        Outcome::Succeeded => DecisionEvent::RunSucceeded,
        Outcome::Failed => DecisionEvent::RunFailed,
        Outcome::Skipped => DecisionEvent::RunSkipped,
        Outcome::Missed => DecisionEvent::RunMissed,
    };
    job.record_decision(now, event, run.summary(&job.spec));
}

/// Updates `success_due_at`, the time from which the schedule counts as failing. A success postpones
/// that time until the next run should have ended. The first failed or missed run brings it forward to
/// now.
fn track_success(job: &mut Service, outcome: Outcome, now: i64) {
    match outcome {
        Outcome::Succeeded => {
            let success_due = next_success_due(job, now);
            let runs = runs_mut(job);
            runs.last_success_at = now;
            runs.success_due_at = success_due.unwrap_or_default();
        }
        Outcome::Failed | Outcome::Missed => {
            let runs = runs_mut(job);
            runs.success_due_at = runs.success_due_at.min(now);
        }
        // These outcomes say nothing about whether the job works.
        Outcome::Open | Outcome::Skipped => {}
    }
}

/// When the next run should have succeeded, even if it starts as late as its deadline allows.
/// `None` if no run is scheduled.
pub(super) fn next_success_due(job: &Service, now: i64) -> Option<i64> {
    let times = job.spec.due_times()?;
    let rules = job.spec.schedule_rules();

    let start = times.after(now)?;
    let end = match rules.timeout {
        Some(timeout) => start + timeout.as_secs() as i64,
        // Without a timeout, a run may take until the following run is due.
        None => times.after(start)?,
    };
    Some(end + rules.deadline.as_secs() as i64)
}

/// Adds the newest result. Due times that are skipped in a row for the same reason share one entry,
/// so that one long run does not push all other results out.
fn add_result(results: &mut Vec<JobRun>, run: JobRun) {
    let is_skipped_time = |run: &JobRun| run.outcome() == Outcome::Skipped && run.is_scheduled();

    if let Some(newest) = results.first_mut()
        && is_skipped_time(newest)
        && is_skipped_time(&run)
        && newest.reason == run.reason
    {
        newest.due_until = run.due_at;
        newest.ended_at = run.ended_at;
    } else {
        results.insert(0, run);
    }
    results.truncate(KEPT_MAX);
}

/// Drops the networks, secrets, configs and volumes of a one-off job that has ended. The job stays
/// for a while, and must not keep users from removing them.
fn release_references(job: &mut Service) {
    let task = Arc::make_mut(&mut job.spec).task.get_or_insert_default();
    task.networks.clear();

    if let Some(container) = task.container_mut() {
        container.secrets.clear();
        container.configs.clear();
        container.mounts.clear();
    }
}
