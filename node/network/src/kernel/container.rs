//! Completes the network namespace of a container that has started, with routes and the redirection
//! of its DNS queries. The redirection is removed if the container leaves its networks.

use std::{
    fs::{self, File},
    io,
    net::SocketAddr,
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
    container::{ContainerSetup, OUTGOING_MARK, TRANSLATED_MARK, TaskAddress},
    router::MAIN_TABLE,
};

/// The routing table that leads to the ingress router.
const INGRESS_TABLE: u32 = 100;

/// The priority of the rules for marked packets. They precede the rules for replies.
const MARKS_PRIORITY: u32 = 99;

/// The value of `rp_filter` that accepts a packet on any link.
const LOOSE_FILTER: &str = "2";

/// Opens the namespace of a process, unless that has ended, and a process of the host has its ID.
pub(crate) fn open(pid: i32) -> Option<File> {
    let namespace = namespace::open(Path::new(&format!("/proc/{pid}/ns/net")))?;
    let is_own = namespace.metadata().ok()?.ino() == fs::metadata(namespace::OWN).ok()?.ino();
    (!is_own).then_some(namespace)
}

fn has_addresses(netlink: &Netlink, setup: &ContainerSetup) -> io::Result<bool> {
    let present = netlink.addresses()?;
    Ok(setup.addresses().all(|task| present.iter().any(|(_, it)| it.addr() == task.address)))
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

        let (mut requests, mut hidden) = (Vec::new(), None);
        for TaskAddress { gateway, gateways, .. } in &setup.overlays {
            let others = gateways.iter().filter(|subnet| !subnet.contains(gateway));
            requests.extend(others.map(|subnet| NewRoute(route(MAIN_TABLE, *subnet, *gateway))));
        }

        // Replies to clients of published ports leave through the ingress router. A UDP server selects its
        // source address by the route, so it is known by its port.
        if let Some(TaskAddress { address, gateway, gateways, .. }) = &setup.ingress {
            let mut replies =
                rule(100, INGRESS_TABLE, vec![RuleAttribute::Source((*address).into())]);
            replies.header.src_len = 32;
            let neighbours = rule(101, MAIN_TABLE, vec![RuleAttribute::SuppressPrefixLen(0)]);
            // The subnet leaves the main table, where it would hide a network outside with its addresses.
            let subnet =
                gateways.iter().find(|subnet| subnet.addr() == *gateway).map(Ipv4Net::trunc);
            let link = netlink.addresses()?.into_iter().find(|(_, it)| it.addr() == *address);
            let Some((subnet, (link, _))) = subnet.zip(link) else { return Ok(()) };
            requests.push(NewRoute(link_route(INGRESS_TABLE, subnet, link)));
            requests.push(NewRoute(route(INGRESS_TABLE, Ipv4Net::default(), *gateway)));
            hidden = Some(DelRoute(link_route(MAIN_TABLE, subnet, link)));
            requests.extend([NewRule(replies), NewRule(neighbours)]);
            requests.extend(setup.udp_ranges().into_iter().map(|(start, end)| {
                let port = RuleAttribute::SourcePortRange(RulePortRange { start, end });
                NewRule(rule(
                    102,
                    INGRESS_TABLE,
                    vec![RuleAttribute::IpProtocol(IpProtocol::Udp), port],
                ))
            }));
        }

        if let Some(rules) = setup.udp_rules() {
            let is_outgoing = vec![RuleAttribute::FwMark(OUTGOING_MARK)];
            requests.push(NewRule(rule(MARKS_PRIORITY, MAIN_TABLE, is_outgoing)));
            // These flows leave by the main table, so their answers do not arrive on the ingress
            // link. A strict filter of reverse paths would drop those answers.
            sysctl("ipv4/conf/all/rp_filter", LOOSE_FILTER)?;
            nft::run(&rules)?;
        }

        for request in requests {
            netlink.add(request).describe("cannot add a route to the container")?;
        }
        if let Some(request) = hidden {
            ignore_absent(netlink.execute(request, PLAIN))
                .describe("cannot delete a route of the container")?;
        }

        redirect_queries(setup)
    })
}

/// Passes the connections for a port of the ingress address to a listener. Clients keep their addresses.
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
            INGRESS_TABLE,
            vec![RuleAttribute::FwMark(TRANSLATED_MARK)],
        )))?;
        nft::run(&rules)
    })
}

/// Sends the DNS queries of the container in the current namespace to our resolver, which listens
/// in the router of its first overlay network. Docker's own resolver at 127.0.0.11 does not know
/// the names of the cluster.
fn redirect_queries(setup: &ContainerSetup) -> io::Result<()> {
    let Some(rules) = setup.name_rules() else { return Ok(()) };

    // Redirected queries come from 127.0.0.1, and leave only on a link with `route_localnet`. Only
    // the link to our resolver gets that setting. It is found by its address, because engines name
    // links differently.
    for link in nix::ifaddrs::getifaddrs()? {
        let address = link.address.and_then(|address| Some(address.as_sockaddr_in()?.ip()));
        if address == Some(setup.overlays[0].address) {
            sysctl(&format!("ipv4/conf/{}/route_localnet", link.interface_name), "1")?;
        }
    }
    nft::run(&rules)
}

/// Removes the rules that redirect DNS queries from a container that has left the networks in
/// `setup`. A container that has ended needs nothing.
pub(crate) fn detach(pid: i32, setup: &ContainerSetup) -> io::Result<()> {
    let Some(namespace) = open(pid) else { return Ok(()) };
    let Some(rules) = setup.name_rules_deletion() else { return Ok(()) };

    within(&namespace, || nft::run(&rules))
}
