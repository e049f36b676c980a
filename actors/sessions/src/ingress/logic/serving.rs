//! Which tasks take connections, and where other nodes reach them.

use std::net::{IpAddr, SocketAddr};

use actors_placement::canary::gets_traffic;
use actors_state::store::{Changes, View};
use protocol::{
    objects::{Node, Task, TaskState},
    wire::node_status::State,
};

/// Whether a task should get new connections. The state RUNNING is not enough: the task may be about to stop,
/// a canary update may withhold its traffic, and a task on a node that is down keeps its last reported state.
pub(super) fn is_serving(view: &View, task: &Task) -> bool {
    task.is_running()
        && task.desired_state < TaskState::SHUTDOWN
        && gets_traffic(view, task)
        && view.node(&task.node_id).is_some_and(|node| node.status.state() != State::Down)
}

/// Returns the address of the relay that a task has reported, or `None` if the task should get no connections.
///
/// An unspecified IP (`0.0.0.0`) is replaced by the IP from which the task's node calls the leader. If the node calls
/// over loopback, that IP is useless to other machines, so the IP stays unspecified and stands for the leader's
/// machine.
pub(super) fn relay_of(view: &View, task: &Task, reported: &str) -> Option<SocketAddr> {
    let mut relay: SocketAddr = reported.parse().ok()?;
    if !is_serving(view, task) {
        return None;
    }

    if relay.ip().is_unspecified() {
        let ip = view.node(&task.node_id)?.status.addr.parse::<IpAddr>().ok()?.to_canonical();
        if !ip.is_loopback() {
            relay.set_ip(ip);
        }
    }
    Some(relay)
}

/// Whether a node has gone down, has returned or has another address. That can change where the
/// tasks of any service are reached.
pub(super) fn changes_node_address(changes: &Changes) -> bool {
    let mut nodes = changes.nodes.values();
    nodes.any(|node| address(node.before.as_deref()) != address(node.after.as_deref()))
}

/// Returns the address of a node that exists and is not down.
fn address(node: Option<&Node>) -> Option<&str> {
    node.filter(|node| node.status.state() != State::Down).map(|node| node.status.addr.as_str())
}
