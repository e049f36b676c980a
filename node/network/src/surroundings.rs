//! The routes and the firewall that a machine has without us.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{BufRead, BufReader},
    net::Ipv4Addr,
};

use ipnet::Ipv4Net;
use nix::ifaddrs::getifaddrs;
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

/// The routes of the main table, each with its link.
fn routes() -> impl Iterator<Item = (String, Ipv4Net)> {
    let file = File::open("/proc/thread-self/net/route").into_iter();
    file.flat_map(|file| BufReader::new(file).lines().map_while(Result::ok))
        .take(ROUTES_MAX)
        .filter_map(|line| {
            let words = Vec::from_iter(line.split_whitespace());
            let address = |column: usize| {
                Some(Ipv4Addr::from(
                    u32::from_str_radix(words.get(column)?, 16).ok()?.to_ne_bytes(),
                ))
            };
            Some((
                (*words.first()?).to_owned(),
                Ipv4Net::with_netmask(address(1)?, address(7)?).ok()?,
            ))
        })
}

/// The subnets that the machine has routes to, except ours. VPNs split the default route into halves.
fn foreign_routes() -> impl Iterator<Item = (String, Ipv4Net)> {
    // An address without neighbours has no route in that table.
    let alone = getifaddrs().into_iter().flatten().filter_map(|link| {
        let (address, mask) =
            (link.address?.as_sockaddr_in()?.ip(), link.netmask?.as_sockaddr_in()?.ip());
        mask.is_broadcast().then(|| (link.interface_name, address.into()))
    });
    routes()
        .chain(alone)
        .filter(|(link, subnet)| !link.starts_with("swarm") && subnet.prefix_len() >= 8)
}

/// Returns the subnets for the description of a node. Each change of that costs a session, so bridges in the default
/// ranges of engines, which come and go, count only as they were in the `first` result.
pub(crate) fn described_subnets(first: Option<&BTreeSet<Ipv4Net>>) -> BTreeSet<Ipv4Net> {
    let is_usual =
        |subnet: &Ipv4Net| matches!(subnet.addr().octets(), [172, 17..=31, ..] | [192, 168, ..]);
    let current = foreign_routes().filter(|(link, subnet)| {
        first.is_none()
            || !(is_usual(subnet) && (link.starts_with("br-") || link.starts_with("docker")))
    });
    let all = BTreeSet::from_iter(
        current.map(|route| route.1).chain(first.into_iter().flatten().copied().filter(is_usual)),
    );
    all.into_iter().take(SUBNETS_MAX).collect()
}

/// Returns the first candidate that overlaps neither one of `taken` nor a network that this machine has a route to.
pub fn free_subnet(
    candidates: impl IntoIterator<Item = Ipv4Net>,
    taken: &[Ipv4Net],
) -> Option<Ipv4Net> {
    let routed =
        foreign_routes().map(|route| route.1).filter(|subnet| subnet.prefix_len() >= NARROW_PREFIX);
    let taken = Vec::from_iter(routed.chain(taken.iter().copied()));
    candidates
        .into_iter()
        .find(|one| !taken.iter().any(|other| one.contains(other) || other.contains(one)))
}

/// Returns a subnet for the ingress network of a new cluster, if this machine uses the first one of the pools.
pub fn ingress_subnet(pools: &[String], prefix: u32) -> Option<String> {
    let prefix =
        u8::try_from(prefix).ok().filter(|prefix| *prefix > 0).unwrap_or(defaults::SUBNET_SIZE);
    let pools =
        pools.iter().map(String::as_str).chain(pools.is_empty().then_some(defaults::ADDRESS_POOL));
    let mut subnets =
        pools.filter_map(|pool| pool.parse::<Ipv4Net>().ok()?.subnets(prefix).ok()).flatten();
    free_subnet(subnets.clone(), &[])
        .filter(|free| Some(*free) != subnets.next())
        .map(|free| free.to_string())
}

/// Says which chain of the firewall drops the traffic of containers, and what to add to it.
pub fn firewall_obstacle() -> Option<String> {
    let uplink = routes().min_by_key(|(_, subnet)| subnet.prefix_len()).unwrap_or_default().0;
    let gateway =
        routes().find(|(link, _)| link == GATEWAY).map_or(GATEWAY_SUBNETS[0], |route| route.1);
    firewall::obstacle(&nft::ruleset()?, &uplink, gateway.hosts().nth(1)?)
}
