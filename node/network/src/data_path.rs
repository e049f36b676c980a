//! Selects the address at which other machines reach the tunnels of this one.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use nix::{ifaddrs::getifaddrs, net::if_::InterfaceFlags};
use protocol::overlay::is_data_path_address;

use crate::kernel::links::mtu;

/// An address that only the default route leads to. No packet is sent to it.
pub(crate) const ELSEWHERE: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);

/// The beginnings of the names of links that lead only to containers.
const CONTAINER_LINKS: [&str; 3] = ["docker", "br-", "swarm"];

const USUAL_MTU: u32 = 1500;

/// What the data path address depends on, in this order.
#[derive(Clone, Debug, Default)]
pub struct AddressSources {
    /// The address that the operator has set.
    pub fixed: Option<Ipv4Addr>,
    /// The advertised address. Behind NAT, the machine does not have it.
    pub advertised: Option<Ipv4Addr>,
    /// The advertised and the listen address of the node. They count if the machine has them.
    pub own: Vec<IpAddr>,
    /// The addresses of managers. The source address of the route to one of them counts.
    pub managers: Vec<IpAddr>,
}

impl AddressSources {
    /// Returns the address that follows from them now.
    pub fn address(&self) -> Ipv4Addr {
        select(self).0
    }
}

/// Returns the data path address and the MTU of its link. Loopback addresses come last, so that the nodes of
/// one machine agree.
pub(crate) fn select(sources: &AddressSources) -> (Ipv4Addr, u32) {
    let links = getifaddrs().into_iter().flatten();
    let links = links.filter(|link| link.flags.contains(InterfaceFlags::IFF_UP));
    let links =
        links.filter_map(|it| Some((it.address?.as_sockaddr_in()?.ip(), it.interface_name)));
    let links = Vec::from_iter(links.filter(|(address, _)| !address.is_loopback()));
    let link = |address: Ipv4Addr| links.iter().find(|(own, _)| *own == address);

    let routed = sources.managers.iter().copied().chain([ELSEWHERE.into()]).filter_map(source_for);
    let mut candidates =
        sources.own.iter().copied().chain(routed).filter_map(|address| match address {
            IpAddr::V4(address) => link(address),
            IpAddr::V6(_) => None,
        });
    let leads_out =
        |(_, name): &&(_, String)| !CONTAINER_LINKS.iter().any(|it| name.starts_with(it));
    let uplink = candidates.next().or_else(|| links.iter().find(leads_out));

    let advertised = sources.advertised.filter(|ip| is_data_path_address(*ip) && !ip.is_loopback());
    let of_uplink = uplink.map(|(address, _)| *address);
    let address = sources.fixed.or(advertised).or(of_uplink).unwrap_or(Ipv4Addr::LOCALHOST);
    if let Some(own_mtu) = link(address).and_then(|(_, name)| mtu(name)) {
        return (address, own_mtu);
    }

    // Behind NAT, no link has the address, so the MTU is that of the uplink. It is capped, because
    // the tunnels may cross the internet, which has no jumbo frames.
    let uplink_mtu = uplink.and_then(|(_, name)| mtu(name)).unwrap_or(USUAL_MTU);
    (address, uplink_mtu.min(USUAL_MTU))
}

/// Returns the source address of the default route, if the machine has one.
pub fn default_source() -> Option<IpAddr> {
    source_for(ELSEWHERE.into())
}

/// Returns the source address that the kernel selects for a destination. No packet is sent.
pub(crate) fn source_for(destination: IpAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    // Connecting a UDP socket only selects the route, so any port will do.
    socket.connect((destination, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
