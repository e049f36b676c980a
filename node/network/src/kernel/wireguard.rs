//! The namespace in which the tunnels of encrypted networks have their socket. Its only link is WireGuard, so
//! no rule is needed to keep plain text out.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    net::{IpAddr, Ipv4Addr},
    os::fd::AsRawFd,
};

use ipnet::Ipv4Net;
use netlink_packet_generic::{
    GenlFamily, GenlMessage,
    ctrl::{GenlCtrl, GenlCtrlCmd, nlas::GenlCtrlAttrs},
};
use netlink_packet_route::{
    RouteNetlinkMessage::NewRoute,
    link::{InfoKind, LinkAttribute},
};
use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr as Allowed,
    WireguardAttribute as Device, WireguardCmd, WireguardMessage, WireguardPeer,
    WireguardPeerAttribute as Peer, WireguardPeerFlags,
};
use protocol::overlay::TunnelKey;

use super::{
    Describe,
    namespace::{self, within},
    netlink::{DUMP, Netlink, PLAIN},
    routes::link_route,
};
use crate::logic::{encryption::WireguardPlan, router::MAIN_TABLE};

pub(super) const LINK: &str = "wg";

/// It also begins the handshake with a new peer before the first packet.
const KEEPALIVE_SECONDS: u16 = 25;

/// An attribute of netlink has at most 64 KiB.
const PEERS_PER_REQUEST: usize = 200;

/// Fails if this machine has no WireGuard.
pub fn probe_encryption() -> io::Result<()> {
    let created = within(&namespace::create()?, || {
        Netlink::route()?.create_link(LINK, InfoKind::Wireguard, None, Vec::new())
    });
    created.map_err(|error| match error.kind() == io::ErrorKind::Unsupported {
        true => io::Error::other("the kernel has no WireGuard"),
        false => error,
    })
}

/// Gives the namespace a plan. Peers that stay keep their sessions.
pub(crate) fn apply(
    namespace: &File,
    plan: &WireguardPlan,
    private_key: TunnelKey,
) -> io::Result<()> {
    let (inner, generic) = within(namespace, || Ok((Netlink::route()?, Netlink::generic()?)))?;
    if inner.link(LINK)?.is_none() {
        // Its UDP socket stays in the namespace of the host.
        let attributes = vec![LinkAttribute::NetNsFd(namespace.as_raw_fd())];
        Netlink::route()?.create_link(LINK, InfoKind::Wireguard, None, attributes)?;
    }
    let what = format!("cannot run WireGuard on UDP port {}", plan.port);
    configure(&generic, plan, private_key).describe(&what)?;
    let addresses = Vec::from_iter((!plan.host.is_loopback()).then(|| Ipv4Net::from(plan.host)));
    let link = inner.configure(LINK, plan.mtu, &addresses).describe(&what)?;
    inner.add(NewRoute(link_route(MAIN_TABLE, Ipv4Net::default(), link))).describe(&what)
}

fn configure(netlink: &Netlink, plan: &WireguardPlan, private_key: TunnelKey) -> io::Result<()> {
    let family = family(netlink)?;
    let request = |cmd, mut attributes: Vec<Device>| {
        attributes.push(Device::IfName(LINK.to_owned()));
        let mut message = GenlMessage::from_payload(WireguardMessage { cmd, attributes });
        message.set_resolved_family_id(family);
        message
    };
    let set = |attributes| netlink.execute(request(WireguardCmd::SetDevice, attributes), PLAIN);
    set(vec![Device::PrivateKey(private_key), Device::ListenPort(plan.port)])?;
    let mut present = BTreeMap::new();
    netlink.request(request(WireguardCmd::GetDevice, Vec::new()), DUMP, |answer| {
        for attribute in answer.payload.attributes {
            if let Device::Peers(peers) = attribute {
                present.extend(peers.iter().map(read_peer));
            }
        }
    })?;
    let removed = present.keys().filter(|key| !plan.peers.contains_key(*key));
    let removed =
        removed.map(|key| vec![Peer::PublicKey(*key), Peer::Flags(WireguardPeerFlags::RemoveMe)]);
    let changed =
        plan.peers.iter().filter(|(key, host)| present.get(*key).is_none_or(|it| *it != [**host]));
    let changed = changed.map(|(key, host)| {
        let allowed = vec![
            Allowed::Family(WireguardAddressFamily::Ipv4),
            Allowed::IpAddr((*host).into()),
            Allowed::Cidr(32),
        ];
        vec![
            Peer::PublicKey(*key),
            Peer::Flags(WireguardPeerFlags::ReplaceAllowedIps),
            Peer::Endpoint((*host, plan.port).into()),
            Peer::PersistentKeepalive(KEEPALIVE_SECONDS),
            Peer::AllowedIps(vec![WireguardAllowedIp(allowed)]),
        ]
    });
    let peers = Vec::from_iter(removed.chain(changed).map(WireguardPeer));
    peers.chunks(PEERS_PER_REQUEST).try_for_each(|peers| set(vec![Device::Peers(peers.to_vec())]))
}

/// Returns the key of a peer, and the addresses that it may send from.
fn read_peer(peer: &WireguardPeer) -> (TunnelKey, Vec<Ipv4Addr>) {
    let (mut key, mut hosts) = (TunnelKey::default(), Vec::new());
    for attribute in &peer.0 {
        if let Peer::PublicKey(found) = attribute {
            key = *found;
        } else if let Peer::AllowedIps(allowed) = attribute {
            let parts = allowed.iter().flat_map(|it| &it.0);
            hosts.extend(parts.filter_map(|it| {
                if let Allowed::IpAddr(IpAddr::V4(host)) = it { Some(*host) } else { None }
            }));
        }
    }
    (key, hosts)
}

/// Returns the number of WireGuard's messages in this kernel.
fn family(netlink: &Netlink) -> io::Result<u16> {
    let nlas = vec![GenlCtrlAttrs::FamilyName(WireguardMessage::family_name().to_owned())];
    let mut family = None;
    netlink.request(
        GenlMessage::from_payload(GenlCtrl { cmd: GenlCtrlCmd::GetFamily, nlas }),
        PLAIN,
        |answer| {
            family =
                answer.payload.nlas.iter().find_map(|it| {
                    if let GenlCtrlAttrs::FamilyId(id) = it { Some(*id) } else { None }
                });
        },
    )?;
    family.ok_or(io::ErrorKind::Unsupported.into())
}
