//! Reads and writes the sentences of wire messages, which have a text and its reason in two fields.

use super::{
    decoder::{after_restart_summary, decode_kind, stalled_step},
    render::summarize_restart,
    sentence::Sentence,
};
use crate::{
    swarm::{StatusReason, TaskReason, TaskSummary},
    wire::{Task, TaskState, TaskStatus},
};

fn reason_of(text: &str, recorded: Option<&TaskReason>) -> StatusReason {
    recorded.map_or_else(|| decode_kind(text), TaskReason::kind)
}

impl TaskStatus {
    /// Returns the message with its reason.
    pub fn message_sentence(&self) -> Sentence {
        Sentence::received(&self.message, self.recorded_message_reason.as_deref())
    }

    /// Returns the error with its reason.
    pub fn error_sentence(&self) -> Sentence {
        Sentence::received(&self.err, self.recorded_error_reason.as_deref())
    }

    /// Returns the reason of the message.
    pub fn message_reason(&self) -> StatusReason {
        reason_of(&self.message, self.recorded_message_reason.as_deref())
    }

    /// Returns the reason of the error.
    pub fn error_reason(&self) -> StatusReason {
        reason_of(&self.err, self.recorded_error_reason.as_deref())
    }

    /// Replaces the message together with its reason.
    pub fn set_message(&mut self, message: impl Into<Sentence>) {
        let message: Sentence = message.into();
        self.message = message.to_string();
        self.recorded_message_reason = message.recorded_reason();
    }

    /// Replaces the error together with its reason.
    pub fn set_error(&mut self, error: impl Into<Sentence>) {
        let error: Sentence = error.into();
        self.err = error.to_string();
        self.recorded_error_reason = error.recorded_reason();
    }

    /// Removes the error together with its reason.
    pub fn clear_error(&mut self) {
        self.set_error(Sentence::default());
    }

    /// Adds the report of a stall to the message, or removes it.
    pub fn set_stalled(&mut self, is_stalled: bool) {
        let was_stalled = self.message_reason() == StatusReason::Stalled;

        if is_stalled && !was_stalled {
            self.set_message(Sentence::new(StatusReason::Stalled, &self.message));
        } else if was_stalled && !is_stalled {
            self.set_message(Sentence::from(stalled_step(&self.message)));
        }
    }

    /// Returns the status as its node reports it: during a restart, the error begins with a summary of that restart.
    #[must_use]
    pub fn with_restart_summary(mut self) -> Self {
        let restarts = self.restarts().filter(|_| self.state() <= TaskState::Running);
        let summary = restarts.and_then(|restarts| summarize_restart(restarts, &self.err));

        if let Some((reason, detail)) = summary {
            self.set_error(Sentence::new(reason, detail));
        }
        self
    }

    /// Reverts [`Self::with_restart_summary`].
    pub fn remove_restart_summary(&mut self) {
        let has_summary =
            matches!(self.error_reason(), StatusReason::BetweenStarts | StatusReason::Restarted);

        if has_summary && self.restarts().is_some() {
            self.set_error(Sentence::from(after_restart_summary(&self.err)));
        }
    }
}

impl Task {
    /// Returns the reason of the message in its status.
    pub fn message_reason(&self) -> StatusReason {
        self.status.as_ref().map_or(StatusReason::Other, TaskStatus::message_reason)
    }

    /// Returns the error in its status.
    pub fn error_sentence(&self) -> Sentence {
        self.status.as_ref().map(TaskStatus::error_sentence).unwrap_or_default()
    }
}

impl TaskSummary {
    /// Returns the reason of the error.
    pub fn error_reason(&self) -> StatusReason {
        reason_of(&self.error, self.recorded_error_reason.as_deref())
    }
}
