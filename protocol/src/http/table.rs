//! The table of a proxy, its changes, and where a route leads.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::Ipv4Net;

use crate::swarm::{HttpRoute, HttpTable, HttpTask, HttpUpdate};

/// The addresses under which a host reaches containers through its ingress router. No network uses
/// this range, whereas that of the ingress network may also be one of the host's.
pub const PROXY_SUBNET: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(253, 240, 0, 0), 12);

/// Returns the address in [`PROXY_SUBNET`] at which the proxy reaches the container with the IP
/// `ingress` in the ingress network. Both addresses have the same low bits, so nothing needs to be
/// allocated: `10.0.0.5` becomes `253.240.0.5`.
pub fn proxy_address(ingress: Ipv4Addr) -> Ipv4Addr {
    let low_bits = ingress & PROXY_SUBNET.hostmask();
    PROXY_SUBNET.network() | low_bits
}

impl HttpTask {
    /// Returns the port on which the task serves a route; `None` if the task was created without that port.
    /// A task from before a change of the route's target port keeps the old port, so that it serves until
    /// it is replaced.
    pub fn port(&self, route: &HttpRoute) -> Option<u16> {
        // Proxies call this for requests, so the usual case does not allocate the route's name.
        let target = if self.earlier_targets.is_empty() {
            route.target
        } else {
            self.earlier_targets.get(&route.name()).copied().unwrap_or(route.target)
        };

        if !self.targets.contains(&target) {
            return None;
        }
        u16::try_from(target).ok()
    }

    /// Whether the task speaks TLS on its port for a route. An earlier target keeps its protocol.
    pub fn speaks_tls(&self, route: &HttpRoute) -> bool {
        match self.port(route).map(u32::from) {
            Some(port) if port != route.target => self.earlier_tls_targets.contains(&port),
            Some(_) | None => route.task_tls,
        }
    }
}

impl HttpTable {
    /// Applies an update from the leader: either a complete table, or the changed and removed entries.
    /// `leader_ip` is where this node reaches the leader; loopback is used if that text is no IP
    /// address.
    pub fn apply(&mut self, update: HttpUpdate, leader_ip: &str) {
        let mut changed = update.changed.unwrap_or_default();
        changed.fill_in_leader_ip(leader_ip.parse().unwrap_or(Ipv4Addr::LOCALHOST.into()));
        if update.complete {
            *self = changed;
            return;
        }

        for id in &update.removed_services {
            self.services.remove(id);
        }
        self.services.extend(changed.services);

        for host in &update.removed_hosts {
            self.hosts.remove(host);
        }
        self.hosts.extend(changed.hosts);
    }

    /// Puts `leader_ip` into the task addresses that have no IP, such as `0.0.0.0:4000`. The leader
    /// sends such addresses for the relays on its own machine.
    fn fill_in_leader_ip(&mut self, leader_ip: IpAddr) {
        for task in self.services.values_mut().flat_map(|service| service.tasks.values_mut()) {
            if let Ok(relay) = task.address.parse::<SocketAddr>()
                && relay.ip().is_unspecified()
            {
                task.address = SocketAddr::new(leader_ip, relay.port()).to_string();
            }
        }
    }
}
