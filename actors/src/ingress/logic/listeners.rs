//! The published ports on which a node listens. It never takes a port that a task may need.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    table::RouteTable,
    task_ports::{TaskListener, TaskPort},
};

/// What a node has seen of the tasks behind a published port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortUsage {
    /// One has used its own port, here or on another node.
    OwnPorts,
    /// One has ended here without listening, and may have needed the published port. Only a task of this
    /// node can change that.
    FailedHere,
}

/// Returns the ports to listen on, for a node whose tasks have the ports `local`.
pub fn wanted_ports(
    routes: &RouteTable,
    local: &[&TaskPort],
    usage: &BTreeMap<u16, PortUsage>,
) -> BTreeSet<u16> {
    let is_wanted = |port: u16, is_contested: bool| {
        let listeners = || local.iter().filter(|it| it.published == port).map(|it| it.listener);
        let uses_variable = usage.get(&port) == Some(&PortUsage::OwnPorts)
            || listeners().any(|listener| listener == TaskListener::OwnPort);
        // A program that ignores its variable may listen on the published port.
        let needs = |local: &&TaskPort| match local.listener == TaskListener::Unknown {
            true if local.published == port => !uses_variable,
            true | false => local.needs(port),
        };
        let is_known =
            uses_variable || listeners().any(|listener| listener != TaskListener::Unknown);
        (is_known || !is_contested) && !local.iter().any(needs)
    };
    let wanted = routes.iter().filter(|(port, route)| is_wanted(**port, route.is_contested));
    wanted.map(|(port, _)| *port).collect()
}
