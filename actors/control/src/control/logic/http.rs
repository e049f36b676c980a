//! The checks that keep HTTP routes working. They refuse routes that conflict with others or are too many,
//! published ports that the HTTP proxy needs, invalid HTTP settings of the cluster, and the removal of a route's
//! secret.

use std::collections::BTreeMap;

use actors_sessions::ingress::logic::http::{settings, shared_name};
use actors_state::store::View;
use protocol::{
    http::ROUTES_MAX,
    objects::Secret,
    settings::CLUSTER,
    swarm::HttpRoute,
    wire::{ClusterSpec, NetworkSpec, ServiceSpec, port_config::Protocol},
};

use super::payload::fallback;
use crate::control::Error;

/// Checks that the routes and ports in the new spec of a service conflict with no other service.
/// A spec that changes neither is not compared with the others.
pub(super) fn check_service(
    view: &View,
    before: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Result<(), Error> {
    // A service that an earlier release has accepted like this can still be changed.
    if let Some(reason) = unreachable_network(view, spec)
        && before.is_none_or(|before| unreachable_network(view, before).is_none())
    {
        return Err(Error::invalid(format!("HTTP routes cannot reach a container {reason}")));
    }

    let is_unchanged = match before {
        Some(before) => before.http == spec.http && before.ports() == spec.ports(),
        None => spec.http.is_empty() && spec.ports().is_empty(),
    };
    if is_unchanged {
        return Ok(());
    }

    let others = || all_specs(view).filter(|other| other.name() != spec.name());
    let proxy_ports = settings(view).port_numbers();
    // The HTTP proxy needs its ports only while some service has a route. That service may be this one.
    if let Some(port) = published_proxy_port(spec, &proxy_ports)
        && let Some(routed) = others().chain([spec]).find(|candidate| !candidate.http.is_empty())
    {
        return Err(port_conflict(port, spec.name(), routed.name()));
    }

    if spec.http.is_empty() {
        return Ok(());
    }
    check_proxy_ports_free(others(), &proxy_ports, spec.name())?;
    check_routes_free(others(), spec)
}

/// Says why the containers of a service with routes cannot join the ingress network, through which proxies reach them.
fn unreachable_network(view: &View, spec: &ServiceSpec) -> Option<&'static str> {
    let task = spec.task.as_ref().filter(|task| task.is_proxied_container())?;

    let mut networks =
        task.networks.iter().filter_map(|wanted| view.network(&wanted.target.as_str().into()));
    let is_host = |spec: &NetworkSpec| {
        spec.driver_config.as_ref().is_some_and(|driver| driver.name == "host")
    };
    if networks.any(|network| network.body.spec.as_ref().is_some_and(is_host)) {
        Some("on the network of its host: remove that network, or publish a port instead")
    } else if task.engine_flags().is_network_disabled() {
        Some("without a network: give it one")
    } else {
        None
    }
}

/// Checks changed HTTP settings of the cluster: their values, and that their ports are free.
pub(super) fn check_cluster(view: &View, spec: &ClusterSpec) -> Result<(), Error> {
    let Some(http) = &spec.http else { return Ok(()) };
    if *http == settings(view) {
        return Ok(());
    }

    // A setting validates a value when it is set, so each value is set in a scratch spec.
    for setting in CLUSTER {
        if let Some(value) = setting.get(spec)
            && let Err(why) = setting.set(&mut ClusterSpec::default(), &value)
        {
            return Err(Error::invalid(format!("{} {why}", setting.name)));
        }
    }

    // Without any route, the HTTP proxy needs no ports, so there is no conflict.
    let Some(routed) = all_specs(view).find(|service| !service.http.is_empty()) else {
        return Ok(());
    };
    check_proxy_ports_free(all_specs(view), &http.port_numbers(), routed.name())
}

