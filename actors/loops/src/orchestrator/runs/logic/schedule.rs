//! Moves a job along its schedule: each due time gets one run, or a recorded reason. Also sets the next due time
//! after a client has changed the schedule, or a wrong clock was corrected.
//!
//! A due time is a time at which the schedule asks for a run. All due times up to `decided_until` have
//! been handled. From `success_due_at` on, the schedule counts as failing. A stored time of 0 means
//! never.

use std::ops::RangeInclusive;

use protocol::{
    objects::Service,
    swarm::{JobRun, job_run::Outcome},
    workload::{DecisionEvent, DueTimes, utc},
};

use super::{
    lifecycle::{admit, finish, next_success_due, skip, stop},
    runs_mut,
};

/// A stored time that is further ahead comes from a wrong clock.
const AHEAD_SECONDS_MAX: i64 = 24 * 3600;

/// Whether a stored time has come. A time that is not set is stored as 0, and never comes.
fn has_come(time: i64, now: i64) -> bool {
    time > 0 && time <= now
}

/// Whether the next due time of a job has come. That time is stored, so nothing is parsed here.
pub(super) fn is_due(job: &Service, now: i64) -> bool {
    job.runs().is_some_and(|runs| has_come(runs.next_at, now))
}

/// Handles all due times up to now; several have piled up if the cluster had no leader. Only the newest can
/// get a run, so that an outage is not followed by a burst of runs. The others are recorded as missed.
pub(super) fn take_due_times(job: &mut Service, times: &DueTimes, now: i64) {
    let runs = runs_mut(job);
    let oldest = runs.next_at;
    let newest = times.last(oldest, now);
    runs.decided_until = newest;
    runs.next_at = times.after(newest).unwrap_or_default();

    let deadline = job.spec.schedule_rules().deadline;
    let is_too_late = now.abs_diff(newest) > deadline.as_secs();
    if is_too_late {
        let reason = format!("no leader got to it within the deadline of {deadline:?}");
        record_missed(job, oldest..=newest, reason, now);
        return;
    }

    if oldest < newest {
        let last_missed = times.last(oldest, newest - 1);
        let reason = "no leader got to it before the next due time".to_owned();
        record_missed(job, oldest..=last_missed, reason, now);
    }

    let run = JobRun { due_at: newest, ..Default::default() };
    if let Err(reason) = admit(job, run.clone(), now) {
        skip(job, run, reason, now);
    }
}

/// Records a range of missed due times as one result, so that a long outage does not push out all other
/// results.
fn record_missed(job: &mut Service, due_times: RangeInclusive<i64>, reason: String, now: i64) {
    let missed = JobRun {
        due_at: *due_times.start(),
        due_until: *due_times.end(),
        outcome: Outcome::Missed.into(),
        reason,
        ..Default::default()
    };
    finish(job, missed, now);
}

/// Restarts the schedule from now if a wrong clock has moved `decided_until` far into the future,
/// because the job would not run until then. If the clock was at most a day ahead, the job waits
/// instead, so that no due time runs twice.
pub(super) fn recover_from_wrong_clock(job: &mut Service, now: i64) {
    let Some(runs) = job.runs() else { return };
    // Tests can inject the bug, to check that they notice a repeated due time.
    let tolerance = if injected_bug!(DueTimeRepeated) { 0 } else { AHEAD_SECONDS_MAX };
    if runs.decided_until <= now + tolerance {
        return;
    }

    let reached = utc(runs.decided_until);
    let warning = format!("warning: a clock had advanced it to {reached}, so due times may repeat");
    job.record_decision(now, DecisionEvent::ScheduleReset, warning);
    begin_after(job, now);
}

/// Lets the schedule continue with its first due time after `start`.
fn begin_after(job: &mut Service, start: i64) {
    let next_due = job.spec.due_times().and_then(|times| times.after(start));
    let success_due = next_success_due(job, start);

    let runs = runs_mut(job);
    runs.decided_until = start;
    runs.next_at = next_due.unwrap_or_default();
    runs.success_due_at = success_due.unwrap_or_default();
}

/// Adapts the runs of a job to the spec that a client has written. `old` is `None` for a new job.
pub fn follow_schedule(old: Option<&Service>, job: &mut Service, now: i64) {
    let old_timing = old.map(|old| old.spec.schedule_timing()).unwrap_or_default();
    if old_timing != job.spec.schedule_timing() {
        follow_new_timing(job, now);
    } else if has_only_past_runs(job) {
        // A job without a record of runs starts its tasks at once. The update that removed the schedule
        // therefore kept the record. This later update drops it, and the job becomes an ordinary job.
        job.workload_mut().runs = None;
    }

    // Options that move no due time, such as the timeout, also affect when a success is due.
    if let Some(old) = old
        && !old.spec.has_same_schedule(&job.spec)
    {
        runs_mut(job).success_due_at = success_due_after_change(old, job, now).unwrap_or_default();
    }
}

/// Computes the next due time after a schedule was added, changed, paused, resumed or removed. If no
/// time is due any more, a scheduled run that still waits is skipped.
fn follow_new_timing(job: &mut Service, now: i64) {
    // Neither a past time nor one that is already decided may become due.
    let start = runs_mut(job).decided_until.max(now);
    begin_after(job, start);

    if runs_mut(job).next_due().is_none() {
        let is_queued_by_schedule = |run: &JobRun| run.is_scheduled() && !run.has_started();
        stop(job, is_queued_by_schedule, "the schedule was paused or removed", now);
    }
}

/// Whether all runs of a job have ended, and no schedule will start another.
fn has_only_past_runs(job: &Service) -> bool {
    !job.spec.has_schedule() && job.runs().is_some_and(|runs| runs.all().all(JobRun::has_ended))
}

/// Returns the job's `success_due_at` after a change of its schedule; `None` if the schedule is paused
/// or removed. A time that has already passed is kept, so that editing a failing schedule does not hide
/// the failure.
fn success_due_after_change(old: &Service, job: &Service, now: i64) -> Option<i64> {
    let next = next_success_due(job, now)?;
    match old.runs() {
        Some(runs) if has_come(runs.success_due_at, now) => Some(runs.success_due_at),
        Some(_) | None => Some(next),
    }
}
