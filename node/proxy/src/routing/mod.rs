//! The table of the daemon in the form that requests use. Counters and keys pass from each version
//! to the next. The module also collects the status that the proxy reports to the daemon.
//!
//! The table lists the routes, tasks and TLS keys, and `before` is always its previous version. A
//! backend is a port of a task.

mod backend;
mod route;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use ipnet::IpNet;
use protocol::swarm::{HttpRoute, HttpService, HttpTable, HttpTask, HttpTraffic, ProxyStatus};

use self::{
    backend::BackendKey,
    route::{MeasuredService, RoutedService},
};
pub(crate) use self::{backend::TaskBackend, route::ServedRoute};
use crate::{
    load::RecentLoads,
    logic::matching::{RouteIndex, wildcard},
    tls::HostKeys,
};

/// One version of the table.
#[derive(Default)]
pub(crate) struct Routing {
    pub(crate) index: RouteIndex<Arc<ServedRoute>>,
    pub(crate) tls_port: u16,
    pub(crate) has_access_log: bool,
    routes: BTreeMap<String, Arc<ServedRoute>>,
    services: BTreeMap<String, Arc<RoutedService>>,
    backends: BTreeMap<BackendKey, Arc<TaskBackend>>,
    tasks: BTreeSet<String>,
    measured: BTreeMap<String, Arc<MeasuredService>>,
    hosts: BTreeMap<String, Arc<HostKeys>>,
    trusted: Vec<IpNet>,
}

/// The routes of a service that have the same key share one list of backends.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct BackendListKey {
    target: u32,
    is_h2c: bool,
    /// Set during a change of targets, when the port of an old task depends on the route.
    route_name: Option<String>,
}

impl Routing {
    /// Builds the version that follows `before`. It marks the backends that have left, because
    /// open requests and the pools still refer to them.
    pub(crate) fn new(table: HttpTable, before: &Self) -> Self {
        let settings = table.settings.unwrap_or_default();
        let [_plain_port, tls_port] = settings.port_numbers();
        let mut routing = Self {
            tls_port,
            has_access_log: !settings.access_log.is_empty(),
            trusted: settings.trusted_subnets(),
            ..Self::default()
        };

        for (name, host) in table.hosts {
            let keys = HostKeys::new(&name, host, before.hosts.get(&name));
            routing.hosts.insert(name, keys);
        }
        for (id, service) in table.services {
            routing.add_service(&id, &service, before);
            routing.add_routes(&id, service.routes, &service.tasks, before);
            routing.tasks.extend(service.tasks.into_keys());
        }

        for (key, backend) in &before.backends {
            backend.has_left.store(!routing.backends.contains_key(key), Relaxed);
        }
        routing
    }

    /// Adds the counters that the routes of a service share. Those of a known service are reused,
    /// because its open requests still count in them.
    fn add_service(&mut self, id: &str, service: &HttpService, before: &Self) {
        if let Some(measured) = MeasuredService::new(service, before.measured.get(id)) {
            self.measured.insert(id.to_owned(), measured);
        }

        let routed = match before.services.get(id) {
            Some(known) => known.clone(),
            None => Arc::new(RoutedService {
                id: id.to_owned(),
                name: service.name.clone(),
                ..Default::default()
            }),
        };
        self.services.insert(id.to_owned(), routed);
    }

    /// Adds the routes of a service, after `add_service` has added the service itself. A known
    /// route keeps its counters.
    fn add_routes(
        &mut self,
        service_id: &str,
        specs: Vec<HttpRoute>,
        tasks: &BTreeMap<String, HttpTask>,
        before: &Self,
    ) {
        // Routes with the same target port and protocol share one list of backends. While targets
        // change, the port of an old task depends on the route, so each route gets its own list.
        let are_targets_changing = tasks.values().any(|task| !task.earlier_targets.is_empty());
        let mut backend_lists = BTreeMap::new();

        for spec in specs {
            let list_key = BackendListKey {
                target: spec.target,
                is_h2c: spec.h2c,
                route_name: are_targets_changing.then(|| spec.name()),
            };
            let backends = backend_lists
                .entry(list_key)
                .or_insert_with(|| self.add_backends(&spec, tasks, before));
            let counters = before.route(&spec, service_id).map(|known| known.counters.clone());

            let route = Arc::new(ServedRoute {
                measured: self.measured.get(service_id).cloned(),
                spec,
                service: self.services[service_id].clone(),
                backends: backends.clone(),
                counters: counters.unwrap_or_default(),
            });
            self.index.insert(&route.spec.host, &route.spec.path, route.clone());
            self.routes.insert(route.spec.name(), route);
        }
    }

