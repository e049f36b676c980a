//! The gateway bridge, and the links of a router's passages (`logic/passages.rs`).

use std::{fs::File, io};

use ipnet::Ipv4Net;
use netlink_packet_route::link::{InfoKind, LinkAttribute};

use super::{ignore_absent, namespace::within, netlink::Netlink, sysctl};
use crate::logic::{
    host::GATEWAY,
    passages::{Entrance, GatewayBridge, WayOut},
    router::RouterSettings,
};

/// The links in a router: to the gateway bridge, and from the ingress router.
pub(super) const WAY_OUT: &str = "out";
pub(super) const ENTRANCE: &str = "in";

/// The MTU of a way out. A smaller one would lower that of the whole bridge.
const WAY_OUT_MTU: u32 = 1500;

/// Without an address of its own, a bridge takes that of a port, and changes it when the port goes.
const BRIDGE_MAC_ADDRESS: [u8; 6] = [0x02, 0x54, 0, 0, 0, 1];

/// Returns the gateway bridge, once the engine has given it an address.
pub(crate) fn read_bridge() -> io::Result<Option<GatewayBridge>> {
    let host = Netlink::route()?;
    let Some(bridge) = host.link(GATEWAY)? else { return Ok(None) };

    let index = bridge.index();
    let address = host.addresses()?.into_iter().find(|(link, _)| *link == index);
    Ok(address.map(|(_, address)| GatewayBridge {
        index,
        address: address.addr().into(),
        prefix_length: address.prefix_len().into(),
    }))
}

/// Creates the gateway bridge for the engine to configure, unless the bridge exists. The engine does not see the routers on
/// it. So `docker network prune` would delete a bridge that the engine had created itself.
pub(crate) fn provide_bridge() -> io::Result<()> {
    let address = LinkAttribute::Address(BRIDGE_MAC_ADDRESS.to_vec());
    match Netlink::route()?.create_link(GATEWAY, InfoKind::Bridge, None, vec![address]) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}

pub(crate) fn remove_bridge() -> io::Result<()> {
    Netlink::route()?.delete_link(GATEWAY)
}

/// Makes a router a port of the gateway bridge, or corrects that link. `router` is a socket in `namespace`.
pub(super) fn connect_way_out(
    host: &Netlink,
    router: &Netlink,
    namespace: &File,
    vxlan_id: u32,
    way_out: WayOut,
) -> io::Result<()> {
    let name = format!("sw{vxlan_id}o");
    if !host.has_veth(&name, router, WAY_OUT)? {
        host.replace_veth(&name, router, WAY_OUT, namespace)?;
        // An earlier router may have had the address.
        host.forget_neighbour(way_out.bridge_index, way_out.address.addr())?;
    }

    ignore_absent(sysctl(&format!("ipv6/conf/{name}/disable_ipv6"), "1"))?;
    // The other users of the bridge must not find the router by its addresses in the overlay network.
    within(namespace, || sysctl(&format!("ipv4/conf/{WAY_OUT}/arp_ignore"), "1"))?;

    host.add_to_bridge(&name, way_out.bridge_index)?;
    host.configure(&name, WAY_OUT_MTU, &[])?;
    router.configure(WAY_OUT, WAY_OUT_MTU, &[way_out.address]).map(drop)
}

/// Links the ingress router to another router, or corrects that link. Each router is given as a socket in its namespace.
pub(super) fn connect_entrance(
    ingress: &Netlink,
    router: &Netlink,
    namespace: &File,
    settings: &RouterSettings,
    entrance: Entrance,
) -> io::Result<()> {
    let name = format!("{ENTRANCE}{}", settings.vxlan_id);
    ingress.provide_veth(&name, router, ENTRANCE, namespace)?;

    let pair = |address| [Ipv4Net::new_assert(address, 31)];
    ingress.configure(&name, settings.mtu, &pair(entrance.ingress_side))?;
    router.configure(ENTRANCE, settings.mtu, &pair(entrance.router_side)).map(drop)
}
