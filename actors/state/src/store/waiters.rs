//! Callers that wait for the outcome of a transaction. Every caller gets one.

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TransactionOutcome {
    Committed,
    NotWritten(NotWritten),
    OutcomeUnknown,
    TooLarge { bytes: usize },
}

/// Why a transaction is not committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotWritten {
    /// Another manager is the leader, or there is no leader.
    #[error("this manager is not the leader")]
    NotLeader,
    /// Too many proposals are in flight.
    #[error("too many changes are in flight")]
    Busy,
    /// An earlier transaction that it depends on is not committed.
    #[error("an earlier transaction that it depends on was not committed")]
    DependencyFailed,
}

type OutcomeFn = Box<dyn FnOnce(TransactionOutcome) + Send>;

/// One waiting caller. If it is dropped without an outcome, the caller gets the default one.
pub(super) struct TransactionWaiter {
    settle: Option<OutcomeFn>,
    default_outcome: TransactionOutcome,
}

impl TransactionWaiter {
    pub(super) fn new(settle: impl FnOnce(TransactionOutcome) + Send + 'static) -> Self {
        let default_outcome = TransactionOutcome::NotWritten(NotWritten::NotLeader);
        Self { settle: Some(Box::new(settle)), default_outcome }
    }

    /// Records that the transaction is proposed: it may be committed even if this process ends.
    pub(super) fn proposed(&mut self) {
        self.default_outcome = TransactionOutcome::OutcomeUnknown;
    }

    pub(super) fn resolve(mut self, outcome: TransactionOutcome) {
        if let Some(settle) = self.settle.take() {
            settle(outcome);
        }
    }
}

impl Drop for TransactionWaiter {
    fn drop(&mut self) {
        if let Some(settle) = self.settle.take() {
            settle(self.default_outcome);
        }
    }
}
