//! Decides which tasks are lost or dead, for every count and state that a manager shows.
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

/// Whether the container of a task is dead, and the task is RUNNING only until its engine tells the exit code.
pub fn awaits_exit_code(task: &Task) -> bool {
    task.status.state == TaskState::RUNNING
        && &*task.status.err == protocol::reason::EXIT_CODE_AWAITED
}

/// Whether a task counts as running.
pub fn is_running(view: &View, task: &Task) -> bool {
    task.status.state == TaskState::RUNNING && !is_lost(view, task) && !awaits_exit_code(task)
}
