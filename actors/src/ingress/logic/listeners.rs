//! The published ports on which a node listens. It never takes a port that a task may need.

use std::{collections::BTreeSet, net::IpAddr};

use super::{
    table::RouteTable,
    task_ports::{TaskListener, TaskPort},
};

/// Returns the ports to listen on at `ip`, for a node whose tasks have the ports `local`. `on_own_ports`
/// are the published ports whose tasks were seen to use their variable.
pub fn wanted_ports(
    routes: &RouteTable,
    local: &[&TaskPort],
    on_own_ports: &BTreeSet<u16>,
    ip: IpAddr,
) -> BTreeSet<u16> {
    let is_wanted = |port: u16, is_target: bool| {
        let is_own =
            |local: &&TaskPort| local.published == port && local.listener == TaskListener::OwnPort;
        let uses_variable = on_own_ports.contains(&port) || local.iter().any(is_own);
        let needs = |local: &&TaskPort| match local.listener {
            // A program that ignores its variable may listen on the published port.
            TaskListener::Unknown if local.published == port => !uses_variable,
            TaskListener::Unknown | TaskListener::OwnPort | TaskListener::Fixed(_) => {
                local.needs(port)
            }
        };
        // Nodes on loopback addresses share a machine, so the task of another node may need the port.
        let is_needed_nearby = is_target && ip.is_loopback() && !uses_variable;
        !is_needed_nearby && !local.iter().any(needs)
    };
    let wanted = routes.iter().filter(|(port, route)| is_wanted(**port, route.is_target));
    wanted.map(|(port, _)| *port).collect()
}
