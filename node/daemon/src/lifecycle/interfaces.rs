//! The network interfaces of this machine, and what becomes of an address that one of them has lost.

use std::net::{IpAddr, SocketAddr};

use nix::ifaddrs::{InterfaceAddress, getifaddrs};

/// The addresses of this machine, each with the name of its interface.
pub(super) struct Interfaces(Vec<(String, IpAddr)>);

impl Interfaces {
    pub(super) fn read() -> Self {
        let links = getifaddrs().into_iter().flatten();
        Self(links.filter_map(|link| Some((link.interface_name.clone(), ip_of(&link)?))).collect())
    }

    /// Returns the address of an interface, IPv4 first.
    pub(super) fn address(&self, interface: &str) -> Option<IpAddr> {
        self.addresses(interface).min_by_key(IpAddr::is_ipv6)
    }

    /// Returns the name of the interface that has an advertised address.
    pub(super) fn with_advertised(&self, advertised: &str) -> Option<String> {
        let (ip, _port) = split(advertised)?;
        self.with_ip(ip)
    }

    /// Returns the name of the interface that has an IP address.
    pub(super) fn with_ip(&self, ip: IpAddr) -> Option<String> {
        let (interface, _) = self.0.iter().find(|(_, own)| *own == ip)?;
        Some(interface.clone())
    }

    /// Returns a saved address if the machine still has it, or else the one of the same family that its interface has now.
    /// No other interface counts, because this one may only be late.
    pub(super) fn follow(&self, interface: Option<&str>, saved: IpAddr) -> Option<IpAddr> {
        if self.with_ip(saved).is_some() {
            return Some(saved);
        }
        self.addresses(interface?).find(|own| can_replace(*own, saved))
    }

    /// Returns the address to advertise in place of one that the machine has lost.
    pub(super) fn successor(&self, interface: &str, advertised: &str) -> Option<String> {
        let (saved, port) = split(advertised)?;
        let new = self.follow(Some(interface), saved).filter(|current| *current != saved)?;

        Some(match (new, port) {
            (ip, Some(port)) => SocketAddr::new(ip, port).to_string(),
            (IpAddr::V4(ip), None) => ip.to_string(),
            (IpAddr::V6(ip), None) => format!("[{ip}]"),
        })
    }

    fn addresses(&self, interface: &str) -> impl Iterator<Item = IpAddr> {
        self.0.iter().filter(move |(name, _)| name == interface).map(|(_, ip)| *ip)
    }
}

/// A public address never replaces a private one, which would open the ports of the node to the internet.
fn can_replace(new: IpAddr, lost: IpAddr) -> bool {
    match (new, lost) {
        (IpAddr::V4(new), IpAddr::V4(lost)) => new.is_private() || !lost.is_private(),
        (IpAddr::V6(new), IpAddr::V6(lost)) => new.is_unique_local() || !lost.is_unique_local(),
        _ => false,
    }
}

/// Returns the IP address of an entry, unless it is valid only on its link, as while DHCP does not answer.
fn ip_of(link: &InterfaceAddress) -> Option<IpAddr> {
    let address = link.address?;
    if let Some(ipv4) = address.as_sockaddr_in() {
        return (!ipv4.ip().is_link_local()).then_some(ipv4.ip().into());
    }

    let ipv6 = address.as_sockaddr_in6()?.ip();
    (!ipv6.is_unicast_link_local()).then_some(ipv6.into())
}

/// Returns the IP address and the port of an advertised address. `None` for a host name.
fn split(advertised: &str) -> Option<(IpAddr, Option<u16>)> {
    match advertised.parse::<SocketAddr>() {
        Ok(address) => Some((address.ip(), Some(address.port()))),
        Err(_) => Some((advertised.trim_matches(['[', ']']).parse().ok()?, None)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine() -> Interfaces {
        let addresses = [("eth0", "fd00::2"), ("eth0", "10.0.0.2"), ("eth1", "192.0.2.1")];
        Interfaces(addresses.map(|(name, ip)| (name.to_owned(), ip.parse().unwrap())).into())
    }

    #[test]
    fn new_address_keeps_the_family_and_the_port() {
        assert_eq!(machine().successor("eth0", "10.0.0.1:7").unwrap(), "10.0.0.2:7");
        assert_eq!(machine().successor("eth0", "[fd00::1]").unwrap(), "[fd00::2]");
    }

    #[test]
    fn address_that_the_machine_still_has_stays() {
        assert_eq!(machine().successor("eth0", "192.0.2.1"), None);
    }

    #[test]
    fn address_of_an_absent_interface_stays() {
        assert_eq!(machine().successor("wg0", "10.8.0.1"), None);
    }

    #[test]
    fn public_address_does_not_replace_a_private_one() {
        assert_eq!(machine().successor("eth1", "10.8.0.1"), None);
    }
}
