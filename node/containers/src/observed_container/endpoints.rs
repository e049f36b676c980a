//! The networks of a container, as the engine has recorded them.

use std::{collections::BTreeMap, net::Ipv4Addr};

use bollard::models::EndpointSettings;
use network::{BridgeAddress, ContainerSetup, EngineLinks, TaskAddress};
use protocol::wire::{PortConfig, port_config::Protocol};
use serde_json::Value;

use crate::{
    engine::answers::{text, texts},
    plan::is_gateway,
};

/// The place of a container in one network.
#[derive(Clone, Debug)]
pub(crate) struct ObservedEndpoint {
    /// Some engines record it only at the first start.
    network_id: String,
    requested_address: String,
    aliases: Vec<String>,
    gateway_priority: i64,
    pub(crate) mac_address: String,
    /// While the container runs: its address, and the router if the network leads outside.
    address: Option<Ipv4Addr>,
    gateway: Option<Ipv4Addr>,
}

impl ObservedEndpoint {
    fn new(endpoint: &Value) -> Self {
        Self {
            network_id: text(&endpoint["NetworkID"]).to_owned(),
            requested_address: text(&endpoint["IPAMConfig"]["IPv4Address"]).to_owned(),
            aliases: texts(&endpoint["Aliases"]).map(str::to_owned).collect(),
            gateway_priority: endpoint["GwPriority"].as_i64().unwrap_or_default(),
            mac_address: text(&endpoint["MacAddress"]).to_owned(),
            address: text(&endpoint["IPAddress"]).parse().ok(),
            gateway: text(&endpoint["Gateway"]).parse().ok(),
        }
    }

    /// Whether the container would start in the network that has this ID now. Without an ID, the engine goes by the name.
    fn leads_to(&self, network_id: &str) -> bool {
        self.network_id.is_empty() || self.network_id == network_id
    }

    /// Whether the container would start with the `wanted` settings, in the network that has this ID now.
    pub(crate) fn is_current(&self, wanted: &EndpointSettings, network_id: &str) -> bool {
        let address = wanted.ipam_config.as_ref().and_then(|config| config.ipv4_address.as_deref());
        let mut aliases = wanted.aliases.iter().flatten();
        // Older engines lose a MAC address in a new connection, which matters more than the priority.
        let has_priority = self.gateway_priority == wanted.gw_priority.unwrap_or_default()
            || wanted.mac_address.is_some();

        self.leads_to(network_id)
            && self.requested_address == address.unwrap_or_default()
            && has_priority
            && aliases.all(|alias| self.aliases.contains(alias))
    }
}

/// The endpoints of a container, by the names of their networks.
#[derive(Clone, Debug)]
pub(crate) struct ObservedEndpoints(pub(crate) BTreeMap<String, ObservedEndpoint>);

impl ObservedEndpoints {
    /// Reads the inspection of a container. Returns `None` unless the engine lists its networks.
    pub(crate) fn read(container: &Value) -> Option<Self> {
        if container["Config"]["NetworkDisabled"] == true {
            return None;
        }

        let networks = container["NetworkSettings"]["Networks"].as_object()?;
        let read = |(name, endpoint): (&String, _)| (name.clone(), ObservedEndpoint::new(endpoint));
        Some(Self(networks.iter().map(read).collect()))
    }

    /// Whether the engine still has all these networks. `present_ids` are the IDs of its networks, by their names.
    pub(crate) fn are_all_present(&self, present_ids: &BTreeMap<String, String>) -> bool {
        let is_present = |(name, endpoint): (&String, &ObservedEndpoint)| {
            present_ids.get(name).is_some_and(|id| endpoint.leads_to(id))
        };
        self.0.iter().all(is_present)
    }

    /// Whether the engine knows the router of a network as a way out of the running container.
    pub(crate) fn is_routed_out_by(&self, overlay: &TaskAddress) -> bool {
        self.0.get(&overlay.network_name).is_some_and(|endpoint| endpoint.gateway.is_some())
    }

    /// Describes how the engine has connected a running container with these overlay networks, whose `published`
    /// ports it forwards itself.
    pub(crate) fn links(&self, setup: &ContainerSetup, published: &[PortConfig]) -> EngineLinks {
        let on_bridge = self.0.iter().find(|(name, _)| is_gateway(name));
        let bridge = on_bridge.and_then(|(_, endpoint)| {
            Some(BridgeAddress { address: endpoint.address?, host: endpoint.gateway? })
        });

        let udp_ports = published.iter().filter(|port| port.protocol() == Protocol::Udp);
        let ingress = setup.ingress.as_ref();
        EngineLinks {
            has_ingress_interface: ingress
                .is_some_and(|ingress| self.0.contains_key(&ingress.network_name)),
            is_main_way_out: setup.main_overlay().is_some_and(|main| self.is_routed_out_by(main)),
            bridge,
            udp_ports: udp_ports.filter_map(|port| port.target_port.try_into().ok()).collect(),
        }
    }
}
