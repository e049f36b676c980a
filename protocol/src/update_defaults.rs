//! The update settings that a service has although no one has chosen them.

use crate::wire::{UpdateConfig, update_config::FailureAction};

impl UpdateConfig {
    /// Returns the settings that `service create` has stored up to release 0.6 for a service without any flag for them. The
    /// ratio has no effect beside CONTINUE, and tells them from those of a user who has asked for that action.
    pub fn unchosen_continue() -> Self {
        Self {
            failure_action: FailureAction::Continue.into(),
            max_failure_ratio: 1.0,
            ..Self::default()
        }
    }

    /// Returns the settings that apply. A failure pauses an update unless a user has asked for something else.
    #[must_use]
    pub fn in_effect(self) -> Self {
        let progress_deadline = self.progress_deadline;

        if self == (Self { progress_deadline, ..Self::unchosen_continue() }) {
            Self { progress_deadline, ..Self::default() }
        } else {
            self
        }
    }

    /// Makes settings that a user has chosen differ from [`Self::unchosen_continue`], without changing their meaning.
    pub fn mark_as_chosen(&mut self) {
        if self.in_effect() != *self {
            self.monitor = crate::defaults::UPDATE_MONITOR.try_into().ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_chosen_continue_is_in_effect() {
        let mut config = UpdateConfig::unchosen_continue();
        assert_eq!(config.in_effect(), UpdateConfig::default());

        config.mark_as_chosen();
        assert_eq!(config.in_effect().failure_action(), FailureAction::Continue);
    }
}
