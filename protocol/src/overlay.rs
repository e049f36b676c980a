//! What nodes and networks say about overlay networks in their labels and options.
//!
//! A node uses engine labels and not the plugin `overlay`, with which the leaders of Docker and of earlier
//! releases would assign it tasks whose networks they cannot send.

use std::{collections::BTreeMap, net::Ipv4Addr};

use base64::{Engine as _, engine::general_purpose::STANDARD};

use crate::wire::{self, port_config::Protocol};

/// The engine label that is `ready`, or `unavailable: ` and the reason.
const STATUS_LABEL: &str = "swarm.overlay";
const ADDRESS_LABEL: &str = "swarm.overlay.addr";
const MTU_LABEL: &str = "swarm.overlay.mtu";
/// The engine label with the public key of the machine, or `unavailable: ` and the reason.
const KEY_LABEL: &str = "swarm.overlay.key";
const READY: &str = "ready";
const UNAVAILABLE: &str = "unavailable: ";

/// The engine label with the own address of a machine whose data path address is that of its NAT.
pub const PRIVATE_ADDRESS_LABEL: &str = "swarm.overlay.private-addr";

/// The engine label with the subnets that the machine has routes to, separated by commas.
pub const SUBNETS_LABEL: &str = "swarm.overlay.subnets";

/// The maximum number of subnets in [`SUBNETS_LABEL`] that count.
pub const SUBNETS_MAX: usize = 64;

/// The prefix length from which a route stands for one network, and not for a range of many.
pub const NARROW_PREFIX: u8 = 16;

/// The label of a network that gives it to `engines` or to `swarmd` nodes.
pub const SIDE_LABEL: &str = "swarm.overlay.side";

/// The label of a network that only stands for one in the engine of a node. Its value is the name of that network.
const ENGINE_NETWORK_LABEL: &str = "swarm.network.of-engine";

/// The driver option with the MTU of the links under a network.
pub const MTU_OPTION: &str = "com.docker.network.driver.mtu";

/// The bytes that the tunnel adds to a packet.
pub const TUNNEL_BYTES: u32 = 50;

/// The bytes that WireGuard adds to a packet, beside [`TUNNEL_BYTES`].
pub const ENCRYPTION_BYTES: u32 = 60;

/// What the setting `encrypt-networks` does not cover.
pub const RELAY_WARNING: &str = "connections to the published ports of processes pass between nodes \
    without encryption: use TLS in these programs, or mode=host";

/// A key of WireGuard.
pub type TunnelKey = [u8; 32];

/// Returns the engine label with the public key of a machine, or with the reason why it has none.
pub fn key_label(key: Result<TunnelKey, String>) -> (String, String) {
    let value = match key {
        Ok(key) => STANDARD.encode(key),
        Err(reason) => format!("{UNAVAILABLE}{reason}"),
    };
    (KEY_LABEL.to_owned(), value)
}

/// How a `swarmd` node reaches the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataPath {
    /// The address of its tunnels. Nodes with the same one share a machine.
    pub address: Ipv4Addr,
    /// The MTU of the link with that address.
    pub mtu: u32,
    /// Why it cannot route containers.
    pub obstacle: Option<String>,
}

impl DataPath {
    /// Reads the labels of a node. Docker engines have none.
    pub fn of(description: &wire::NodeDescription) -> Option<Self> {
        let labels = &description.engine.as_ref()?.labels;
        let status = labels.get(STATUS_LABEL)?;
        let reason = status.strip_prefix(UNAVAILABLE).unwrap_or(status);
        Some(Self {
            address: labels.get(ADDRESS_LABEL)?.parse().ok()?,
            mtu: labels.get(MTU_LABEL)?.parse().ok()?,
            obstacle: (status != READY).then(|| reason.to_owned()),
        })
    }

    /// Returns the engine labels.
    pub fn labels(&self) -> BTreeMap<String, String> {
        let unavailable = self.obstacle.as_ref().map(|reason| format!("{UNAVAILABLE}{reason}"));
        BTreeMap::from([
            (STATUS_LABEL.to_owned(), unavailable.unwrap_or_else(|| READY.to_owned())),
            (ADDRESS_LABEL.to_owned(), self.address.to_string()),
            (MTU_LABEL.to_owned(), self.mtu.to_string()),
        ])
    }
}

