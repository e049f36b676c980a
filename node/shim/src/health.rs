//! The schedule of health checks, and the evaluation of their results. Pure: the caller passes the time and
//! runs the command.

use std::time::{Duration, Instant};

use prost::Message;

/// The health check of a task.
#[derive(Clone, Eq, PartialEq, Message)]
pub struct HealthCheck {
    /// A program and its arguments, run in the same way as the task.
    #[prost(string, repeated, tag = "1")]
    pub command: Vec<String>,
    /// The interval between two checks, in milliseconds.
    #[prost(uint64, tag = "2")]
    pub interval_ms: u64,
    /// The timeout of a check, in milliseconds.
    #[prost(uint64, tag = "3")]
    pub timeout_ms: u64,
    /// The start period, during which failures do not count, in milliseconds.
    #[prost(uint64, tag = "4")]
    pub start_period_ms: u64,
    /// The interval between two checks during the start period, in milliseconds.
    #[prost(uint64, tag = "5")]
    pub start_interval_ms: u64,
    /// The number of consecutive failures that make a task unhealthy.
    #[prost(uint32, tag = "6")]
    pub retries: u32,
}

/// The maximum length of a period, because longer ones cannot be added to the current time.
const PERIOD_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The minimum interval, so that a check that cannot start is not retried without a pause.
const PERIOD_MIN: Duration = Duration::from_millis(1);

/// The next step of the health checks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum HealthAction {
    /// Do nothing before this time.
    Wait(Instant),
    /// Start a check.
    Begin,
    /// Kill the check, which has exceeded its timeout.
    Kill,
}

/// How a check ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum CheckResult {
    /// The command reports that the task is healthy.
    Succeeded,
    /// The command reports that the task is unhealthy, or it cannot be run.
    Failed,
    /// The machine could not start the check, which says nothing about the task.
    NotStarted,
}

impl CheckResult {
    #[cfg(test)]
    fn of(succeeded: bool) -> Self {
        if succeeded { Self::Succeeded } else { Self::Failed }
    }
}

/// The health of a task after a check.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum HealthVerdict {
    /// The task is healthy.
    Healthy,
    /// The checks have not decided yet.
    Undecided,
    /// The task must be stopped.
    Unhealthy,
}

/// The health of one task.
#[derive(Debug)]
pub(super) struct HealthMonitor {
    check: HealthCheck,
    started: Instant,
    /// Whether a check has ever succeeded.
    healthy: bool,
    failures: u32,
    phase: HealthPhase,
}

#[derive(Clone, Copy, Debug)]
enum HealthPhase {
    Waiting {
        until: Instant,
    },
    Checking {
        until: Instant,
    },
    /// The check was killed and has not ended yet.
    Killing,
    /// There are no more checks.
    Over,
}

impl HealthMonitor {
    /// Begins the checks of a task that has just started.
    pub(super) fn begin(check: HealthCheck, now: Instant) -> Self {
        let phase = HealthPhase::Over;
        let mut health = Self { check, started: now, healthy: false, failures: 0, phase };
        health.wait(now);
        health
    }

    /// Stops the checks, because the task is being stopped or has ended.
    pub(super) fn end(&mut self) {
        self.phase = HealthPhase::Over;
    }

    /// Whether the task is in its start period and no check has succeeded.
    fn is_starting(&self, now: Instant) -> bool {
        let period = period(self.check.start_period_ms);
        !self.healthy && now.saturating_duration_since(self.started) < period
    }

    fn wait(&mut self, now: Instant) {
        let after = |pause| now + period(pause).max(PERIOD_MIN);
        let until = if self.is_starting(now) {
            // Failures count from the end of the start period, so a check runs at that time even if the
            // interval is longer.
            let end = self.started + period(self.check.start_period_ms);
            after(self.check.start_interval_ms).min(end)
        } else {
            after(self.check.interval_ms)
        };
        self.phase = HealthPhase::Waiting { until };
    }

