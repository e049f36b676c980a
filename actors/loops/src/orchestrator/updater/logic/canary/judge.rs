//! Decides the next step for the canaries of a service: create them, wait, promote them, switch their traffic back,
//! roll back, or stop the tasks that are left over. The times of a trial are only in memory, so a new leader
//! watches the canaries for their whole period again.
//!
//! Times are uptimes: nanoseconds since the updater started. Canaries are judged once in each round.
//! The stage `Switched` belongs to blue/green updates: the canaries have all traffic, and the old tasks
//! stand by.

use std::time::Duration;

use actors_state::store::View;
use protocol::{
    objects::{Service, Task},
    reason::without_cause,
    swarm::CanaryStatus,
    workload::{Canary, RolloutPhase, TrialStage},
};

use super::{
    super::{
        created_at, nanoseconds,
        policy::{UpdatePolicy, is_paused},
        progress::ClockReading,
    },
    STARTING,
    requests::{has_more_errors, promotion_obstacle},
    steps::CanaryStep,
    survey::CanarySurvey,
};
use crate::orchestrator::meter::MeasuredRequests;

/// How often canaries are measured and judged.
const ROUND_NANOS: i64 = 1_000_000_000;

/// The progress deadline, if the service has none.
const DEFAULT_DEADLINE: Duration = Duration::from_secs(600);

/// Returns the uptime at which the next round begins. Rounds begin at multiples of their length for all
/// services, so that one measurement serves them all.
pub(crate) fn next_round(uptime: i64) -> i64 {
    (uptime / ROUND_NANOS + 1) * ROUND_NANOS
}

/// What the observations of a judge belong to.
#[derive(Debug, Default, PartialEq)]
struct TrialBasis {
    iteration: u32,
    phase: RolloutPhase,
    is_paused: bool,
}

#[derive(Debug)]
struct TimedRequests {
    /// The uptime at which the proxies were asked.
    asked_at: i64,
    requests: MeasuredRequests,
}

/// Watches the canaries of one service. Its times are uptimes.
#[derive(Debug, Default)]
pub(crate) struct CanaryJudge {
    basis: TrialBasis,
    /// Since when all canaries run without a break.
    ready_since: Option<i64>,
    /// Since when some canary is missing or does not run.
    starting_since: Option<i64>,
    last_measurement: Option<TimedRequests>,
}

impl CanaryJudge {
    /// Keeps the newest answer of the proxies for the next decisions.
    pub(crate) fn record_requests(&mut self, asked_at: i64, requests: MeasuredRequests) {
        self.last_measurement = Some(TimedRequests { asked_at, requests });
    }

    /// Returns the next write for the canaries of a service, if any. Tasks that are no longer needed
    /// are retired first. A paused update makes no progress, but its canaries can still fail.
    pub(crate) fn decide(
        &mut self,
        view: &View,
        service: &Service,
        now: ClockReading,
    ) -> Option<CanaryStep> {
        let status = service.canary_status()?;
        let survey = CanarySurvey::of(view, service);
        self.forget_outdated_observations(service);

        // A canary status without a trial is left over from a trial that has ended.
        let RolloutPhase::Trial(stage) = service.rollout_phase() else {
            return Some(CanaryStep::Retire);
        };
        // `withdrawn` lists the updates, by iteration, whose canaries have failed or were replaced.
        let lists_earlier_canaries =
            status.withdrawn.iter().any(|iteration| *iteration != service.update_iteration);
        if lists_earlier_canaries || !survey.surplus.is_empty() {
            return Some(CanaryStep::Retire);
        }

        // The current update is listed only if no rollback was possible. It then waits for an operator.
        let has_failed_without_rollback = status.withdrawn.contains(&service.update_iteration);
        if has_failed_without_rollback {
            return None;
        }

        let rules = service.spec.canary_rules()?;
        if let Some(cause) = self.failure(&survey, &rules) {
            return Some(CanaryStep::Fail { cause });
        }
        if is_paused(service) {
            return None;
        }

        let step = if survey.is_ready() {
            self.judge_running(service, &rules, stage, survey.running, now.uptime)
        } else if stage == TrialStage::Switched && survey.running == 0 {
            // The canaries have all traffic, but none of them runs.
            CanaryStep::SwitchBack
        } else {
            self.judge_starting(service, &survey, now)
        };
        if is_already_stored(&step, service, status) { None } else { Some(step) }
    }

