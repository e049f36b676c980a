//! The WireGuard link under the tunnels of encrypted networks.

use std::{collections::BTreeMap, net::Ipv4Addr};

use protocol::{
    overlay::{TUNNEL_BYTES, TunnelKey},
    swarm::MachineSettings,
};

use super::router::RouterPlan;

/// Stands for the namespace of that link among those of routers. No network has this VXLAN ID.
pub(crate) const WIREGUARD_ID: u32 = 0;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WireguardPlan {
    /// Machines have their data path addresses on the link too.
    pub(crate) host: Ipv4Addr,
    pub(crate) port: u16,
    pub(crate) mtu: u32,
    /// The machines that share an encrypted network with this one.
    pub(crate) peers: BTreeMap<TunnelKey, Ipv4Addr>,
}

impl WireguardPlan {
    /// Returns `None` if no router needs the link.
    pub(crate) fn new<'p>(
        routers: impl Iterator<Item = &'p RouterPlan>,
        settings: Option<&MachineSettings>,
    ) -> Option<Self> {
        let routers = Vec::from_iter(routers.filter(|router| router.settings.is_encrypted));
        let widest = &routers.iter().max_by_key(|router| router.settings.mtu)?.settings;
        let with_key = |peer: &Ipv4Addr| {
            Some((settings?.public_keys.get(&peer.to_bits())?[..].try_into().ok()?, *peer))
        };
        let peers =
            routers.iter().flat_map(|router| router.peers.keys()).filter_map(with_key).collect();
        Some(Self { host: widest.host, port: widest.port, mtu: widest.mtu + TUNNEL_BYTES, peers })
    }
}
