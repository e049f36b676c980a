//! The namespace in which the tunnels of encrypted networks have their socket. Its only link is
//! WireGuard, so no rule is needed to keep plain text out. This module creates that link, gives it
//! its key and peers, and tests whether the kernel has WireGuard.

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

/// The keep-alive interval. With keep-alives, WireGuard also begins the handshake with a new peer
/// before the first packet.
const KEEPALIVE_SECONDS: u16 = 25;

/// Peers are sent in batches, because an attribute of netlink has at most 64 KiB.
const PEERS_PER_REQUEST: usize = 200;

/// Fails if this machine has no WireGuard. It tries to create a link in a temporary namespace.
pub fn probe_encryption() -> io::Result<()> {
    let created = within(&namespace::create()?, || {
        Netlink::route()?.create_link(LINK, InfoKind::Wireguard, None, Vec::new())
    });
    created.map_err(|error| match error.kind() == io::ErrorKind::Unsupported {
        true => io::Error::other("the kernel has no WireGuard"),
        false => error,
    })
}

/// Creates or updates the WireGuard link in its namespace, and routes everything there through it.
pub(crate) fn apply(
    namespace: &File,
    plan: &WireguardPlan,
    private_key: TunnelKey,
) -> io::Result<()> {
    let (inner, generic) = within(namespace, || Ok((Netlink::route()?, Netlink::generic()?)))?;
    if inner.link(LINK)?.is_none() {
        // The link is created from the host's namespace, so that its UDP socket stays there.
        let attributes = vec![LinkAttribute::NetNsFd(namespace.as_raw_fd())];
        Netlink::route()?.create_link(LINK, InfoKind::Wireguard, None, attributes)?;
    }

    let context = format!("cannot run WireGuard on UDP port {}", plan.port);
    configure(&generic, plan, private_key).describe(&context)?;

    // The link has the machine's address. A machine without a network has only a loopback address,
    // which the link does not get.
    let addresses: &[Ipv4Net] = if plan.host.is_loopback() { &[] } else { &[plan.host.into()] };
    let link = inner.configure(LINK, plan.mtu, addresses).describe(&context)?;
    let default_route = link_route(MAIN_TABLE, Ipv4Net::default(), link);
    inner.add(NewRoute(default_route)).describe(&context)
}

/// Gives the link its key, its port and its peers. Only changed peers are sent, so that the others
/// need no new handshake, and in batches, because an attribute of netlink holds at most 64 KiB.
fn configure(netlink: &Netlink, plan: &WireguardPlan, private_key: TunnelKey) -> io::Result<()> {
    let device = WireguardDevice { netlink, family: family(netlink)? };
    device.set(vec![Device::PrivateKey(private_key), Device::ListenPort(plan.port)])?;

    let changes = peer_changes(&device.peers()?, plan);
    for batch in changes.chunks(PEERS_PER_REQUEST) {
        device.set(vec![Device::Peers(batch.to_vec())])?;
    }
    Ok(())
}

/// The addresses that each peer may send from, by its public key.
type AllowedHosts = BTreeMap<TunnelKey, Vec<Ipv4Addr>>;

/// Reads and writes the WireGuard settings of [`LINK`].
struct WireguardDevice<'a> {
    netlink: &'a Netlink,
    family: u16,
}

impl WireguardDevice<'_> {
    /// Builds a netlink message with a command for our WireGuard link.
    fn request(
        &self,
        cmd: WireguardCmd,
        mut attributes: Vec<Device>,
    ) -> GenlMessage<WireguardMessage> {
        attributes.push(Device::IfName(LINK.to_owned()));
        let mut message = GenlMessage::from_payload(WireguardMessage { cmd, attributes });
        message.set_resolved_family_id(self.family);
        message
    }

    /// Changes these settings of the WireGuard link. Settings that are not named stay.
    fn set(&self, attributes: Vec<Device>) -> io::Result<()> {
        self.netlink.execute(self.request(WireguardCmd::SetDevice, attributes), PLAIN)
    }

    /// Returns the peers that the kernel has, which can take several answers.
    fn peers(&self) -> io::Result<AllowedHosts> {
        let mut present = BTreeMap::new();
        self.netlink.request(
            self.request(WireguardCmd::GetDevice, Vec::new()),
            DUMP,
            |answer| {
                for attribute in answer.payload.attributes {
                    if let Device::Peers(peers) = attribute {
                        present.extend(peers.iter().map(read_peer));
                    }
                }
            },
        )?;
        Ok(present)
    }
}

/// Returns the removals and updates that lead to the plan. Peers that are right already are left
/// out, so that their traffic is not disturbed.
fn peer_changes(present: &AllowedHosts, plan: &WireguardPlan) -> Vec<WireguardPeer> {
    let mut changes = Vec::new();
    for key in present.keys().filter(|key| !plan.peers.contains_key(*key)) {
        let removal = vec![Peer::PublicKey(*key), Peer::Flags(WireguardPeerFlags::RemoveMe)];
        changes.push(WireguardPeer(removal));
    }

    for (key, host) in &plan.peers {
        let is_right = present.get(key).is_some_and(|allowed| *allowed == [*host]);
        if !is_right {
            changes.push(peer_settings(*key, *host, plan.port));
        }
    }
    changes
}

/// Returns a peer that is reached at `host`, and may send only from that address inside the tunnel.
fn peer_settings(key: TunnelKey, host: Ipv4Addr, port: u16) -> WireguardPeer {
    let only_host = vec![
        Allowed::Family(WireguardAddressFamily::Ipv4),
        Allowed::IpAddr(host.into()),
        Allowed::Cidr(32),
    ];

    WireguardPeer(vec![
        Peer::PublicKey(key),
        Peer::Flags(WireguardPeerFlags::ReplaceAllowedIps),
        Peer::Endpoint((host, port).into()),
        Peer::PersistentKeepalive(KEEPALIVE_SECONDS),
        Peer::AllowedIps(vec![WireguardAllowedIp(only_host)]),
    ])
}

/// Returns the key of a peer, and the addresses that it may send from.
fn read_peer(WireguardPeer(attributes): &WireguardPeer) -> (TunnelKey, Vec<Ipv4Addr>) {
    let mut key = TunnelKey::default();
    let mut hosts = Vec::new();

    for attribute in attributes {
        if let Peer::PublicKey(found) = attribute {
            key = *found;
        } else if let Peer::AllowedIps(allowed) = attribute {
            for part in allowed.iter().flat_map(|WireguardAllowedIp(parts)| parts) {
                if let Allowed::IpAddr(IpAddr::V4(host)) = part {
                    hosts.push(*host);
                }
            }
        }
    }
    (key, hosts)
}

/// Returns the ID of WireGuard's family of generic netlink, which the kernel assigns at run time.
fn family(netlink: &Netlink) -> io::Result<u16> {
    let nlas = vec![GenlCtrlAttrs::FamilyName(WireguardMessage::family_name().to_owned())];
    let request = GenlMessage::from_payload(GenlCtrl { cmd: GenlCtrlCmd::GetFamily, nlas });

    let mut family = None;
    netlink.request(request, PLAIN, |answer| {
        for attribute in answer.payload.nlas {
            if let GenlCtrlAttrs::FamilyId(id) = attribute {
                family = Some(id);
            }
        }
    })?;
    family.ok_or(io::ErrorKind::Unsupported.into())
}
