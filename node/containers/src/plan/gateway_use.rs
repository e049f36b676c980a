//! Decides whether a container joins the gateway bridge. Most do not, because a router is their way out.

use network::GATEWAY;
use protocol::wire;

use super::ports::port_bindings;

/// The name of the gateway bridge's network on engines before version 28. They forward ports in host mode only to the
/// network whose name sorts first, and no name of a user begins with a dot.
pub(crate) const GATEWAY_SORTED_FIRST: &str = ".swarm_gateway";

/// The `GwPriority` of the gateway bridge, which has the same effect on later engines.
pub const GATEWAY_PRIORITY: i64 = 2;

/// The same for the other bridges of the cluster. Routers have 0.
pub(super) const CLUSTER_BRIDGE_PRIORITY: i64 = 1;

/// Whether a network of the engine is the gateway bridge.
pub fn is_gateway(name: &str) -> bool {
    name == GATEWAY || name == GATEWAY_SORTED_FIRST
}

/// What a container with routers could need the gateway bridge for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GatewayUse {
    /// Whether the engine must know its ports: it forwards those in host mode, and a proxy in one of the engine's own
    /// networks asks it for the exposed ones. The engine handles ports only on the bridge that it has made the way out.
    needs_engine_ports: bool,
    /// Whether it should reach the outside or have ports in host mode, and none of its other networks provides that.
    lacks_other_way: bool,
}

impl GatewayUse {
    /// Returns the use of a task that has routers.
    pub(crate) fn of(task: &wire::Task) -> Self {
        let attached = task.networks.iter().filter_map(|attachment| attachment.network.as_ref());
        let named = Vec::from_iter(attached.filter(|network| !network.is_ingress()));
        let open = Vec::from_iter(named.iter().filter(|network| is_open(network)));

        let has_host_ports = !port_bindings(task).is_empty();
        let needs_way_out = named.is_empty() || !open.is_empty() || has_host_ports;
        let has_open_bridge = open.iter().any(|network| !network.is_overlay());
        let has_external_network = named.iter().any(|network| network.is_of_engine());
        Self {
            needs_engine_ports: has_host_ports || has_external_network,
            lacks_other_way: needs_way_out && !has_open_bridge,
        }
    }

    /// Whether the container joins the bridge. `is_routed_out` says that the engine knows one of its routers as a way out.
    pub(crate) fn is_needed(self, is_routed_out: bool) -> bool {
        if is_routed_out { self.needs_engine_ports } else { self.is_needed_without_router() }
    }

    pub(crate) fn is_needed_without_router(self) -> bool {
        self.lacks_other_way
    }
}

/// Whether a network leads outside. One that a user has created in the engine may be internal, so it never counts.
pub(super) fn is_open(network: &wire::Network) -> bool {
    !network.is_of_engine()
        && !network.is_ingress()
        && network.spec.as_ref().is_none_or(|spec| !spec.internal)
}