    /// Adds and returns the backends of a route. A known backend is reused, so that it keeps its
    /// load, its last failure and its pooled connections.
    fn add_backends(
        &mut self,
        route: &HttpRoute,
        tasks: &BTreeMap<String, HttpTask>,
        before: &Self,
    ) -> Arc<[Arc<TaskBackend>]> {
        let known_or_new = |key: &BackendKey| match before.backends.get(key) {
            Some(known) => known.clone(),
            None => TaskBackend::new(key.clone()),
        };

        let keys = tasks.iter().filter_map(|(id, task)| BackendKey::new(id, task, route));
        keys.map(|key| self.backends.entry(key).or_insert_with_key(known_or_new).clone()).collect()
    }

    /// Returns this version of a route, if the route still belongs to the service.
    pub(crate) fn route(&self, spec: &HttpRoute, service_id: &str) -> Option<&Arc<ServedRoute>> {
        self.routes.get(&spec.name()).filter(|route| route.service.id == service_id)
    }

    /// Returns whether the table lists a task among those that take requests.
    pub(crate) fn has_task(&self, id: &str) -> bool {
        self.tasks.contains(id)
    }

    /// Returns whether a client is a trusted proxy, whose forwarding headers count.
    pub(crate) fn trusts(&self, client: IpAddr) -> bool {
        self.trusted.iter().any(|subnet| subnet.contains(&client))
    }

    /// Returns the keys of a host, or else the keys of its wildcard, such as `*.example.com`.
    pub(crate) fn keys(&self, host: &str) -> Option<&Arc<HostKeys>> {
        self.hosts.get(host).or_else(|| self.hosts.get(&wildcard(host)?))
    }

    /// Returns the status that the daemon reports, and adds a sample to `recent_loads`.
    pub(crate) fn status(&self, recent_loads: &mut RecentLoads) -> ProxyStatus {
        let mut status = ProxyStatus::default();
        self.report_loads(&mut status, recent_loads);
        self.report_routes(&mut status);
        self.report_hosts(&mut status);
        status
    }

    /// Reports what the leader needs to judge canaries, and to wake and scale services.
    fn report_loads(&self, status: &mut ProxyStatus, recent_loads: &mut RecentLoads) {
        for (id, service) in &self.measured {
            if let Some(canaries) = &service.canaries {
                status.loads.insert(id.clone(), canaries.read());
            }
            if service.needs_waking() {
                status.demanded.push(id.clone());
            }
        }

        let autoscaled =
            self.measured.iter().filter_map(|(id, service)| Some((id, service.busy.as_ref()?)));
        recent_loads.record(autoscaled, &mut status.loads);
    }

    /// Reports the traffic of each route, and the error of one of its failing tasks.
    fn report_routes(&self, status: &mut ProxyStatus) {
        for (name, route) in &self.routes {
            let traffic = HttpTraffic {
                service: route.service.name.clone(),
                service_id: route.service.id.clone(),
                ..route.counters.read()
            };
            status.routes.insert(name.clone(), traffic);

            if let Some(error) = route.backends.iter().find_map(|backend| backend.last_error()) {
                status.route_errors.insert(name.clone(), error);
            }
        }
    }

    /// Reports the expiry or the error of each certificate, and the ACME challenges that this proxy
    /// can answer. An authority may call any proxy, so the leader waits for these reports before it
    /// submits a challenge.
    fn report_hosts(&self, status: &mut ProxyStatus) {
        for (name, keys) in &self.hosts {
            if keys.for_challenge.is_some() {
                status.challenges.push(keys.source.challenge.clone());
            }
            if let Some(certificate) = &keys.certificate {
                status.expiries.insert(name.clone(), certificate.expires_at);
            }
            if let Some(error) = keys.error {
                status.host_errors.insert(name.clone(), error.to_owned());
            }
        }
    }
}
