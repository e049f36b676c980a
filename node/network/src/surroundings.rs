//! Reads the routes and the firewall that a machine has without us: to select subnets that are
//! still free, and to warn of a firewall that blocks containers.
//!
//! A route here is an entry of the kernel's routing table. The cluster avoids the subnets of these
//! routes, because containers could not reach an outside network that overlaps one of their own.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{BufRead, BufReader},
    net::Ipv4Addr,
};

use ipnet::Ipv4Net;
use nix::ifaddrs::getifaddrs;
use procfs::{FromBufRead, net::RouteEntries};
use protocol::{
    defaults,
    overlay::{NARROW_PREFIX, SUBNETS_MAX},
};

use crate::{
    kernel::nft,
    logic::{firewall, host::GATEWAY},
};

/// The defaults for the gateway bridge. Engines give these to their own bridges last, or never.
pub const GATEWAY_SUBNETS: [Ipv4Net; 2] = [
    Ipv4Net::new_assert(Ipv4Addr::new(172, 16, 240, 0), 20),
    Ipv4Net::new_assert(Ipv4Addr::new(192, 168, 240, 0), 20),
];

/// How many routes are read. A router of the internet has a million.
const ROUTES_MAX: usize = 10_000;

/// A shorter prefix is a part of the default route, which VPNs split into halves.
const NETWORK_PREFIX_MIN: u8 = 8;

/// A subnet that the machine reaches, and the link that leads to it.
struct HostRoute {
    link: String,
    subnet: Ipv4Net,
}

impl HostRoute {
    /// Parses a line of `/proc/net/route`. Returns `None` for its heading.
    fn parse(line: &str) -> Option<Self> {
        // `procfs` takes the first line for the heading, and refuses a whole table for one line that it cannot read.
        let table = format!("\n{line}");
        let entry = RouteEntries::from_buf_read(table.as_bytes()).ok()?.0.pop()?;

        let subnet = Ipv4Net::with_netmask(entry.destination, entry.mask).ok()?;
        Some(Self { link: entry.iface, subnet })
    }

    /// Whether the route leads to a bridge of Docker (`docker0`, `br-ID`) with a subnet from
    /// Docker's default ranges. Such routes come and go with Docker's networks.
    fn is_of_default_bridge(&self) -> bool {
        let is_of_engine = self.link.starts_with("br-") || self.link.starts_with("docker");
        is_of_engine && is_in_engine_range(&self.subnet)
    }
}

/// Whether a subnet is in the ranges from which engines give their bridges a subnet by default.
fn is_in_engine_range(subnet: &Ipv4Net) -> bool {
    matches!(subnet.addr().octets(), [172, 17..=31, ..] | [192, 168, ..])
}

/// Returns the routes of the main table, or none if it cannot be read.
fn routes() -> impl Iterator<Item = HostRoute> {
    let file = File::open("/proc/thread-self/net/route").into_iter();
    let lines = file.flat_map(|file| BufReader::new(file).lines().map_while(Result::ok));
    lines.take(ROUTES_MAX).filter_map(|line| HostRoute::parse(&line))
}

/// Returns the machine's addresses with the prefix /32, which have no route in the main table.
fn single_addresses() -> impl Iterator<Item = HostRoute> {
    getifaddrs().into_iter().flatten().filter_map(|link| {
        let address = link.address?.as_sockaddr_in()?.ip();
        let mask = link.netmask?.as_sockaddr_in()?.ip();
        let is_single = mask == Ipv4Addr::BROADCAST;
        is_single.then(|| HostRoute { link: link.interface_name, subnet: address.into() })
    })
}

/// Returns the networks that the machine reaches, except through our own links. Very short prefixes
/// name no network: they are the default route, or the halves into which a VPN splits it.
fn foreign_routes() -> impl Iterator<Item = HostRoute> {
    routes()
        .chain(single_addresses())
        .filter(|route| !route.link.starts_with("swarm"))
        .filter(|route| route.subnet.prefix_len() >= NETWORK_PREFIX_MIN)
}

