//! Gives the condition of a task in a view, for every count and state that a manager shows.
//!
//! Only its node reports the state of a task, so the store keeps the last report, such as RUNNING,
//! after the node has gone. A lost task may still have a process. To decide whether another task
//! may start, use [`crate::singleton`] instead.

use actors_state::store::View;
use protocol::{objects::Task, wire::node_status::State};
use rollout::health::TaskCondition;

use crate::singleton::is_live;

/// Whether a task has reported no end, and its node is down or removed.
pub fn is_lost(view: &View, task: &Task) -> bool {
    is_live(task) && view.node(&task.node_id).is_none_or(|node| node.status.state() == State::Down)
}

/// Returns how a task is doing.
pub fn condition<'t>(view: &View, task: &'t Task) -> TaskCondition<'t> {
    let reported = TaskCondition::of_stored(task);
    if is_lost(view, task) { reported.on_lost_node() } else { reported }
}
