//! Decides which tasks are lost, for every count and state that a manager shows.
//!
//! Only its node reports the state of a task, so the store keeps the last report, such as RUNNING,
//! after the node has gone. A lost task may still have a process. To decide whether another task
//! may start, use [`crate::singleton`] instead.

use actors_state::store::View;
use protocol::{
    objects::{Task, TaskState},
    wire::node_status::State,
};

use crate::singleton::is_live;

/// Whether a task has reported no end, and its node is down or removed.
pub fn is_lost(view: &View, task: &Task) -> bool {
    is_live(task) && view.node(&task.node_id).is_none_or(|node| node.status.state() == State::Down)
}

/// Whether a task counts as running.
pub fn is_running(view: &View, task: &Task) -> bool {
    task.status.state == TaskState::RUNNING && !is_lost(view, task)
}
