//! Ports and routes that move between the services of a stack. A manager refuses the new owner
//! until the old one has given them up.
//!
//! The old owner is called the *holder*.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    swarm::HttpRoute,
    wire::{PortConfig, Service, ServiceSpec, port_config::PublishMode},
};

use super::{Planner, Running};

/// The usual ports of HTTP routes. Routes often replace a proxy service that publishes these ports,
/// and a rollback brings that service back.
const HTTP_PORTS: [u32; 2] = [80, 443];

impl Planner {
    /// Returns the running spec without the ports and routes that the planned spec lacks. Writing
    /// it frees them for another service before the holder itself can be updated, as when two
    /// services swap ports. Returns `None` if there is nothing to give up.
    pub fn without_moved_ports(&self, running: &ServiceSpec) -> Option<ServiceSpec> {
        let wanted = self.spec(running.name())?;
        let mut spec = running.clone();

        if let Some(endpoint) = &mut spec.endpoint {
            endpoint.ports.retain(|port| !gives_up_port(wanted, port));
        }

        let kept = running.http.iter().filter(|route| !gives_up_route(wanted, route));
        spec.set_routes_only(kept.cloned().collect());

        (spec != *running).then_some(spec)
    }

    /// Whether the service `name` must wait, because a port that it needs is still allocated to `holder`, and the
    /// allocator has yet to process the holder's update.
    pub fn lacks_port(&self, name: &str, holder: &Service) -> bool {
        let Some(wanted) = self.spec(name) else { return false };
        let Some(allocated) = &holder.endpoint else { return false };

        let is_needed = |held| wanted.ports().iter().any(|port| ports_conflict(port, held));
        let holds_needed_port = allocated.ports.iter().any(is_needed);

        // Waiting helps only if the allocator has neither applied nor refused the holder's spec.
        let is_applied = holder.spec.as_ref().is_some_and(|spec| spec.endpoint == allocated.spec);
        let is_refused = !holder.allocation_error.is_empty();
        holds_needed_port && !is_applied && !is_refused
    }
}

struct FreedPort<'r> {
    holder: &'r str,
    port: &'r PortConfig,
}

struct FreedRoute<'r> {
    holder: &'r str,
    route: &'r HttpRoute,
}

/// The ports and routes that running services give up with their update.
#[derive(Default)]
pub(super) struct FreedClaims<'r> {
    ports_by_number: BTreeMap<u32, Vec<FreedPort<'r>>>,
    routes: Vec<FreedRoute<'r>>,
}

impl<'r> FreedClaims<'r> {
    /// Collects what each running service has, and its planned spec lacks.
    pub(super) fn new(planner: &Planner, running: &'r Running) -> Self {
        let mut freed = Self::default();
        for (holder, service) in running {
            let Some(wanted) = planner.spec(holder) else { continue };

            for port in held_ports(service).filter(|port| gives_up_port(wanted, port)) {
                let with_number = freed.ports_by_number.entry(port.published_port).or_default();
                with_number.push(FreedPort { holder, port });
            }

            let held_routes = service.spec.iter().flat_map(|spec| &spec.http);
            for route in held_routes.filter(|route| gives_up_route(wanted, route)) {
                freed.routes.push(FreedRoute { holder, route });
            }
        }
        freed
    }

    /// Returns the names of the other services that must give up a port or a route before a manager
    /// accepts `spec`.
    pub(super) fn holders_in_the_way_of(&self, spec: &ServiceSpec) -> Vec<String> {
        let mut holders = BTreeSet::new();
        for port in spec.ports() {
            let same_number = self.ports_numbered(port.published_port).iter();
            let conflicting = same_number.filter(|freed| ports_conflict(port, freed.port));
            holders.extend(conflicting.map(|freed| freed.holder));
        }

        // Routes need the ports of the HTTP proxy.
        if !spec.http.is_empty() {
            for number in HTTP_PORTS {
                holders.extend(self.ports_numbered(number).iter().map(|freed| freed.holder));
            }
        }

        let conflicting =
            self.routes.iter().filter(|freed| conflicts_with_route(spec, freed.route));
        holders.extend(conflicting.map(|freed| freed.holder));

        holders.remove(spec.name());
        holders.into_iter().map(str::to_owned).collect()
    }

    fn ports_numbered(&self, number: u32) -> &[FreedPort<'r>] {
        self.ports_by_number.get(&number).map(Vec::as_slice).unwrap_or_default()
    }
}

/// Returns the ports in the spec of a service, followed by the ports that were last allocated for the service. The two
/// lists differ until the allocator has seen the last update.
fn held_ports(service: &Service) -> impl Iterator<Item = &PortConfig> {
    let specified = service.spec.iter().flat_map(ServiceSpec::ports);
    let allocated_spec = service.endpoint.as_ref().and_then(|endpoint| endpoint.spec.as_ref());
    specified.chain(allocated_spec.into_iter().flat_map(|spec| &spec.ports))
}

/// Whether a service frees a port with a fixed number when it gets the spec `wanted`.
fn gives_up_port(wanted: &ServiceSpec, held: &PortConfig) -> bool {
    let has_fixed_number = held.published_port != 0;
    let is_same = |port: &PortConfig| {
        port.published_port == held.published_port
            && port.protocol == held.protocol
            && port.publish_mode == held.publish_mode
    };
    has_fixed_number && !wanted.ports().iter().any(is_same)
}

/// Whether a service frees a route when it gets the spec `wanted`.
fn gives_up_route(wanted: &ServiceSpec, held: &HttpRoute) -> bool {
    !wanted.http.iter().any(|route| route.has_same_claim(held))
}

/// Whether a manager refuses a spec while another service has the route `held`. Any route needs the
/// HTTP ports, a path of a host has one owner, and all routes of a host must agree on TLS.
pub fn conflicts_with_route(spec: &ServiceSpec, held: &HttpRoute) -> bool {
    if spec.ports().iter().any(|port| HTTP_PORTS.contains(&port.published_port)) {
        return true;
    }

    let mut same_host = spec.http.iter().filter(|route| route.host == held.host);
    same_host.any(|route| route.path == held.path || route.tls != held.tls)
}

/// Whether two services cannot have these ports at once. Only ports in host mode can be shared.
pub fn ports_conflict(one: &PortConfig, other: &PortConfig) -> bool {
    let is_same_port = one.published_port == other.published_port && one.protocol == other.protocol;
    let either_is_ingress =
        [one.publish_mode(), other.publish_mode()].contains(&PublishMode::Ingress);
    is_same_port && either_is_ingress
}