    /// Returns the next step. A check that is to be started or killed counts as started or killed.
    pub(super) fn due(&mut self, now: Instant) -> Option<HealthAction> {
        match self.phase {
            HealthPhase::Waiting { until } | HealthPhase::Checking { until } if now < until => {
                Some(HealthAction::Wait(until))
            }
            HealthPhase::Waiting { .. } => {
                self.phase = HealthPhase::Checking { until: now + period(self.check.timeout_ms) };
                Some(HealthAction::Begin)
            }
            HealthPhase::Checking { .. } => {
                self.phase = HealthPhase::Killing;
                Some(HealthAction::Kill)
            }
            HealthPhase::Killing | HealthPhase::Over => None,
        }
    }

    /// Handles the end of a check. A check that could not start is neither a success nor a failure, and is
    /// retried after the usual interval.
    pub(super) fn ended(&mut self, ended: CheckResult, now: Instant) -> HealthVerdict {
        let in_time = match self.phase {
            HealthPhase::Checking { .. } => true,
            HealthPhase::Killing => false,
            HealthPhase::Waiting { .. } | HealthPhase::Over => return HealthVerdict::Undecided,
        };
        let was_starting = self.is_starting(now);
        match ended {
            CheckResult::Succeeded if in_time => {
                self.failures = 0;
                self.healthy = true;
                self.wait(now);
                return HealthVerdict::Healthy;
            }
            CheckResult::Succeeded | CheckResult::Failed if !was_starting => self.failures += 1,
            CheckResult::Succeeded | CheckResult::Failed | CheckResult::NotStarted => {}
        }
        if self.failures >= self.check.retries.max(1) {
            self.phase = HealthPhase::Over;
            return HealthVerdict::Unhealthy;
        }
        self.wait(now);
        HealthVerdict::Undecided
    }
}

