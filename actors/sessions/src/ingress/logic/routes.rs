//! The routes that the leader derives from the store.
//!
//! A route here leads from a published port to the relays of the tasks that serve it; HTTP routes are in the
//! field `http`. The *callers* are the addresses from which relays accept connections.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
};

use actors_agent::published_ports::callers::RelayCallers;
use actors_state::store::{Changes, View};
use protocol::{
    id::ServiceId,
    objects::{Service, TaskState},
    swarm::RouteUpdate,
};

use super::{
    callers::{callers_of, sources},
    http::ClusterTable,
    serving::{changes_node_address, relay_of},
    table::{Route, RouteTable, difference},
    task_ports::{TaskListener, forwarded_port, task_ports},
};

/// The routes that agents have received, and the services whose routes may have changed since.
#[derive(Debug, Default)]
pub(in crate::ingress) struct ClusterRoutes {
    services: BTreeMap<ServiceId, RouteTable>,
    outdated: BTreeSet<ServiceId>,
    /// Empty while there are no routes, so that other clusters send nothing when a node joins.
    callers: RelayCallers,
    are_callers_outdated: bool,
    pub(in crate::ingress) http: ClusterTable,
}

impl ClusterRoutes {
    /// Marks the services that the changes concern.
    pub(in crate::ingress) fn observe(&mut self, changes: &Changes) {
        self.http.observe(changes);

        for (id, change) in &changes.services {
            if self.services.contains_key(id)
                || change.after.as_deref().is_some_and(has_ports_or_http_routes)
            {
                self.outdated.insert(id.clone());
            }
        }
        if self.services.is_empty() {
            return;
        }

        let tasks = changes.tasks.values().flat_map(|task| task.before.iter().chain(&task.after));
        for task in tasks.filter(|task| self.services.contains_key(&task.service_id)) {
            self.outdated.insert(task.service_id.clone());
        }

        self.are_callers_outdated |= changes.nodes.values().any(|node| {
            node.before.as_deref().and_then(sources) != node.after.as_deref().and_then(sources)
        });
        if changes_node_address(changes) {
            self.outdated.extend(self.services.keys().cloned());
        }
    }

    /// Marks every service that has or needs routes.
    pub(in crate::ingress) fn resync(&mut self, view: &View) {
        self.http.resync(view);
        let publishing = view.services().filter(|service| has_ports_or_http_routes(service));
        self.outdated.extend(publishing.map(|service| service.id.clone()));
        self.outdated.extend(self.services.keys().cloned());
        self.are_callers_outdated = true;
    }

    /// Whether a service or the callers are marked.
    pub(in crate::ingress) fn is_outdated(&self) -> bool {
        !self.outdated.is_empty() || self.are_callers_outdated || self.http.is_outdated()
    }

    /// Derives the routes of the marked services. Returns the changes, if there are any.
    pub(in crate::ingress) fn refresh(&mut self, view: &View) -> Option<RouteUpdate> {
        let mut before = RouteTable::new();
        let mut after = RouteTable::new();
        let had_routes = !self.services.is_empty();
        for id in mem::take(&mut self.outdated) {
            before.extend(self.services.remove(&id).unwrap_or_default());
            if let Some(routes) = view.service(&id).and_then(|service| routes_of(view, service)) {
                after.extend(routes.clone());
                self.services.insert(id, routes);
            }
        }

        let has_routes = !self.services.is_empty();
        let mut callers = None;
        if mem::take(&mut self.are_callers_outdated) || has_routes != had_routes {
            let new = if has_routes { callers_of(view) } else { RelayCallers::default() };
            callers = (new != self.callers).then(|| new.change_from(&self.callers));
            self.callers = new;
        }

        let http = self.http.refresh(view);
        let has_changed = before != after || callers.is_some() || http.is_some();
        has_changed.then(|| RouteUpdate { callers, http, ..difference(&before, &after) })
    }

    /// Returns all routes, as of the last refresh.
    pub(in crate::ingress) fn complete(&self) -> RouteUpdate {
        let all = self.services.values().flat_map(RouteTable::clone).collect();
        let callers = Some(self.callers.change_from(&RelayCallers::default()));
        RouteUpdate {
            complete: true,
            callers,
            http: Some(self.http.complete()),
            ..difference(&RouteTable::new(), &all)
        }
    }
}

/// Whether a service has published ports or HTTP routes. Both can use the relays of nodes.
fn has_ports_or_http_routes(service: &Service) -> bool {
    service.endpoint.as_ref().is_some_and(|endpoint| !endpoint.ports.is_empty())
        || !service.spec.http.is_empty()
}

/// Returns the routes of a service; `None` if it has no ports to forward.
fn routes_of(view: &View, service: &Service) -> Option<RouteTable> {
    let ports = task_ports(service.spec.task.as_ref(), service.endpoint.as_deref());
    let mut routes = RouteTable::new();
    for port in ports.iter().filter(|port| !port.is_http()) {
        let is_contested = port.listener == TaskListener::Unknown && is_one_machine(view);
        routes.insert(port.published, Route { is_contested, ..Route::default() });
    }
    if routes.is_empty() {
        // A process with only HTTP routes gets an empty table instead of `None`. Its relay must know which nodes may
        // call it, and that list is sent only while some service has a table.
        let has_http_targets = !ports.is_empty();
        return has_http_targets.then_some(routes);
    }

    let mut is_running = false;
    let mut has_relay = false;
    for task in view.tasks_of_service(&service.id) {
        is_running |= task.status.state == TaskState::RUNNING;
        let Some(port_status) = &task.status.port_status else { continue };
        has_relay |= !port_status.relay.is_empty();

        let Some(relay) = relay_of(view, task, &port_status.relay) else { continue };
        let ports = task.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        for port in ports.filter_map(forwarded_port) {
            if let Some(route) = routes.get_mut(&port) {
                route.tasks.insert(task.id.clone(), relay);
            }
        }
    }

    // A node that could not open its relay reports none. A port that refuses lets clients look for the node with the task.
    Some(if is_running && !has_relay { RouteTable::new() } else { routes })
}

/// Whether the cluster has several nodes, and all of them call from the leader's machine.
fn is_one_machine(view: &View) -> bool {
    let addresses = || view.nodes().filter_map(|node| node.status.addr.parse::<IpAddr>().ok());
    addresses().all(|ip| ip.to_canonical().is_loopback()) && addresses().nth(1).is_some()
}
