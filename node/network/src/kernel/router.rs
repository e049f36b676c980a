//! Builds, changes and removes one router. A change also ends the tracked flows to tasks that no
//! longer serve.

use std::{collections::BTreeSet, fs::File, io, net::Ipv4Addr, os::fd::AsRawFd, path::Path};

use ipnet::Ipv4Net;
use netlink_packet_route::{
    RouteNetlinkMessage::NewRoute,
    link::{InfoData, InfoKind, InfoVxlan, LinkAttribute},
};
use protocol::{http::PROXY_SUBNET, overlay::TUNNEL_BYTES};

use super::{
    conntrack, ignore_absent,
    namespace::{self, within},
    netlink::Netlink,
    nft, passages,
    reset::reset,
    routes::route,
    sysctl, wireguard,
};
use crate::logic::{
    UDP,
    passages::Entrance,
    router::{
        HOST_SIDE, MAIN_TABLE, ROUTER_SIDE, RouterPlan, RouterSettings, mac_address, tunnel_address,
    },
    rules::router_rules,
};

/// The links in a router: to its containers, to other machines, and from the ingress router to the host.
const LAN: &str = "lan";
const TUNNEL: &str = "vx";
const TO_HOST: &str = "host";

/// The link of the host to its ingress router.
const TO_INGRESS: &str = "swarm0";

/// A new namespace inherits these from the machine, so each is set.
const PARAMETERS: [(&str, &str); 8] = [
    ("ipv4/ip_forward", "1"),
    ("ipv4/conf/all/rp_filter", "0"),
    ("ipv4/conf/default/rp_filter", "0"),
    ("ipv4/conf/all/send_redirects", "0"),
    ("ipv4/conf/default/send_redirects", "0"),
    ("ipv4/conf/all/arp_ignore", "0"),
    ("ipv4/conf/default/arp_ignore", "0"),
    ("netfilter/nf_conntrack_tcp_be_liberal", "1"),
];

/// With these, the router answers for all addresses of its network, at once.
const PROXY_PARAMETERS: [(&str, &str); 3] = [
    ("ipv4/conf/lan/proxy_arp", "1"),
    ("ipv4/conf/lan/proxy_arp_pvlan", "1"),
    ("ipv4/neigh/lan/proxy_delay", "0"),
];

/// A router as it was last programmed.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct RouterRecord {
    /// The index of the link through which containers join.
    #[prost(uint32, tag = "1")]
    pub(crate) link: u32,
    /// The generation of its nftables.
    #[prost(uint32, tag = "2")]
    pub(crate) generation: u32,
    /// Whether that link has its [`link_alias`]. Kernels before 5.5 have no second names.
    #[prost(bool, tag = "3")]
    pub(crate) has_alias: bool,
}

/// The name of the host's link through which containers join a router.
pub(crate) fn link_name(vxlan_id: u32) -> String {
    format!("sw{vxlan_id}")
}

/// Returns the random ID of this boot. It tells links apart whose indexes repeat after a reboot.
pub(crate) fn boot_id() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

/// Returns a second name for a link that no earlier link has had, within the kernel's 15 bytes:
/// `sw-3fa85f1c` for the boot ID `3fa85f…` and the index `0x1c`. Names must not repeat because of
/// the Docker engine. If it starts while a network's link is missing, it keeps a record of that
/// network for good, and after its next restart refuses any other network on a link of that name.
pub(crate) fn link_alias(index: u32) -> String {
    format!("sw-{:.6}{:x}", boot_id(), index & 0xff_ffff)
}

pub(crate) fn add_link_name(link: &str, name: &str) -> io::Result<()> {
    Netlink::route()?.add_alias(link, name)
}

