//! Completes the network namespace of a container that has started, with routes and the redirection
//! of its DNS queries. The redirection is removed if the container leaves its networks.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    net::{Ipv4Addr, SocketAddr},
    os::unix::fs::MetadataExt,
    path::Path,
};

use ipnet::Ipv4Net;
use netlink_packet_route::{
    IpProtocol,
    RouteNetlinkMessage::{DelRoute, NewRoute, NewRule},
    rule::{RuleAttribute, RulePortRange},
};

use super::{
    Describe, ignore_absent,
    namespace::{self, within},
    netlink::{Netlink, PLAIN},
    nft,
    routes::{link_route, route, rule},
    sysctl,
};
use crate::logic::{
    container::{
        BridgeAddress, ContainerSetup, OUTGOING_MARK, TRANSLATED_MARK, TaskAddress, port_ranges,
    },
    router::MAIN_TABLE,
};

/// The routing tables for replies: to the clients of ports in ingress mode, and to those of ports in host mode.
const ENTRY_TABLE: u32 = 100;
const BRIDGE_TABLE: u32 = 101;

/// The priorities of the rules, which apply in this order.
const MARKS_PRIORITY: u32 = 99;
const SOURCES_PRIORITY: u32 = 100;
const NEIGHBOURS_PRIORITY: u32 = 101;
const UDP_PORTS_PRIORITY: u32 = 102;

/// The value of `rp_filter` that accepts a packet on any link.
const LOOSE_FILTER: &str = "2";

/// Opens the namespace of a process, unless that has ended, and a process of the host has its ID.
pub(crate) fn open(pid: i32) -> Option<File> {
    let namespace = namespace::open(Path::new(&format!("/proc/{pid}/ns/net")))?;
    let is_own = namespace.metadata().ok()?.ino() == fs::metadata(namespace::OWN).ok()?.ino();
    (!is_own).then_some(namespace)
}

/// Whether an address with its prefix is that of an interface, and not the copy from [`list_overlay_first`].
fn is_interface_of(task: &TaskAddress, address: &Ipv4Net) -> bool {
    address.addr() == task.address && address.prefix_len() < address.max_prefix_len()
}

fn has_addresses(netlink: &Netlink, setup: &ContainerSetup) -> io::Result<bool> {
    let present = netlink.addresses()?;
    let is_present = |task| present.iter().any(|(_, address)| is_interface_of(task, address));
    Ok(setup.interfaces().all(is_present))
}

/// Whether a container that runs lacks one of its interfaces.
pub(crate) fn is_disconnected(pid: i32, setup: &ContainerSetup) -> io::Result<bool> {
    let Some(namespace) = open(pid) else { return Ok(false) };
    within(&namespace, || Ok(!has_addresses(&Netlink::route()?, setup)?))
}

/// Adds the routes and rules of a container. A repetition changes nothing, and so does a call for one that
/// has ended.
pub(crate) fn complete(pid: i32, setup: &ContainerSetup) -> io::Result<()> {
    let Some(namespace) = open(pid) else { return Ok(()) };
    within(&namespace, || {
        let netlink = Netlink::route()?;
        if !has_addresses(&netlink, setup)? {
            return Ok(());
        }

        add_routes(&netlink, setup).describe("cannot change the routes of the container")?;
        if let Some(rules) = setup.udp_rules() {
            let is_outgoing = vec![RuleAttribute::FwMark(OUTGOING_MARK)];
            netlink.add(NewRule(rule(MARKS_PRIORITY, MAIN_TABLE, is_outgoing)))?;
            // These flows leave by the main table, so their answers do not arrive on the entry
            // link. A strict filter of reverse paths would drop those answers.
            sysctl("ipv4/conf/all/rp_filter", LOOSE_FILTER)?;
            nft::run(&rules)?;
        }
        redirect_queries(&netlink, setup)
    })
}

fn add_routes(netlink: &Netlink, setup: &ContainerSetup) -> io::Result<()> {
    if let Some(main) = setup.main_overlay().filter(|_| setup.links.is_main_way_out) {
        list_overlay_first(netlink, setup, main)?;
        if let Some(bridge) = setup.links.bridge {
            move_default_route(netlink, setup, main, bridge)?;
        }
    }

    for TaskAddress { gateway, gateways, .. } in &setup.overlays {
        for subnet in gateways.iter().filter(|subnet| !subnet.contains(gateway)) {
            netlink.add(NewRoute(route(MAIN_TABLE, *subnet, *gateway)))?;
        }
    }

    let Some(entry) = setup.entry() else { return Ok(()) };
    let mut addresses = netlink.addresses()?.into_iter();
    let Some((link, address)) = addresses.find(|(_, address)| is_interface_of(entry, address))
    else {
        return Ok(());
    };
    let to_subnet = |table| link_route(table, address.trunc(), link);

    netlink.add(NewRoute(to_subnet(ENTRY_TABLE)))?;
    netlink.add(NewRoute(route(ENTRY_TABLE, Ipv4Net::default(), entry.gateway)))?;
    route_replies(netlink, entry.address, &setup.udp_ports, ENTRY_TABLE)?;

    // In the main table, the ingress subnet would hide a network outside with its addresses.
    if setup.ingress_interface().is_some() {
        ignore_absent(netlink.execute(DelRoute(to_subnet(MAIN_TABLE)), PLAIN))?;
    }
    Ok(())
}

