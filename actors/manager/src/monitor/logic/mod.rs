//! Summaries of a view, and what only its changes show.

mod networks;
pub(super) mod outages;
mod page;
pub mod restarts;
pub mod summary;
pub mod tasks;

use actors_loops::orchestrator::task::is_wanted;
use actors_state::store::View;
use protocol::{
    objects::{Task, TaskState},
    wire::node_status::State,
};

/// Whether a task should run and has not ended.
fn is_active(task: &Task) -> bool {
    is_wanted(task) && task.status.state <= TaskState::RUNNING
}

/// Whether the node of a task is down or removed. The task then keeps its last state.
fn is_lost(view: &View, task: &Task) -> bool {
    task.status.state >= TaskState::ASSIGNED
        && view.node(&task.node_id).is_none_or(|node| node.status.state() == State::Down)
}

fn is_running(view: &View, task: &Task) -> bool {
    task.status.state == TaskState::RUNNING && !is_lost(view, task)
}

/// Cuts an error, so that many fit into one response.
fn shortened(error: &str) -> String {
    error.chars().take(400).collect()
}
