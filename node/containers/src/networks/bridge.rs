//! Creates the engine's network on the gateway bridge, also again after `docker network prune`. Routers need that network
//! although no container is in it: the engine then keeps them from its other bridges, and tells firewalld of the bridge.

use std::rc::Rc;

use actors_agent::agent::traits::ExecutorError;
use bollard::models::{Ipam, IpamConfig, Network};
use ipnet::Ipv4Net;
use network::{GATEWAY, engine_range};

use super::{EngineNetworks, gateway, list};
use crate::{
    NodeEngine,
    engine::{Engine, answers},
    plan::{BRIDGE_NAME_OPTION, gateway_request},
    read,
};

impl EngineNetworks {
    /// Creates the bridge, and returns the addresses for a new network on it; `None` lets the engine choose them. `previous` is
    /// the subnet of the network that it replaces.
    pub(super) async fn prepare_bridge(
        &self,
        engine: &Engine,
        previous: Option<Ipv4Net>,
    ) -> Result<Option<Ipam>, ExecutorError> {
        let of_bridge = match &self.machine {
            Some(machine) => machine.provide_bridge().await.map_err(bridge_error)?,
            None => None,
        };

        // Firewalls may name the previous subnet, so only the operator's setting changes it.
        let mut subnet = self.gateway_subnet.or(previous).or(of_bridge);
        if subnet.is_none() {
            let info = read(engine, |docker| answers::get(docker, "/info")).await?;
            subnet = gateway::select_subnet(&info, &list(engine).await?);
        }

        let Some(subnet) = subnet else { return Ok(None) };
        let config = IpamConfig {
            subnet: Some(subnet.to_string()),
            ip_range: Some(engine_range(subnet).to_string()),
            gateway: subnet.hosts().next().map(|address| address.to_string()),
            auxiliary_addresses: None,
        };
        Ok(Some(Ipam { config: Some(vec![config]), ..Ipam::default() }))
    }

    /// Waits until the routers can use the bridge, so that a container has its way out at its first instruction.
    pub(super) async fn await_ways_out(&self) -> Result<(), ExecutorError> {
        let Some(machine) = &self.machine else { return Ok(()) };
        machine.await_ways_out().await.map_err(bridge_error)
    }

    /// Deletes the bridge unless one of the engine's networks needs it. The caller holds the exclusive locks.
    pub(super) async fn remove_unused_bridge(&self, present: &[Network]) {
        let is_on_bridge = |network: &Network| {
            let name = network.options.as_ref().and_then(|options| options.get(BRIDGE_NAME_OPTION));
            name.is_some_and(|name| name == GATEWAY)
        };
        let is_used =
            present.iter().any(|network| is_on_bridge(network) || gateway::is_routed_out(network));

        if let Some(machine) = self.machine.as_ref().filter(|_| !is_used)
            && let Err(error) = machine.remove_bridge().await
        {
            tracing::warn!(%error, "removal of swarm_gateway failed");
        }
    }
}

fn bridge_error(error: std::io::Error) -> ExecutorError {
    ExecutorError::Temporary(format!("the bridge {GATEWAY} is not ready: {error}"))
}

/// Creates the network of the gateway bridge again whenever the engine has removed it while routers need it.
pub(crate) async fn keep_gateway(node: Rc<NodeEngine>) {
    let mut removals = node.events.network_removals();
    loop {
        removals.changed().await.expect("the node has the sender");
        if let Err(error) = restore_gateway(&node).await {
            tracing::warn!(%error, "network swarm_gateway not restored");
        }
    }
}

async fn restore_gateway(node: &NodeEngine) -> Result<(), ExecutorError> {
    let NodeEngine { config, engine, networks, network, .. } = node;
    let Some(mtu) = network.as_ref().and_then(|network| network.smallest_mtu()) else {
        return Ok(());
    };

    let present = list(engine).await?;
    if gateway::find(&present).is_none() && present.iter().any(gateway::is_routed_out) {
        let request = gateway_request(mtu, &config.node_id);
        drop(networks.ensure(engine, &config.node_id, "", &[request]).await?);
        // The last router may have gone meanwhile.
        networks.remove_unused(engine, &config.node_id, &[]).await?;
    }
    Ok(())
}