    /// Resets the judge's times and measurement after a new spec, a change of phase, a pause or a
    /// resumption, so that the canaries are watched for a whole period under the new conditions.
    fn forget_outdated_observations(&mut self, service: &Service) {
        let iteration = service.update_iteration;
        let basis =
            TrialBasis { iteration, phase: service.rollout_phase(), is_paused: is_paused(service) };
        if self.basis != basis {
            *self = Self { basis, ..Self::default() };
        }

        // A measurement of earlier canaries can arrive after the change.
        self.last_measurement.take_if(|last| last.requests.sum.canary_iteration != iteration);
    }

    /// Returns why the canaries have failed, if they have: one has ended, or they have too many HTTP
    /// errors. The text continues "update rolled back due to".
    fn failure(&self, survey: &CanarySurvey<'_>, rules: &Canary) -> Option<String> {
        if let Some(task) = survey.failed {
            let error = &task.status.err;
            let why = if error.is_empty() { "it has exited" } else { without_cause(error) };
            return Some(format!("the end of canary {}: {why:.300}", task.id));
        }

        let load = &self.last_measurement.as_ref()?.requests.sum;
        has_more_errors(load, rules.errors).then(|| load.comparison())
    }

    /// Returns the step for a trial in which some canary does not run yet: create the missing canaries,
    /// wait, or fail at the progress deadline. The message quotes the error of the canary that has waited
    /// longest.
    fn judge_starting(
        &mut self,
        service: &Service,
        survey: &CanarySurvey<'_>,
        now: ClockReading,
    ) -> CanaryStep {
        let oldest = survey.starting.iter().copied().min_by_key(|task| created_at(task));
        let since = *self.starting_since.get_or_insert_with(|| start_of_wait(oldest, now));
        // Canaries must run for a whole period without a break, so that period begins again.
        self.ready_since = None;

        let error = oldest.map(error_suffix).unwrap_or_default();
        let deadline = progress_deadline(service);
        if now.uptime.saturating_sub(since) >= nanoseconds(deadline) {
            let cause = format!("a canary that did not run within {deadline:?}{error}");
            CanaryStep::Fail { cause }
        } else if survey.missing.is_empty() {
            CanaryStep::Wait { is_ready: false, message: format!("{STARTING}{error}") }
        } else {
            CanaryStep::Create
        }
    }

    /// Watches canaries that all run, and promotes them when they have been healthy for their
    /// period.
    fn judge_running(
        &mut self,
        service: &Service,
        rules: &Canary,
        stage: TrialStage,
        canary_count: usize,
        now: i64,
    ) -> CanaryStep {
        self.starting_since = None;
        // Only slots that need a new task get a canary. Without such a slot, there is nothing to watch.
        if canary_count == 0 {
            return CanaryStep::Promote { reason: "no task is left to replace".to_owned() };
        }

        let Some(period) = watch_period(service, rules, stage) else {
            let command = format!("swarmctl service promote {}", service.name());
            return wait_while_ready(format!("canaries run, and wait for `{command}`"));
        };
        let period_end = self.ready_since.get_or_insert(now).saturating_add(nanoseconds(period));
        if now < period_end {
            return keep_watching(stage, period);
        }

        // Canaries that get no HTTP requests are judged by their health alone.
        let gets_traffic = stage == TrialStage::Switched || rules.is_tested_with_traffic();
        if service.spec.http.is_empty() || !gets_traffic {
            return promotion(canary_count, period, None);
        }

        // Only a measurement from after the period has all errors of the period.
        let Some(requests) = self.requests_measured_since(period_end) else {
            return keep_watching(stage, period);
        };
        // An obstacle, such as a silent proxy, delays the promotion until the progress deadline, then
        // fails the trial.
        let is_overdue = now - period_end >= nanoseconds(progress_deadline(service));
        match promotion_obstacle(requests) {
            None => promotion(canary_count, period, Some(requests)),
            Some(cause) if is_overdue => CanaryStep::Fail { cause },
            Some(obstacle) => wait_while_ready(format!("promotion is delayed by {obstacle}")),
        }
    }