fn period(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds).min(PERIOD_MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::clock;

    fn check() -> HealthCheck {
        HealthCheck {
            command: vec!["true".into()],
            interval_ms: 30,
            timeout_ms: 10,
            start_period_ms: 0,
            start_interval_ms: 5,
            retries: 3,
        }
    }

    /// The health checks of a task, with times in milliseconds since its start.
    struct Course {
        health: HealthMonitor,
        began: Instant,
    }

    impl Course {
        fn new(check: HealthCheck) -> Self {
            let began = clock::monotonic();
            Self { health: HealthMonitor::begin(check, began), began }
        }

        fn at(&self, milliseconds: u64) -> Instant {
            self.began + Duration::from_millis(milliseconds)
        }

        #[track_caller]
        fn due(&mut self, milliseconds: u64, expected: Option<HealthAction>) {
            assert_eq!(self.health.due(self.at(milliseconds)), expected);
        }

        /// Expects a check at `due`, and ends it at once.
        #[track_caller]
        fn check(&mut self, due: u64, succeeded: bool, expected: HealthVerdict) {
            if let Some(before) = due.checked_sub(1) {
                self.due(before, Some(HealthAction::Wait(self.at(due))));
            }
            self.due(due, Some(HealthAction::Begin));
            assert_eq!(self.health.ended(CheckResult::of(succeeded), self.at(due)), expected);
        }
    }

    #[test]
    fn each_check_starts_after_an_interval() {
        let mut course = Course::new(check());
        course.check(30, true, HealthVerdict::Healthy);
        course.check(60, true, HealthVerdict::Healthy);
        course.due(90, Some(HealthAction::Begin));
        course.health.ended(CheckResult::Succeeded, course.at(97));
        course.check(127, true, HealthVerdict::Healthy);
    }

    #[test]
    fn failures_in_a_row_make_a_task_unhealthy() {
        let mut course = Course::new(check());
        course.check(30, false, HealthVerdict::Undecided);
        course.check(60, false, HealthVerdict::Undecided);
        course.check(90, true, HealthVerdict::Healthy);
        course.check(120, false, HealthVerdict::Undecided);
        course.check(150, false, HealthVerdict::Undecided);
        course.check(180, false, HealthVerdict::Unhealthy);
        course.due(10_000, None);
    }

    #[test]
    fn a_check_that_takes_too_long_has_failed() {
        let mut course = Course::new(HealthCheck { retries: 1, ..check() });
        course.due(30, Some(HealthAction::Begin));
        course.due(39, Some(HealthAction::Wait(course.at(40))));
        course.due(40, Some(HealthAction::Kill));
        course.due(41, None);
        // It may have succeeded right before it was killed.
        assert_eq!(
            course.health.ended(CheckResult::Succeeded, course.at(42)),
            HealthVerdict::Unhealthy
        );
    }

    #[test]
    fn check_that_could_not_start_does_not_change_the_failures() {
        let mut course = Course::new(HealthCheck { retries: 2, ..check() });
        let refused = |course: &mut Course, due| {
            course.due(due, Some(HealthAction::Begin));
            let found = course.health.ended(CheckResult::NotStarted, course.at(due));
            assert_eq!(found, HealthVerdict::Undecided);
            course.due(due, Some(HealthAction::Wait(course.at(due + 30))));
        };
        course.check(30, false, HealthVerdict::Undecided);
        refused(&mut course, 60);
        refused(&mut course, 90);
        course.due(120, Some(HealthAction::Begin));
        course.due(130, Some(HealthAction::Kill));
        let hung = course.health.ended(CheckResult::NotStarted, course.at(130));
        assert_eq!(hung, HealthVerdict::Undecided, "it was killed before its command ran");
        course.check(160, false, HealthVerdict::Unhealthy);
    }

    #[test]
    fn checks_without_an_interval_have_a_minimum_pause() {
        let mut course = Course::new(HealthCheck { interval_ms: 0, ..check() });
        for due in 1..=10 {
            course.due(due, Some(HealthAction::Begin));
            course.health.ended(CheckResult::NotStarted, course.at(due));
            course.due(due, Some(HealthAction::Wait(course.at(due + 1))));
        }
    }

    #[test]
    fn failures_while_starting_do_not_count() {
        let mut course = Course::new(HealthCheck { start_period_ms: 12, retries: 2, ..check() });
        course.check(5, false, HealthVerdict::Undecided);
        course.check(10, false, HealthVerdict::Undecided);
        course.check(12, false, HealthVerdict::Undecided);
        course.check(42, false, HealthVerdict::Unhealthy);
    }

    #[test]
    fn long_start_interval_ends_with_the_start_period() {
        let check = HealthCheck {
            start_period_ms: 2_000,
            start_interval_ms: 30_000,
            interval_ms: 1_000,
            retries: 2,
            ..check()
        };
        let mut course = Course::new(check);
        course.check(2_000, false, HealthVerdict::Undecided);
        course.check(3_000, false, HealthVerdict::Unhealthy);
    }

    #[test]
    fn first_success_ends_the_start_period() {
        let mut course = Course::new(HealthCheck { start_period_ms: 1000, retries: 1, ..check() });
        course.check(5, true, HealthVerdict::Healthy);
        course.check(35, false, HealthVerdict::Unhealthy);
    }

    #[test]
    fn stopping_task_has_no_more_checks() {
        let mut course = Course::new(check());
        course.due(30, Some(HealthAction::Begin));
        course.health.end();
        course.due(1000, None);
        assert_eq!(
            course.health.ended(CheckResult::Failed, course.at(1000)),
            HealthVerdict::Undecided
        );
    }

    proptest! {
        #[test]
        fn no_number_panics(
            interval_ms: u64, timeout_ms: u64, start_period_ms: u64, start_interval_ms: u64,
            retries: u32, ends: Vec<bool>,
        ) {
            let command = Vec::new();
            let check = HealthCheck {
                command, interval_ms, timeout_ms, start_period_ms, start_interval_ms, retries,
            };
            let mut now = clock::monotonic();
            let mut health = HealthMonitor::begin(check, now);
            for succeeded in ends {
                match health.due(now) {
                    Some(HealthAction::Wait(until)) => now = until,
                    Some(HealthAction::Begin) => drop(health.ended(CheckResult::of(succeeded), now)),
                    Some(HealthAction::Kill) | None => {}
                }
            }
        }
    }
}
