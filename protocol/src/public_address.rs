//! Tells whether the overlay traffic of a node crosses the internet, where it must not be plain text.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::{objects::Node, overlay::DataPath};

/// Whether the internet routes packets to an address.
pub fn is_public(address: impl Into<IpAddr>) -> bool {
    match address.into().to_canonical() {
        IpAddr::V4(address) => is_public_ipv4(address),
        IpAddr::V6(address) => is_public_ipv6(address),
    }
}

fn is_public_ipv4(address: Ipv4Addr) -> bool {
    let is_local = address.is_private() || address.is_loopback() || address.is_link_local();

    // Carrier-grade NAT and mesh VPNs use 100.64.0.0/10.
    let is_shared = matches!(address.octets(), [100, 64..=127, ..]);
    let is_for_benchmarks = matches!(address.octets(), [198, 18..=19, ..]);
    let is_reserved = matches!(address.octets(), [0 | 224.., ..] | [192, 0, 0, _]);

    !(is_local || is_shared || is_for_benchmarks || is_reserved || address.is_documentation())
}

fn is_public_ipv6(address: Ipv6Addr) -> bool {
    let is_global_unicast = matches!(address.segments(), [0x2000..=0x3fff, ..]);
    let is_documentation = matches!(address.segments(), [0x2001, 0xdb8, ..]);

    is_global_unicast && !is_documentation
}

impl Node {
    /// Returns the data path address of the node, if that is public. A Docker engine reports no such address, so the
    /// address from which it calls its manager stands in.
    pub fn public_data_path(&self) -> Option<IpAddr> {
        let address = match DataPath::of(self.description.as_ref()?) {
            Some(path) => path.address.into(),
            None => self.status.addr.parse().ok()?,
        };

        is_public(address).then_some(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;

    #[test]
    fn only_addresses_that_the_internet_routes_are_public() {
        let is_public = |text: &str| is_public(text.parse::<IpAddr>().unwrap());

        for public in "11.0.0.1 100.128.0.1 172.32.0.1 223.0.0.1 2a00::1 ::ffff:11.0.0.1".split(' ')
        {
            assert!(is_public(public), "{public}");
        }

        let others = "10.0.0.1 172.31.0.1 192.168.0.1 100.64.0.1 127.0.0.1 169.254.0.1 0.0.0.0 \
            192.0.0.2 192.0.2.1 203.0.113.1 198.19.0.1 240.0.0.1 ::1 fd00::1 fe80::1 2001:db8::1";
        for other in others.split(' ') {
            assert!(!is_public(other), "{other}");
        }
    }

    #[test]
    fn reported_data_path_counts_before_the_address_of_the_calls() {
        let calling_from_public = |labels| {
            let engine = Some(wire::EngineDescription { labels, ..Default::default() });
            let description = Some(wire::NodeDescription { engine, ..Default::default() });
            let status = Some(wire::NodeStatus { addr: "11.0.0.1".into(), ..Default::default() });
            Node::from(wire::Node { description, status, ..Default::default() })
        };
        let private = DataPath { address: [10, 0, 0, 1].into(), mtu: 1500, obstacle: None };

        assert_eq!(calling_from_public(private.labels()).public_data_path(), None);
        assert_eq!(calling_from_public([].into()).public_data_path(), Some([11, 0, 0, 1].into()));
    }
}
