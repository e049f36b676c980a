//! The table of the daemon in the form that requests use. Counters and keys pass from each version
//! to the next. The module also collects the status that the proxy reports to the daemon.
//!
//! The table lists the routes, tasks and TLS keys, and `before` is always its previous version. A
//! backend is a port of a task.

mod backend;
pub(crate) mod guard;
mod route;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use ipnet::IpNet;
use protocol::swarm::{HttpRoute, HttpService, HttpTable, HttpTask, HttpTraffic, ProxyStatus};

use self::{
    backend::TaskProtocol,
    guard::RouteGuard,
    route::{MeasuredService, RoutedService},
};
pub(crate) use self::{
    backend::{BackendKey, TaskBackend},
    route::ServedRoute,
};
use crate::{
    load::RecentLoads,
    logic::{
        matching::{RouteIndex, wildcard},
        restrictions::RestrictedRoute,
        visitors::cookie_name,
    },
    passwords::PasswordFile,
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
    lost_tasks: BTreeSet<String>,
    /// The htpasswd files by the name of their secret.
    password_files: BTreeMap<String, Arc<PasswordFile>>,
    measured: BTreeMap<String, Arc<MeasuredService>>,
    hosts: BTreeMap<String, Arc<HostKeys>>,
    trusted: Vec<IpNet>,
    has_proxy_protocol: bool,
    pub(crate) requires_proxy_header: bool,
}

/// The routes of a service that have the same key share one list of backends.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct BackendListKey {
    target: u32,
    protocol: TaskProtocol,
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
            has_proxy_protocol: !settings.proxy_protocol.is_empty(),
            requires_proxy_header: settings.requires_proxy_header(),
            ..Self::default()
        };

        for (name, host) in table.hosts {
            let keys = HostKeys::new(&name, host, before.hosts.get(&name));
            routing.hosts.insert(name, keys);
        }
        for (id, service) in table.services {
            routing.add_service(&id, &service, before);
            routing.add_routes(&id, &service, before);
            routing.tasks.extend(service.tasks.into_keys());
            routing.lost_tasks.extend(service.lost_tasks);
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
                cookie_name: cookie_name(id),
                ..Default::default()
            }),
        };
        self.services.insert(id.to_owned(), routed);
    }

    /// Adds the routes of a service, after `add_service` has added the service itself. A known
    /// route keeps its counters.
    fn add_routes(&mut self, service_id: &str, service: &HttpService, before: &Self) {
        let guards = self.add_guards(service, before);
        let own_node_specs = service.routes.iter().filter(|spec| spec.admits_only_own_node());
        let own_node_routes: Arc<[_]> = own_node_specs.map(RestrictedRoute::new).collect();
        let versions = BTreeSet::from_iter(service.tasks.values().map(|task| task.version));

        // Routes with the same target port and protocol share one list of backends. While targets
        // change, the port of an old task depends on the route, so each route gets its own list.
        let are_targets_changing =
            service.tasks.values().any(|task| !task.earlier_targets.is_empty());
        let mut backend_lists = BTreeMap::new();
        let mut backends_of = |routing: &mut Self, spec: &HttpRoute| {
            let list_key = BackendListKey {
                target: spec.target,
                protocol: TaskProtocol::of(spec),
                route_name: are_targets_changing.then(|| spec.name()),
            };
            let list = backend_lists.entry(list_key);
            list.or_insert_with(|| routing.add_backends(spec, &service.tasks, before)).clone()
        };

        for spec in &service.routes {
            let counters = before.route(spec, service_id).map(|known| known.counters.clone());
            let mut route = ServedRoute {
                measured: self.measured.get(service_id).cloned(),
                spec: spec.clone(),
                service: self.services[service_id].clone(),
                backends: backends_of(self, spec),
                counters: counters.unwrap_or_default(),
                guards: guards.clone(),
                own_node_routes: own_node_routes.clone(),
                arriving_version: (versions.len() > 1).then_some(service.version),
                for_websockets: None,
            };
            if spec.h2c {
                let spec = HttpRoute { h2c: false, ..spec.clone() };
                let backends = backends_of(self, &spec);
                route.for_websockets =
                    Some(Arc::new(ServedRoute { spec, backends, ..route.clone() }));
            }

            let route = Arc::new(route);
            self.index.insert(&spec.host, &spec.path, route.clone());
            self.routes.insert(spec.name(), route);
        }
    }

    /// Adds the htpasswd files of a service, and returns the guards of its restricted routes.
    fn add_guards(&mut self, service: &HttpService, before: &Self) -> Arc<[RouteGuard]> {
        let mut add_file = |name: &str| {
            let text = service.password_files.get(name).map_or("", String::as_str);
            let known = self.password_files.get(name).or(before.password_files.get(name));
            let file = PasswordFile::new(text, known);
            self.password_files.insert(name.to_owned(), file.clone());
            file
        };

        let restricted = service.routes.iter().filter(|spec| spec.is_restricted());
        restricted
            .map(|spec| RouteGuard::new(spec, spec.password_secret().map(&mut add_file)))
            .collect()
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

    /// Returns this version of a route, if the route still belongs to the service, or has passed unchanged to another
    /// one. A request that has passed the checks of the old route may use it.
    pub(crate) fn route(&self, spec: &HttpRoute, service_id: &str) -> Option<&Arc<ServedRoute>> {
        let route = self.routes.get(&spec.name())?;
        let is_unchanged = || route.spec == HttpRoute { target: route.spec.target, ..spec.clone() };

        (route.service.id == service_id || is_unchanged()).then_some(route)
    }

    /// Returns whether the table lists a task among those that take requests.
    pub(crate) fn has_task(&self, id: &str) -> bool {
        self.tasks.contains(id)
    }

    /// Returns whether the node of a task is marked as down.
    pub(crate) fn is_lost(&self, task_id: &str) -> bool {
        self.lost_tasks.contains(task_id)
    }

    /// Returns whether a peer may name the client of its connection with the PROXY protocol.
    pub(crate) fn takes_proxy_protocol_from(&self, peer: IpAddr) -> bool {
        self.has_proxy_protocol && self.trusts(peer)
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
            self.measured.iter().filter_map(|(id, service)| Some((id, service.activity.as_ref()?)));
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
