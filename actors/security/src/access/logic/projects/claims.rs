//! Checks what the spec of a limited operator claims in the networks of the cluster: hosts, ports and DNS names.

use actors_state::api::Error;
use protocol::{
    objects::Service,
    swarm::{HttpRoute, SharedKind},
    wire::{PortConfig, ServiceSpec, port_config::Protocol},
};

use super::{
    ownership::OwnedObject,
    service::{SpecCheck, container_name},
};

impl SpecCheck<'_> {
    fn stored_routes(&self) -> impl Iterator<Item = &HttpRoute> {
        self.stored.into_iter().flat_map(|stored| &stored.spec.http)
    }

    fn foreign_routes(&self) -> impl Iterator<Item = &HttpRoute> {
        self.reach.foreign_services().flat_map(|other| &other.spec.http)
    }

    fn is_port_of_proxy(&self, port: &PortConfig) -> bool {
        let settings =
            self.reach.view.default_cluster().and_then(|cluster| cluster.spec.http.clone());

        port.protocol() == Protocol::Tcp
            && settings
                .unwrap_or_default()
                .port_numbers()
                .map(u32::from)
                .contains(&port.published_port)
    }

    pub(super) fn check_route(&self, route: &HttpRoute) -> Result<(), Error> {
        let reach = self.reach;
        let is_stored_secret = |name: &&str| {
            self.stored_routes().flat_map(HttpRoute::secrets).any(|stored| stored == *name)
        };
        route
            .secrets()
            .filter(|name| !is_stored_secret(name))
            .try_for_each(|name| reach.check_secret_name(self.project, name))?;
        if self.stored_routes().any(|stored| stored.has_same_claim(route)) {
            return Ok(());
        }

        let host = &route.host;
        let has_host = reach.uses().routes.iter().any(|(used, _)| used == host);
        if !has_host && !reach.grants.has_host(host) {
            return Err(
                reach.denial(format!("add a route for {host}: ask an admin to give it that host"))
            );
        }
        if self.foreign_routes().any(|foreign| self.interferes(route, foreign)) {
            return Err(reach.taken("host", host));
        }

        if reach
            .foreign_services()
            .flat_map(|other| other.spec.ports())
            .any(|port| self.is_port_of_proxy(port))
        {
            return Err(reach.denial(
                "add a route while another project publishes a port of the proxy: ask an admin",
            ));
        }
        Ok(())
    }

    /// Whether a new route could get requests that are meant for a route of another project, without an admin's consent.
    fn interferes(&self, route: &HttpRoute, foreign: &HttpRoute) -> bool {
        let reach = self.reach;
        let is_named_in_grant = |host: &String| reach.grants.hosts.contains(host);
        let is_permitted = || {
            is_named_in_grant(&route.host)
                || reach.uses().routes.contains(&(route.host.clone(), route.path.clone()))
        };

        if !route.shares_host(foreign) {
            false
        } else if route.host == foreign.host {
            route.path == foreign.path || route.tls != foreign.tls || !is_permitted()
        } else if foreign.host.starts_with('*') {
            !is_named_in_grant(&foreign.host) && !is_permitted()
        } else {
            // A wildcard gets the paths for which a host has no route of its own.
            !self.foreign_routes().any(|other| other.host == foreign.host && other.path.is_empty())
        }
    }

    /// A port that the cluster or the engine chooses needs no grant.
    pub(super) fn check_ports(&self, spec: &ServiceSpec) -> Result<(), Error> {
        let reach = self.reach;
        let is_stored =
            |port: &PortConfig| self.stored.is_some_and(|stored| publishes(stored, port));

        for port in spec.ports().iter().filter(|port| port.published_port != 0 && !is_stored(port))
        {
            let number = port.published_port;
            if !reach.uses().ports.contains(&number) && !reach.grants.has_port(number) {
                return Err(reach.denial(format!(
                    "publish port {number}: ask an admin to give it that port, or use an HTTP route"
                )));
            }

            let is_needed_by_routes =
                self.is_port_of_proxy(port) && self.foreign_routes().next().is_some();
            if is_needed_by_routes || reach.foreign_services().any(|other| publishes(other, port)) {
                return Err(reach.taken("port", &number.to_string()));
            }
        }
        Ok(())
    }

    pub(super) fn check_networks(&self, spec: &ServiceSpec) -> Result<(), Error> {
        let reach = self.reach;
        if is_on_default_bridge(spec)
            && !self.stored.is_some_and(|stored| is_on_default_bridge(&stored.spec))
        {
            let refused = "use the default bridge of the engine, which all projects would share: \
                           give the service a network of its project";
            return Err(reach.denial(refused));
        }

        let stored_names = self
            .stored
            .map(|stored| self.names_in_shared_networks(&stored.spec))
            .unwrap_or_default();
        for name in self
            .names_in_shared_networks(spec)
            .into_iter()
            .filter(|name| !stored_names.contains(name))
        {
            let is_foreign_service = reach
                .view
                .service_named(name)
                .is_some_and(|other| !reach.owns_service(&other.spec));
            if name.contains('.') || is_foreign_service {
                return Err(reach.denial(format!(
                    "have the name {name:.253} in a shared network, where it would get the connections of others: choose another alias or host name, without dots"
                )));
            }
        }
        Ok(())
    }

    /// Returns the names that a spec has chosen for itself in networks of other owners.
    fn names_in_shared_networks<'s>(&self, spec: &'s ServiceSpec) -> Vec<&'s str> {
        let reach = self.reach;
        let is_shared = |id: &str| {
            OwnedObject::with_id(&reach.view, SharedKind::SharedNetwork, id)
                .is_some_and(|network| !reach.has_project(&network.owner))
        };
        let mut names = Vec::new();

        for attachment in spec
            .task
            .iter()
            .flat_map(|task| &task.networks)
            .filter(|attachment| is_shared(&attachment.target))
        {
            names.extend(attachment.aliases.iter().map(String::as_str));
            names.extend(spec.container().map(|container| container.hostname.as_str()));
            names.extend(container_name(spec));
        }
        names
    }
}

fn publishes(service: &Service, wanted: &PortConfig) -> bool {
    let allocated = service.endpoint.iter().flat_map(|endpoint| &endpoint.ports);

    service.spec.ports().iter().chain(allocated).any(|port| {
        port.published_port == wanted.published_port && port.protocol == wanted.protocol
    })
}

fn is_on_default_bridge(spec: &ServiceSpec) -> bool {
    spec.task
        .as_ref()
        .is_some_and(|task| task.networks.is_empty() && !task.engine_flags().is_network_disabled())
}
