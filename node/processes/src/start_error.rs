//! The errors of a process that does not start.

use std::io;

use actors_agent::agent::traits::ExecutorError;
use node_shim::StartError;

use super::unable;

/// Returns the error for a task whose directory cannot be opened.
pub(super) fn not_prepared(error: &io::Error) -> ExecutorError {
    if error.kind() != io::ErrorKind::NotFound {
        return unable(error);
    }
    ExecutorError::Failed(format!("the task has not been prepared on this node: {error}"))
}

/// Returns the error in the words of SwarmKit's agents.
pub(super) fn start_failed(failure: &StartError) -> ExecutorError {
    ExecutorError::Failed(format!("starting container failed: {}", failure.reason))
}