/// Gives the router in a namespace a plan. Only the difference to `before` is applied, unless `is_repair`
/// asks for a comparison with the kernel. `wireguard` is the namespace for an encrypted tunnel.
pub(crate) fn apply(
    namespace: &File,
    wireguard: Option<&File>,
    before: Option<(&RouterPlan, RouterRecord)>,
    plan: &RouterPlan,
    is_repair: bool,
) -> io::Result<RouterRecord> {
    let host = Netlink::route()?;
    let trusted = before.filter(|(before, _)| !is_repair && before.settings == plan.settings);
    let (link, has_alias) = match trusted {
        Some((_, record)) => (record.link, record.has_alias),
        None => {
            let link = connect(&host, namespace, wireguard, &plan.settings)?;
            let aliased = host.add_alias(&link_name(plan.settings.vxlan_id), &link_alias(link));
            (link, aliased.is_ok())
        }
    };

    within(namespace, || {
        let router = Netlink::route()?;
        let (tunnel, lan) =
            (router.existing_link(TUNNEL)?.index(), router.existing_link(LAN)?.index());
        let has_same_routes = trusted.is_some_and(|(before, _)| plan.has_routes_of(before));
        if !has_same_routes {
            let present = match trusted {
                Some((before, _)) => before.routing_entries(),
                None => router.routing_entries(tunnel)?,
            };
            router.change_entries(tunnel, &present, &plan.routing_entries())?;
        }

        // An earlier container may have had the address.
        let is_new =
            |address: &&_| before.is_none_or(|(before, _)| !before.local.contains(address));
        for address in plan.local.iter().filter(is_new) {
            router.forget_neighbour(lan, *address)?;
        }

        let mut generation = nft::generation()?;
        let intact = before.filter(|(_, record)| record.generation == generation);
        let rules = router_rules(intact.map(|(before, _)| before), plan);
        if !rules.is_empty() {
            nft::run(&rules)?;
            generation = generation.wrapping_add(1);
        }

        if let Some((before, _)) = before {
            end_flows(before, plan)?;
        }
        Ok(RouterRecord { link, generation, has_alias })
    })
}

/// Links the ingress router to the router in `namespace`. The routes of both need that link.
pub(crate) fn connect_entrance(
    ingress: &File,
    namespace: &File,
    settings: &RouterSettings,
    entrance: Entrance,
) -> io::Result<()> {
    passages::connect_entrance(&enter(ingress)?, &enter(namespace)?, namespace, settings, entrance)
}

/// Sets the parameters of a router's namespace, which its later links inherit, and opens a socket in it.
fn enter(namespace: &File) -> io::Result<Netlink> {
    within(namespace, || {
        PARAMETERS.iter().try_for_each(|(name, value)| sysctl(name, value))?;
        ignore_absent(sysctl("ipv6/conf/default/disable_ipv6", "1"))?;
        Netlink::route()
    })
}

/// Makes a router ask again for the MAC address of a container.
pub(crate) fn forget_container(namespace: &File, address: Ipv4Addr) -> io::Result<()> {
    within(namespace, || {
        let router = Netlink::route()?;
        router.forget_neighbour(router.existing_link(LAN)?.index(), address)
    })
}

/// Makes the kernel forget the flows to tasks that have stopped serving, because it would keep
/// sending their packets to the same task. Open connections of local clients are also reset, or a
/// client that only reads would hang.
fn end_flows(before: &RouterPlan, plan: &RouterPlan) -> io::Result<()> {
    // A departed task gets no new flows, but may still answer. A dead task no longer runs.
    let departed = plan.departed_since(before);
    let dead = BTreeSet::from_iter(before.running.difference(&plan.running));
    if departed.is_empty() && dead.is_empty() {
        return Ok(());
    }

    let has_local_client = |flow: &conntrack::Flow| plan.local.contains(flow.client.ip());
    let ended = conntrack::delete(|flow| {
        // A translated flow was balanced by this router. A local client may also have called the
        // task's own address.
        if flow.is_open && dead.contains(&flow.server) {
            return flow.is_translated || has_local_client(flow);
        }

        let Some(&still_answers) = departed.get(&flow.server) else { return false };
        flow.is_translated && must_leave_departed_task(flow, still_answers)
    })?;

    reset(ended.iter().filter(|flow| flow.is_open && has_local_client(flow)))
}

/// Whether a load-balanced flow must move to another task, now that its task gets no new flows. UDP
/// flows and unanswered attempts to connect can move. An established TCP connection stays, because
/// no other task could continue it.
fn must_leave_departed_task(flow: &conntrack::Flow, task_still_answers: bool) -> bool {
    if task_still_answers {
        // An unanswered flow stays, so that the task can send the reply that the client waits for.
        flow.protocol == UDP && flow.is_answered
    } else {
        flow.protocol == UDP || !flow.is_answered
    }
}

