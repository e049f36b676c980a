//! What follows the first transaction of a leader.

use std::sync::Arc;

use super::FatalError;
use actors_security::bootstrap;
use actors_state::store::TransactError;

/// The result of writing the default objects.
pub(super) type BootstrapResult = Result<(), TransactError<Arc<bootstrap::Error>>>;

/// The next step of a leader.
#[derive(Debug)]
pub(super) enum LeadershipStep {
    /// The default objects exist: start the control loops.
    StartLoops,
    /// Nothing was written, or the outcome is unknown. Writing again does no harm.
    RetryBootstrap,
    /// A retry cannot help.
    Stop(FatalError),
}

/// Returns the step that follows the result of an attempt.
pub(super) fn next_step(seeded: BootstrapResult) -> LeadershipStep {
    match seeded {
        Ok(()) => LeadershipStep::StartLoops,
        Err(TransactError::NotWritten(_) | TransactError::OutcomeUnknown) => {
            LeadershipStep::RetryBootstrap
        }
        Err(TransactError::Aborted(error)) => LeadershipStep::Stop(FatalError::Cluster(error)),
        Err(TransactError::TooLarge { bytes }) => {
            LeadershipStep::Stop(FatalError::TooLarge { bytes })
        }
    }
}