/// Refuses to remove the last version of a secret that a route uses, or would use after an automatic rollback.
/// Versions such as `cert.1` and `cert.2` share the name `cert`, and a route names only that, so any remaining version
/// is enough.
pub(super) fn check_secret_unused(view: &View, secret: &Secret) -> Result<(), Error> {
    let name = shared_name(secret);
    let uses_secret =
        |spec: &ServiceSpec| spec.http.iter().flat_map(HttpRoute::secrets).any(|used| used == name);
    let user = view.services().find(|service| {
        uses_secret(&service.spec) || fallback(service).as_ref().is_some_and(uses_secret)
    });
    let Some(user) = user else { return Ok(()) };

    let has_other_version =
        view.secrets().any(|other| other.id != secret.id && shared_name(other) == name);
    if has_other_version {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "secret '{name}' is in use by the following service: {}",
        user.name()
    )))
}

fn all_specs(view: &View) -> impl Iterator<Item = &ServiceSpec> {
    view.services().map(|service| &*service.spec)
}

/// Checks that no spec publishes a port that the proxy needs for the routes of the service
/// `routed`.
fn check_proxy_ports_free<'s>(
    specs: impl Iterator<Item = &'s ServiceSpec>,
    proxy_ports: &[u16],
    routed: &str,
) -> Result<(), Error> {
    for spec in specs {
        if let Some(port) = published_proxy_port(spec, proxy_ports) {
            return Err(port_conflict(port, spec.name(), routed));
        }
    }
    Ok(())
}

/// Returns the first port of the HTTP proxy that a spec publishes for TCP.
fn published_proxy_port(spec: &ServiceSpec, proxy_ports: &[u16]) -> Option<u16> {
    proxy_ports.iter().copied().find(|&proxy_port| {
        let mut tcp_ports = spec.ports().iter().filter(|port| port.protocol() == Protocol::Tcp);
        tcp_ports.any(|port| port.published_port == u32::from(proxy_port))
    })
}

fn port_conflict(port: u16, publisher: &str, routed: &str) -> Error {
    Error::invalid(format!(
        "service {publisher} publishes port {port}, which the HTTP routes of service {routed} \
         need: first remove service {publisher}, use a route in place of that port, or choose other ports with \
         `swarmctl cluster update default --http-ports`"
    ))
}

/// Checks that the routes of a spec fit beside those of the other services: each host and path has
/// one route, and all routes of a host agree on TLS.
fn check_routes_free<'s>(
    others: impl Iterator<Item = &'s ServiceSpec>,
    spec: &'s ServiceSpec,
) -> Result<(), Error> {
    let mut claims = RouteClaims::default();
    for other in others {
        for route in &other.http {
            claims.insert(other.name(), route);
        }
    }

    if claims.by_host_and_path.len() + spec.http.len() > ROUTES_MAX {
        return Err(Error::invalid(format!(
            "a cluster can have at most {ROUTES_MAX} HTTP routes: remove some, or use a wildcard"
        )));
    }

    for route in &spec.http {
        if let Some(other) = claims.first_of_host(&route.host)
            && other.route.tls != route.tls
        {
            return Err(Error::invalid(format!(
                "service {} has another value of tls for {}: use the same, or remove that route \
                 first",
                other.service, route.host
            )));
        }
        if let Some(other) = claims.insert(spec.name(), route) {
            return Err(Error::invalid(format!(
                "service {} already has the route {}: use another host or path",
                other.service,
                route.name()
            )));
        }
    }
    Ok(())
}

/// A route, with the name of the service that has it.
struct RouteClaim<'s> {
    service: &'s str,
    route: &'s HttpRoute,
}

/// The routes that are taken.
#[derive(Default)]
struct RouteClaims<'s> {
    by_host_and_path: BTreeMap<(&'s str, &'s str), RouteClaim<'s>>,
}

impl<'s> RouteClaims<'s> {
    /// Adds a route. Returns the earlier claim to the same host and path, if there is one.
    fn insert(&mut self, service: &'s str, route: &'s HttpRoute) -> Option<RouteClaim<'s>> {
        self.by_host_and_path.insert((&route.host, &route.path), RouteClaim { service, route })
    }

    /// Returns the first claim for a host. Any claim shows the TLS setting of the host, because all its routes agree.
    fn first_of_host(&self, host: &'s str) -> Option<&RouteClaim<'s>> {
        // The empty path sorts before all other paths of the host.
        let (_, claim) = self.by_host_and_path.range((host, "")..).next()?;
        (claim.route.host == host).then_some(claim)
    }
}
