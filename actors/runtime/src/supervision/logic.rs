//! Decides whether and when a failed actor restarts, from the restart budget and the recent
//! failures. Pure functions.

use std::{collections::VecDeque, time::Duration};

/// How many failures in a time window a supervision tree tolerates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestartBudget {
    /// The maximum number of restarts within the window.
    pub restarts: u32,
    /// The length of the window.
    pub window: Duration,
}

/// A delay that doubles with every consecutive failure, up to a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExponentialBackoff {
    /// The delay after the first failure.
    pub first: Duration,
    /// The longest delay.
    pub max: Duration,
}

impl ExponentialBackoff {
    /// Returns the delay after this many consecutive failures.
    pub fn delay(self, failures: u32) -> Duration {
        let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
        self.first.saturating_mul(factor).min(self.max)
    }
}

/// The delay before an actor restarts, by the number of failures within the window.
pub(super) const RESTART_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(10), max: Duration::from_secs(5) };

/// What happens after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SupervisionDecision {
    /// The actor restarts after this back-off.
    Restart(Duration),
    /// The restart budget is exhausted: the whole tree must restart.
    Escalate,
}

/// The failures of a tree's children within the window.
#[derive(Debug)]
pub(super) struct FailureWindow {
    budget: RestartBudget,
    /// The times of the failures since the start of the tree, oldest first. Never more than the
    /// budget allows.
    times: VecDeque<Duration>,
}

impl FailureWindow {
    pub(super) fn new(budget: RestartBudget) -> Self {
        Self { budget, times: VecDeque::new() }
    }

    /// Records a failure at `now`, measured from the start of the tree.
    pub(super) fn record(&mut self, now: Duration) -> SupervisionDecision {
        while self.times.front().is_some_and(|time| now.saturating_sub(*time) > self.budget.window)
        {
            self.times.pop_front();
        }
        if self.times.len() >= self.budget.restarts as usize {
            self.times.clear();
            return SupervisionDecision::Escalate;
        }
        self.times.push_back(now);
        let failures = u32::try_from(self.times.len()).unwrap_or(u32::MAX);
        SupervisionDecision::Restart(RESTART_BACKOFF.delay(failures))
    }
}