impl wire::NodeDescription {
    /// Returns the public key of the node's machine, or why the node cannot carry the encrypted
    /// networks of `swarmd` nodes.
    pub fn tunnel_key(&self) -> Result<TunnelKey, &str> {
        let label = match self.engine_label(KEY_LABEL) {
            Some(label) => label,
            None if self.is_engine() => return Err("it is a Docker engine"),
            None => return Err("it reports no key"),
        };
        if let Some(reason) = label.strip_prefix(UNAVAILABLE) {
            return Err(reason);
        }

        let key = STANDARD.decode(label).ok().and_then(|bytes| bytes.try_into().ok());
        key.ok_or("its key is invalid")
    }

    /// Whether this is a `swarmd` node that can route containers.
    pub fn can_route(&self) -> bool {
        let status = self.engine.as_ref().and_then(|engine| engine.labels.get(STATUS_LABEL));
        status.is_some_and(|status| status == READY)
    }
}

impl wire::NetworkSpec {
    /// Returns the spec with which services can name a network that a user has created in the engine of a node. Nodes join
    /// that network, and never create or remove it. The two names differ if that of the engine has dots.
    pub fn of_engine(name: &str, name_in_engine: &str) -> Self {
        let labels = [(ENGINE_NETWORK_LABEL.to_owned(), name_in_engine.to_owned())].into();

        Self {
            annotations: Some(wire::Annotations {
                name: name.to_owned(),
                labels,
                ..Default::default()
            }),
            // Managers allocate nothing for this driver. The real network can have any driver.
            driver_config: Some(wire::Driver { name: "bridge".to_owned(), ..Default::default() }),
            ..Default::default()
        }
    }

    /// Returns the name of the engine's network, if the spec is from [`Self::of_engine`].
    pub fn name_in_engine(&self) -> Option<&String> {
        self.annotations.as_ref()?.labels.get(ENGINE_NETWORK_LABEL)
    }

    /// Whether the network asks for encryption. Docker ignores the value of the option.
    pub fn is_encrypted(&self) -> bool {
        self.driver_config.as_ref().is_some_and(|driver| driver.options.contains_key("encrypted"))
    }
}

impl wire::Network {
    /// Whether the network stands for one that a user has created in the engine of a node.
    pub fn is_of_engine(&self) -> bool {
        !self.is_overlay()
            && self.spec.as_ref().and_then(wire::NetworkSpec::name_in_engine).is_some()
    }

    /// Whether the network spans nodes.
    pub fn is_overlay(&self) -> bool {
        let requested = self.spec.as_ref().and_then(|spec| spec.driver_config.as_ref());
        let driver = self.driver_state.as_ref().or(requested);
        driver.is_none_or(|driver| matches!(&*driver.name, "" | "overlay"))
    }

    /// Whether the network asks for encryption.
    pub fn is_encrypted(&self) -> bool {
        self.spec.as_ref().is_some_and(wire::NetworkSpec::is_encrypted)
    }
}

impl Protocol {
    /// The number of the protocol in IP headers.
    pub fn ip_number(self) -> u32 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
            Self::Sctp => 132,
        }
    }
}

/// Whether other machines can lead a tunnel to an address. Their next hop is made from its last 28 bits, and
/// kernels refuse the broadcast address as one.
pub fn is_data_path_address(address: Ipv4Addr) -> bool {
    !address.is_unspecified() && !address.is_multicast() && address.to_bits().trailing_ones() < 28
}

/// Returns an IPv4 address that may have a prefix length.
pub fn ipv4(text: &str) -> Option<Ipv4Addr> {
    text.split('/').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn described(labels: BTreeMap<String, String>) -> wire::NodeDescription {
        let engine = Some(wire::EngineDescription { labels, ..Default::default() });
        wire::NodeDescription { engine, ..Default::default() }
    }

    proptest! {
        #[test]
        fn data_path_survives_its_labels(address: u32, mtu: u32, obstacle: Option<String>) {
            let path = DataPath { address: address.into(), mtu, obstacle };
            let description = described(path.labels());
            prop_assert_eq!(description.can_route(), path.obstacle.is_none());
            prop_assert_eq!(DataPath::of(&description), Some(path));
        }

        #[test]
        fn key_survives_its_label(key: Result<TunnelKey, String>) {
            let description = described([key_label(key.clone())].into());
            prop_assert_eq!(description.tunnel_key().map_err(str::to_owned), key);
        }

        #[test]
        fn no_label_panics(text: String) {
            let labels = [STATUS_LABEL, ADDRESS_LABEL, MTU_LABEL];
            DataPath::of(&described(labels.map(|name| (name.to_owned(), text.clone())).into()));
            ipv4(&text);
        }
    }
}