    /// Returns the last measurement of requests, if the proxies were asked at `uptime` or later.
    fn requests_measured_since(&self, uptime: i64) -> Option<&MeasuredRequests> {
        let last = self.last_measurement.as_ref()?;
        (last.asked_at >= uptime).then_some(&last.requests)
    }
}

/// Whether a step would only repeat the status of the service, as most rounds of a wait do.
fn is_already_stored(step: &CanaryStep, service: &Service, status: &CanaryStatus) -> bool {
    let CanaryStep::Wait { is_ready, message } = step else { return false };
    let has_message =
        service.update_status.as_ref().is_some_and(|update| update.reason().detail == *message);

    has_message && status.is_ready == *is_ready
}

/// Returns the uptime from which the progress deadline counts. If the oldest starting canary has never
/// run, the deadline counts from the canary's creation, so that a change of leader does not extend it.
/// Otherwise the wait begins now.
fn start_of_wait(oldest_canary: Option<&Task>, now: ClockReading) -> i64 {
    if let Some(task) = oldest_canary
        && task.running_since == 0
        && let Some(created) = created_at(task)
    {
        return now.uptime_at(created);
    }
    now.uptime
}

/// The error of a task, to append to the update's message; empty if the task has none. The detailed cause
/// is cut off, because it can quote values that viewers must not read.
fn error_suffix(task: &Task) -> String {
    let error = without_cause(&task.status.err);
    if error.is_empty() { String::new() } else { format!(": {error:.300}") }
}

/// How long a trial may make no progress before it fails. A service without a progress deadline gets a
/// default, so that a stuck trial ends without an operator.
fn progress_deadline(service: &Service) -> Duration {
    UpdatePolicy::of(service).progress_deadline.unwrap_or(DEFAULT_DEADLINE)
}

/// How long all canaries must run in a stage; `None` if an operator promotes them. After the traffic is
/// switched, the old tasks stand by for the monitor period of the update.
fn watch_period(service: &Service, rules: &Canary, stage: TrialStage) -> Option<Duration> {
    if stage == TrialStage::Switched {
        Some(UpdatePolicy::of(service).monitor)
    } else {
        rules.promote
    }
}

/// The step that tells users why canaries that all run are not promoted yet.
fn wait_while_ready(message: String) -> CanaryStep {
    CanaryStep::Wait { is_ready: true, message }
}

/// The step that tells users for how long the canaries are watched.
fn keep_watching(stage: TrialStage, period: Duration) -> CanaryStep {
    let message = if stage == TrialStage::Switched {
        format!("traffic is switched, and the old tasks stand by for {period:?}")
    } else {
        format!("canaries run, and are watched for {period:?}")
    };
    wait_while_ready(message)
}

/// The step that promotes healthy canaries. Its reason says whether requests have tested them.
fn promotion(
    canary_count: usize,
    period: Duration,
    requests: Option<&MeasuredRequests>,
) -> CanaryStep {
    let evidence = match requests {
        Some(requests) if requests.sum.canary_requests > 0 => requests.sum.comparison(),
        Some(_) | None => "no HTTP requests, so only health has decided".to_owned(),
    };
    CanaryStep::Promote { reason: format!("{canary_count} healthy for {period:?}; {evidence}") }
}