/// Makes an address in an overlay network the first one that a program finds, if the engine lists a bridge before. Other
/// machines cannot reach the address on a bridge.
fn list_overlay_first(
    netlink: &Netlink,
    setup: &ContainerSetup,
    main: &TaskAddress,
) -> io::Result<()> {
    let mut addresses = netlink.addresses()?.into_iter();
    let Some((link, first)) = addresses.find(|(_, address)| !address.addr().is_loopback()) else {
        return Ok(());
    };

    let is_reachable = setup.overlays.iter().any(|overlay| overlay.address == first.addr());
    if !is_reachable && netlink.link_at(link)?.is_some_and(|link| link.is_veth()) {
        netlink.prepend_address(link, main.address)?;
    }
    Ok(())
}

/// Moves the default route from the gateway bridge to a router, because programs also find their address by that route.
/// Replies to the clients of the bridge stay there. The engine forwards ports in host mode only to the network to which it has given the default route.
fn move_default_route(
    netlink: &Netlink,
    setup: &ContainerSetup,
    main: &TaskAddress,
    bridge: BridgeAddress,
) -> io::Result<()> {
    netlink.add(NewRoute(route(BRIDGE_TABLE, Ipv4Net::default(), bridge.host)))?;
    route_replies(netlink, bridge.address, &setup.links.udp_ports, BRIDGE_TABLE)?;

    // A container may have set a default route of its own since an earlier call, as for a VPN.
    if netlink.default_gateway(MAIN_TABLE)? == Some(bridge.host) {
        netlink.add(NewRoute(route(MAIN_TABLE, Ipv4Net::default(), main.gateway)))?;
    }
    Ok(())
}

/// Sends the packets from an address by a routing table. A UDP server selects its source address by the route, so it is
/// known by its port. Its neighbours still get their replies by the main table.
fn route_replies(
    netlink: &Netlink,
    source: Ipv4Addr,
    udp_ports: &BTreeSet<u16>,
    table: u32,
) -> io::Result<()> {
    let mut from_source = rule(SOURCES_PRIORITY, table, vec![RuleAttribute::Source(source.into())]);
    from_source.header.src_len = 32;
    netlink.add(NewRule(from_source))?;

    let without_default = vec![RuleAttribute::SuppressPrefixLen(0)];
    netlink.add(NewRule(rule(NEIGHBOURS_PRIORITY, MAIN_TABLE, without_default)))?;

    for (start, end) in port_ranges(udp_ports) {
        let ports = RuleAttribute::SourcePortRange(RulePortRange { start, end });
        let from_ports = vec![RuleAttribute::IpProtocol(IpProtocol::Udp), ports];
        netlink.add(NewRule(rule(UDP_PORTS_PRIORITY, table, from_ports)))?;
    }
    Ok(())
}

/// Passes the connections for a port of the entry address to a listener. Clients keep their addresses.
pub(crate) fn translate_port(
    pid: i32,
    setup: &ContainerSetup,
    listener: SocketAddr,
) -> io::Result<()> {
    let Some((namespace, rules)) = open(pid).zip(setup.translation_rules(listener)) else {
        return Ok(());
    };

    within(&namespace, || {
        let netlink = Netlink::route()?;
        if !has_addresses(&netlink, setup)? {
            return Ok(());
        }

        // Accepted sockets, resets and the filter of reverse paths then use the mark of the request.
        for name in
            ["ipv4/tcp_fwmark_accept", "ipv4/fwmark_reflect", "ipv4/conf/all/src_valid_mark"]
        {
            sysctl(name, "1")?;
        }
        netlink.add(NewRule(rule(
            MARKS_PRIORITY,
            ENTRY_TABLE,
            vec![RuleAttribute::FwMark(TRANSLATED_MARK)],
        )))?;
        nft::run(&rules)
    })
}

/// Sends the DNS queries of the container in the current namespace to our resolver, which listens
/// in the router of its first overlay network. Docker's own resolver at 127.0.0.11 does not know
/// the names of the cluster.
fn redirect_queries(netlink: &Netlink, setup: &ContainerSetup) -> io::Result<()> {
    let Some(rules) = setup.name_rules() else { return Ok(()) };

    // Redirected queries come from 127.0.0.1, and leave only on a link with `route_localnet`. Only
    // the link to our resolver gets that setting, which opens the container's loopback to its neighbours. It is
    // found by its address, because engines name links differently.
    for (index, address) in netlink.addresses()? {
        if is_interface_of(&setup.overlays[0], &address)
            && let Some(link) = netlink.link_at(index)?
        {
            sysctl(&format!("ipv4/conf/{}/route_localnet", link.name()), "1")?;
        }
    }
    nft::run(&rules)
}

/// Reverts [`complete`] for a container that has left the networks in `setup`. A container that has ended needs nothing.
pub(crate) fn detach(pid: i32, setup: &ContainerSetup) -> io::Result<()> {
    let Some(namespace) = open(pid) else { return Ok(()) };
    let Some(rules) = setup.name_rules_deletion() else { return Ok(()) };

    within(&namespace, || {
        let netlink = Netlink::route()?;
        for (link, address) in netlink.addresses()? {
            if setup.overlays.iter().any(|overlay| overlay.address == address.addr()) {
                netlink.delete_address(link, address)?;
            }
        }

        // The default route has ended with the interface, and the engine believes that the bridge still has it.
        if netlink.default_gateway(MAIN_TABLE)?.is_none()
            && let Some(host) = netlink.default_gateway(BRIDGE_TABLE)?
        {
            netlink.add(NewRoute(route(MAIN_TABLE, Ipv4Net::default(), host)))?;
        }
        nft::run(&rules)
    })
}
