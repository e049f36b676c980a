//! The WireGuard link under the tunnels of encrypted networks.

use std::{collections::BTreeMap, net::Ipv4Addr};

use protocol::{
    overlay::{TUNNEL_BYTES, TunnelKey},
    swarm::MachineSettings,
};

use super::router::RouterPlan;

/// The ID of WireGuard's namespace among the namespaces of routers. No network has this VXLAN ID.
pub(crate) const WIREGUARD_ID: u32 = 0;

/// The settings of the one link that all encrypted networks of a machine share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WireguardPlan {
    /// The data path address of this machine, which is also its address inside the link.
    pub(crate) host: Ipv4Addr,
    pub(crate) port: u16,
    pub(crate) mtu: u32,
    /// The machines that share an encrypted network with this one.
    pub(crate) peers: BTreeMap<TunnelKey, Ipv4Addr>,
}

impl WireguardPlan {
    /// Plans a link whose MTU fits the tunnel packets of every encrypted network. Machines without
    /// a public key are left out. Returns `None` if no router needs the link.
    pub(crate) fn new<'p>(
        routers: impl Iterator<Item = &'p RouterPlan>,
        settings: Option<&MachineSettings>,
    ) -> Option<Self> {
        let encrypted = Vec::from_iter(routers.filter(|router| router.settings.is_encrypted));
        let widest = &encrypted.iter().max_by_key(|router| router.settings.mtu)?.settings;

        let mut peers = BTreeMap::new();
        for host in encrypted.iter().flat_map(|router| router.peers.keys()) {
            if let Some(key) = settings.and_then(|settings| public_key(settings, *host)) {
                peers.insert(key, *host);
            }
        }

        Some(Self { host: widest.host, port: widest.port, mtu: widest.mtu + TUNNEL_BYTES, peers })
    }
}

/// Returns the key that the leader has sent for a machine, if the key has the right length.
fn public_key(settings: &MachineSettings, host: Ipv4Addr) -> Option<TunnelKey> {
    let bytes = settings.public_keys.get(&host.to_bits())?;
    bytes[..].try_into().ok()
}
