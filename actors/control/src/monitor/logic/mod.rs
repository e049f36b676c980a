//! Summaries of a view, and what only its changes show.

mod backups;
mod networks;
pub(super) mod outages;
mod page;
pub mod restarts;
pub mod summary;
pub mod tasks;

use actors_loops::orchestrator::task::is_wanted;
use actors_placement::lost::{condition, is_lost};
use protocol::objects::{Task, TaskState};

/// Whether a task should run and has not ended.
fn is_active(task: &Task) -> bool {
    is_wanted(task) && task.status.state <= TaskState::RUNNING
}

/// Cuts an error, so that many fit into one response.
fn shortened(error: &str) -> String {
    error.chars().take(400).collect()
}