/// Creates the links that a router lacks, and corrects the others. Returns the index of the one for
/// containers. Their interfaces end with that link, so it is never replaced while it works.
fn connect(
    host: &Netlink,
    namespace: &File,
    wireguard: Option<&File>,
    settings: &RouterSettings,
) -> io::Result<u32> {
    let RouterSettings { vxlan_id, mtu, gateways, is_ingress, .. } = settings;
    let router = enter(namespace)?;

    let name = link_name(*vxlan_id);
    host.provide_veth(&name, &router, LAN, namespace)?;
    sysctl(&format!("ipv4/conf/{name}/arp_ignore"), "8")?;
    ignore_absent(sysctl(&format!("ipv6/conf/{name}/disable_ipv6"), "1"))?;
    let link = host.configure(&name, *mtu, &[])?;
    router.configure(LAN, *mtu, gateways)?;
    router.configure("lo", 65_536, &[Ipv4Net::new_assert([127, 0, 0, 1].into(), 8)])?;
    provide_tunnel(&router, namespace, wireguard, settings)?;

    if *is_ingress {
        host.provide_veth(TO_INGRESS, &router, TO_HOST, namespace)?;
        ignore_absent(sysctl(&format!("ipv6/conf/{TO_INGRESS}/disable_ipv6"), "1"))?;
        sysctl(&format!("ipv4/conf/{TO_INGRESS}/route_localnet"), "1")?;
        host.configure(TO_INGRESS, mtu + TUNNEL_BYTES, &[Ipv4Net::new_assert(HOST_SIDE, 30)])?;
        router.configure(TO_HOST, mtu + TUNNEL_BYTES, &[Ipv4Net::new_assert(ROUTER_SIDE, 30)])?;
        host.add(NewRoute(route(MAIN_TABLE, PROXY_SUBNET, ROUTER_SIDE)))?;
    } else {
        within(namespace, || PROXY_PARAMETERS.iter().try_for_each(|(name, to)| sysctl(name, to)))?;
    }

    if let Some(way_out) = settings.way_out {
        passages::connect_way_out(host, &router, namespace, *vxlan_id, way_out)?;
    }
    Ok(link)
}

/// Creates or corrects the VXLAN device of a router. The device keeps its UDP socket in the
/// namespace from which it is created: the host's, or WireGuard's for an encrypted network. A
/// device in the wrong namespace is recognized by its port, which differs with encryption, and is
/// replaced.
fn provide_tunnel(
    router: &Netlink,
    namespace: &File,
    wireguard: Option<&File>,
    settings: &RouterSettings,
) -> io::Result<()> {
    let outside = match (settings.is_encrypted, wireguard) {
        (false, _) => Netlink::route()?,
        (true, Some(wireguard)) => within(wireguard, Netlink::route)?,
        (true, None) => {
            // An earlier tunnel may send plain text.
            router.delete_link(TUNNEL)?;
            return Err(io::Error::other("WireGuard is not ready"));
        }
    };

    let mut data = vec![
        InfoVxlan::Id(settings.vxlan_id),
        InfoVxlan::Port(settings.port),
        InfoVxlan::Learning(false),
    ];
    // The tunnel gets a fixed source address only if the machine has that address. Behind NAT,
    // `settings.host` belongs to the NAT, so the kernel selects the source.
    let is_own = outside.addresses()?.iter().any(|(_, address)| address.addr() == settings.host);
    if is_own {
        data.push(InfoVxlan::Local(settings.host));
    }

    let mac = LinkAttribute::Address(mac_address(settings.host).to_vec());
    if !router.link(TUNNEL)?.is_some_and(|link| link.is_vxlan(&data) && link.has(&mac)) {
        router.delete_link(TUNNEL)?;
        let attributes = vec![mac, LinkAttribute::NetNsFd(namespace.as_raw_fd())];
        let created =
            outside.create_link(TUNNEL, InfoKind::Vxlan, Some(InfoData::Vxlan(data)), attributes);
        created.map_err(|error| explain_tunnel(error, settings))?;
    }

    let address = Ipv4Net::new_assert(tunnel_address(settings.host), 4);
    let configured = router.configure(TUNNEL, settings.mtu, &[address]);
    configured.map(drop).map_err(|error| explain_tunnel(error, settings))
}

#[expect(clippy::wildcard_enum_match_arm, reason = "other errors need no explanation")]
fn explain_tunnel(error: io::Error, settings: &RouterSettings) -> io::Error {
    let taken = match error.kind() {
        io::ErrorKind::AlreadyExists => format!("VXLAN ID {}", settings.vxlan_id),
        io::ErrorKind::AddrInUse => format!("UDP port {}", settings.port),
        _ => return error,
    };
    io::Error::other(format!("another program on this machine uses {taken}"))
}

/// Removes a router or the namespace of WireGuard. Its links go first, because an open socket keeps
/// a namespace and its VXLAN ID.
pub(crate) fn remove(namespace: Option<&File>, path: &Path, vxlan_id: u32) -> io::Result<()> {
    if let Some(namespace) = namespace {
        let router = within(namespace, Netlink::route)?;
        for link in [TUNNEL, TO_HOST, passages::WAY_OUT, passages::ENTRANCE, wireguard::LINK] {
            router.delete_link(link)?;
        }
    }
    Netlink::route()?.delete_link(&link_name(vxlan_id))?;
    namespace::release(path)
}
