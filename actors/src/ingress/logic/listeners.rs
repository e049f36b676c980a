//! The published ports on which a node listens. It never takes a port that a task may need.

use std::{collections::BTreeSet, net::IpAddr};

use super::{
    table::RouteTable,
    task_ports::{TaskListener, TaskPort},
};

/// Returns the ports to listen on at `ip`, for a node whose tasks have the ports `local`.
pub fn wanted_ports(routes: &RouteTable, local: &[&TaskPort], ip: IpAddr) -> BTreeSet<u16> {
    let is_wanted = |port: u16, is_target: bool| {
        // Nodes on loopback addresses share a machine, so the task of another node may need the
        // port. A task of this node shows whether the service uses its variable.
        let uses_variable =
            |local: &&TaskPort| local.published == port && local.listener == TaskListener::OwnPort;
        let is_needed_nearby = is_target && ip.is_loopback() && !local.iter().any(uses_variable);
        !is_needed_nearby && !local.iter().any(|local| local.needs(port))
    };
    let wanted = routes.iter().filter(|(port, route)| is_wanted(**port, route.is_target));
    wanted.map(|(port, _)| *port).collect()
}
