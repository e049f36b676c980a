//! The IP addresses from which this machine may connect to others.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
};

use nix::ifaddrs::getifaddrs;

/// The most addresses that a machine reports.
const ADDRESSES_MAX: usize = 64;

/// Returns them, IPv4 first. The list is never empty.
pub fn source_addresses() -> Vec<IpAddr> {
    let found = getifaddrs().into_iter().flatten().filter_map(|link| {
        let address = link.address?;
        let ipv4 = address.as_sockaddr_in().map(|it| IpAddr::from(it.ip()));
        let ip = ipv4.or_else(|| address.as_sockaddr_in6().map(|it| it.ip().into()))?;
        is_source(&link.interface_name, ip).then_some(ip)
    });
    let all = BTreeSet::from_iter(found.chain([Ipv4Addr::LOCALHOST.into()]));
    all.into_iter().take(ADDRESSES_MAX).collect()
}

/// The bridges of containers come and go, and lead to no other machine.
fn is_source(link: &str, ip: IpAddr) -> bool {
    let is_id = |id: &str| id.len() == 12 && id.bytes().all(|it| it.is_ascii_hexdigit());
    let is_bridge = link.starts_with("docker")
        || link == "swarm_gateway"
        || link.strip_prefix("br-").is_some_and(is_id);
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !is_bridge && !is_link_local
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bridges_of_containers_and_link_local_addresses_are_left_out() {
        for (link, ip, expected) in [
            ("eth0", "10.0.0.1", true),
            ("br-lan", "fd00::1", true),
            ("br-0123456789ab", "172.18.0.1", false),
            ("swarm_gateway", "172.19.0.1", false),
            ("docker0", "172.17.0.1", false),
            ("eth0", "fe80::1", false),
        ] {
            assert_eq!(is_source(link, ip.parse().unwrap()), expected, "{link} {ip}");
        }
    }
}