/// Returns the subnets that the machine reaches, for the description of its node. `first` is the
/// result of the first call. Later calls take the engine's bridges from `first`, because bridges
/// come and go, and each change of the description makes the agent open a new session.
pub(crate) fn described_subnets(first: Option<&BTreeSet<Ipv4Net>>) -> BTreeSet<Ipv4Net> {
    let subnets: BTreeSet<_> = match first {
        None => foreign_routes().map(|route| route.subnet).collect(),
        Some(first) => {
            let lasting = foreign_routes().filter(|route| !route.is_of_default_bridge());
            let first_bridges = first.iter().copied().filter(is_in_engine_range);
            lasting.map(|route| route.subnet).chain(first_bridges).collect()
        }
    };

    subnets.into_iter().take(SUBNETS_MAX).collect()
}

/// Returns the first candidate that overlaps neither one of `taken` nor a network that this machine
/// has a route to. A route to a whole range of networks, such as `10.0.0.0/8`, does not count.
pub fn free_subnet(
    candidates: impl IntoIterator<Item = Ipv4Net>,
    taken: &[Ipv4Net],
) -> Option<Ipv4Net> {
    let routed = foreign_routes()
        .map(|route| route.subnet)
        .filter(|subnet| subnet.prefix_len() >= NARROW_PREFIX);
    let taken = Vec::from_iter(routed.chain(taken.iter().copied()));

    let overlaps = |one: &Ipv4Net, other: &Ipv4Net| one.contains(other) || other.contains(one);
    candidates.into_iter().find(|candidate| !taken.iter().any(|subnet| overlaps(candidate, subnet)))
}

/// Selects the subnet for the ingress network of a new cluster. That network normally gets the
/// first subnet of the pools. If this machine already uses the first subnet, the next free subnet
/// is returned, and otherwise `None`. Empty `pools` and the `prefix` 0 stand for the defaults.
pub fn ingress_subnet(pools: &[String], prefix: u32) -> Option<String> {
    let prefix = match u8::try_from(prefix) {
        Ok(0) | Err(_) => defaults::SUBNET_SIZE,
        Ok(prefix) => prefix,
    };
    let pools = if pools.is_empty() { &[defaults::ADDRESS_POOL.to_owned()] } else { pools };
    let subnets = pools
        .iter()
        .filter_map(|pool| pool.parse::<Ipv4Net>().ok()?.subnets(prefix).ok())
        .flatten();

    let first = subnets.clone().next()?;
    let free = free_subnet(subnets, &[])?;
    if free == first { None } else { Some(free.to_string()) }
}

/// Returns a message for the operator if a chain of the firewall drops the traffic of containers.
/// The rules are tested with imagined packets between the link of the default route and a container
/// on the gateway bridge. Before that bridge exists, its default subnet is assumed.
pub fn firewall_obstacle() -> Option<String> {
    let default_route = routes().min_by_key(|route| route.subnet.prefix_len());
    let uplink = default_route.map(|route| route.link).unwrap_or_default();

    let gateway_route = routes().find(|route| route.link == GATEWAY);
    let gateway_subnet = gateway_route.map_or(GATEWAY_SUBNETS[0], |route| route.subnet);
    // The second address stands for any container, because the bridge itself has the first.
    let container = gateway_subnet.hosts().nth(1)?;

    firewall::obstacle(&nft::ruleset()?, &uplink, container)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_of_the_routing_table_gives_its_link_and_subnet() {
        let destination = u32::from_ne_bytes([10, 1, 0, 0]);
        let mask = u32::from_ne_bytes([255, 255, 0, 0]);
        let line =
            format!("eth0\t{destination:08X}\t00000000\t0001\t0\t0\t100\t{mask:08X}\t0\t0\t0   ");

        let route = HostRoute::parse(&line).unwrap();

        assert_eq!(route.link, "eth0");
        assert_eq!(route.subnet.to_string(), "10.1.0.0/16");
        assert!(HostRoute::parse("Iface\tDestination\tGateway \tFlags").is_none());
    }
}
