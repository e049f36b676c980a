//! Translates overlay networks into the engine's networks that lead to their routers.

use std::collections::BTreeMap;

use bollard::models::{Ipam, IpamConfig, NetworkCreateRequest};
use network::{GATEWAY, RouterLink, TaskAddress};
use protocol::overlay::{MTU_OPTION, TUNNEL_BYTES};

use super::{NETWORK_LABEL, NODE_LABEL, OWNER, OWNER_LABEL, map, text};

/// The label with the identity of the link through which a network reaches its router.
pub const ROUTER_LABEL: &str = "swarm.network.router";

/// The label with the address by which the machines know a container in the ingress network.
pub(crate) const INGRESS_LABEL: &str = "swarm.ingress.addr";

/// The option that keeps the interface to the gateway from being `eth0`.
const PREFIX_OPTION: &str = "com.docker.network.container_iface_prefix";

/// The option with the name of a bridge in the kernel.
pub(crate) const BRIDGE_NAME_OPTION: &str = "com.docker.network.bridge.name";

const ETHERNET_MTU: u32 = 1500;

/// Whether a network with these labels leads to a router.
#[expect(clippy::disallowed_types, reason = "the models of bollard have this type")]
pub(crate) fn has_router(labels: &Option<std::collections::HashMap<String, String>>) -> bool {
    labels.as_ref().is_some_and(|labels| labels.contains_key(ROUTER_LABEL))
}

fn labels(id: &str, node_id: &str) -> BTreeMap<String, String> {
    let labels = [(OWNER_LABEL, OWNER), (NODE_LABEL, node_id), (NETWORK_LABEL, id)];
    labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

fn options<const N: usize>(pairs: [(&str, &str); N]) -> BTreeMap<String, String> {
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

/// In the mode `private`, even neighbours talk through the router. The range of each subnet is its gateway
/// alone, so that the engine cannot hand out an address of the cluster. Only in a network that is not `internal` does
/// the engine give containers a default route.
pub(super) fn router_request(
    name: &str,
    address: &TaskAddress,
    link: &RouterLink,
    is_way_out: bool,
    node_id: &str,
) -> NetworkCreateRequest {
    let subnets = address.gateways.iter().map(|gateway| IpamConfig {
        subnet: Some(gateway.trunc().to_string()),
        ip_range: Some(format!("{}/32", gateway.addr())),
        gateway: Some(gateway.addr().to_string()),
        auxiliary_addresses: None,
    });
    let mut labels = labels(&address.network_id, node_id);
    labels.insert(ROUTER_LABEL.to_owned(), link.identity.clone());
    NetworkCreateRequest {
        name: name.to_owned(),
        driver: text("macvlan"),
        internal: Some(!is_way_out),
        ipam: Some(Ipam { config: Some(subnets.collect()), ..Ipam::default() }),
        options: map(options([("parent", &link.name), ("macvlan_mode", "private")])),
        labels: map(labels),
        ..NetworkCreateRequest::default()
    }
}

/// Containers on the bridge cannot reach each other. Its ID in the cluster is [`GATEWAY`], whatever its name on the engine.
pub(crate) fn gateway_request(overlay_mtu: u32, node_id: &str) -> NetworkCreateRequest {
    let mtu = (overlay_mtu + TUNNEL_BYTES).min(ETHERNET_MTU).to_string();
    NetworkCreateRequest {
        name: GATEWAY.to_owned(),
        driver: text("bridge"),
        options: map(options([
            ("com.docker.network.bridge.enable_icc", "false"),
            (BRIDGE_NAME_OPTION, GATEWAY),
            (MTU_OPTION, &mtu),
            (PREFIX_OPTION, "gw"),
        ])),
        labels: map(labels(GATEWAY, node_id)),
        ..NetworkCreateRequest::default()
    }
}
