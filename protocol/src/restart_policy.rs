//! What the restart policy of a task allows. The leader, which replaces tasks, and the node, which starts containers
//! again, both ask this module.

use std::time::Duration;

use crate::wire::{RestartPolicy, TaskSpec, restart_policy::RestartCondition};

/// How a task or a run of its container has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Its program has exited with 0.
    Completed,
    /// Every other end, including the loss of its node.
    Failed,
}

impl Ending {
    /// Returns the ending of a program that has completed or not.
    pub fn of(has_completed: bool) -> Self {
        if has_completed { Self::Completed } else { Self::Failed }
    }
}

impl TaskSpec {
    /// Returns the restart policy. A task without one is restarted after any end, without a limit.
    pub fn restart_policy(&self) -> RestartPolicy {
        self.restart.unwrap_or(RestartPolicy {
            condition: RestartCondition::Any.into(),
            ..Default::default()
        })
    }

    /// Whether no end of the task leads to a restart.
    pub fn is_never_restarted(&self) -> bool {
        !self.restart_policy().restarts_after(Ending::Failed)
    }
}

impl RestartPolicy {
    /// Whether the condition of the policy asks for a restart after an ending.
    pub fn restarts_after(&self, ending: Ending) -> bool {
        match self.condition() {
            RestartCondition::None => false,
            RestartCondition::OnFailure => ending == Ending::Failed,
            RestartCondition::Any => true,
        }
    }

    /// Returns for how long an attempt counts for `max_attempts`. `None` if it counts for ever.
    pub fn attempt_window(&self) -> Option<Duration> {
        let window = Duration::try_from(self.window?).ok()?;
        (!window.is_zero()).then_some(window)
    }

    /// Whether another attempt may follow. `counts` are the numbers of the attempts within the window.
    pub fn allows_attempt_after(&self, counts: impl IntoIterator<Item = u64>) -> bool {
        let is_unlimited = self.max_attempts == 0;
        is_unlimited || counts.into_iter().fold(0, u64::saturating_add) < self.max_attempts
    }
}
