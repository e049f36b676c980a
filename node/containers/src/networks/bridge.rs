//! Creates the engine's network on the gateway bridge, also again after `docker network prune`. Routers need that network
//! although no container is in it: the engine then keeps them from its other bridges, and tells firewalld of the bridge.

use std::{future::pending, rc::Rc, time::Duration};

use actors_agent::agent::traits::ExecutorError;
use bollard::models::{Ipam, IpamConfig, Network};
use ipnet::Ipv4Net;
use network::{GATEWAY, NodeNetwork, engine_range};
use tokio::time::timeout;

use super::{EngineNetworks, gateway, list};
use crate::{
    NodeEngine,
    engine::{Engine, EngineError, answers},
    plan::{BRIDGE_NAME_OPTION, gateway_request},
    read,
};

/// How long the next attempt waits after the engine has refused the network, unless a network is removed earlier.
const REFUSAL_DELAY: Duration = Duration::from_secs(60);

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

    /// Whether the machine has the bridge, and none of the `present` networks needs it.
    pub(super) fn has_unused_bridge(&self, present: &[Network]) -> bool {
        let is_on_bridge = |network: &Network| {
            let name = network.options.as_ref().and_then(|options| options.get(BRIDGE_NAME_OPTION));
            name.is_some_and(|name| name == GATEWAY)
        };
        let is_used =
            present.iter().any(|network| is_on_bridge(network) || gateway::is_routed_out(network));

        !is_used && self.machine.as_ref().is_some_and(NodeNetwork::has_bridge)
    }

    /// The caller holds the exclusive locks.
    pub(super) async fn remove_unused_bridge(&self, engine: &Engine) -> Result<(), EngineError> {
        let Some(machine) = &self.machine else { return Ok(()) };

        if self.has_unused_bridge(&list(engine).await?)
            && let Err(error) = machine.remove_bridge().await
        {
            tracing::warn!(%error, "removal of swarm_gateway failed");
        }
        Ok(())
    }
}

fn bridge_error(error: std::io::Error) -> ExecutorError {
    ExecutorError::Temporary(format!("the bridge {GATEWAY} is not ready: {error}"))
}

/// Creates the network of the gateway bridge again whenever the engine has removed it while routers need it.
pub(crate) async fn keep_gateway(node: Rc<NodeEngine>) {
    let Some(machine) = &node.network else { return pending().await };

    let mut removals = node.events.network_removals();
    loop {
        removals.changed().await.expect("the node has the sender");
        while let Err(error) = restore_gateway(&node, machine.await_smallest_mtu().await).await {
            tracing::warn!(%error, "network swarm_gateway not restored, retrying");
            if matches!(error, ExecutorError::Failed(_)) {
                // The usual cause is another network with its name or its subnet.
                timeout(REFUSAL_DELAY, removals.changed()).await.ok();
            } else {
                node.await_engine().await;
            }
        }
    }
}

async fn restore_gateway(node: &NodeEngine, mtu: u32) -> Result<(), ExecutorError> {
    let NodeEngine { config, engine, networks, .. } = node;

    let present = list(engine).await?;
    if gateway::find(&present).is_none() && present.iter().any(gateway::is_routed_out) {
        let request = gateway_request(mtu, &config.node_id);
        drop(networks.ensure(engine, &config.node_id, "", &[request]).await?);
        // The last router may have gone meanwhile.
        networks.remove_unused(engine, &config.node_id, &[]).await?;
    }
    Ok(())
}
