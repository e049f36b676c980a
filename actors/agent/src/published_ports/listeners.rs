//! The published ports on which a node listens. It never takes a port that a task may need.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    table::RouteTable,
    task_ports::{TaskListener, TaskPort},
};

/// What a node has seen of the tasks behind a published port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PortUsage {
    /// One has used its own port, here or on another node.
    OwnPorts,
    /// One has ended here without listening, and may have needed the published port. Only a task of this
    /// node can change that.
    FailedHere,
}

/// The usage of each published port. A port of which nothing is known has no entry.
#[derive(Debug, Default)]
pub struct PortUsages(BTreeMap<u16, PortUsage>);

impl PortUsages {
    /// Records where a task of this node listens for a published port.
    pub fn record_listener(&mut self, published: u16, listener: TaskListener) {
        self.set(published, listener == TaskListener::OwnPort);
    }

    /// Records where a connection to a published port has led, on any node.
    pub fn record_connection(&mut self, published: u16, is_own_port: bool) {
        if self.0.get(&published) != Some(&PortUsage::FailedHere) {
            self.set(published, is_own_port);
        }
    }

    /// Records the ports of a task of this node that has ended without being stopped.
    pub fn record_failure(&mut self, ports: &[TaskPort]) {
        let silent = ports.iter().filter(|port| port.listener == TaskListener::Unknown);
        self.0.extend(silent.map(|port| (port.published, PortUsage::FailedHere)));
    }

    /// Forgets the ports that are no longer published.
    pub fn retain(&mut self, routes: &RouteTable) {
        self.0.retain(|port, _| routes.contains_key(port));
    }

    fn set(&mut self, published: u16, is_own_port: bool) {
        match is_own_port {
            true => self.0.insert(published, PortUsage::OwnPorts),
            false => self.0.remove(&published),
        };
    }
}

/// Returns the ports to listen on, for a node whose tasks have the ports `local`.
pub fn wanted_ports(routes: &RouteTable, local: &[&TaskPort], usage: &PortUsages) -> BTreeSet<u16> {
    let is_wanted = |port: u16, is_contested: bool| {
        let listeners = || local.iter().filter(|it| it.published == port).map(|it| it.listener);
        let uses_variable = usage.0.get(&port) == Some(&PortUsage::OwnPorts)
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
