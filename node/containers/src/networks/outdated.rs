//! Finds the networks of the engine that should be created again, and can be: no container runs in them. An engine cannot
//! change a network, and cannot have a second one with the same subnet and gateway.

use bollard::{
    ClientVersion,
    models::{Network, NetworkCreateRequest},
};

use super::{
    EngineNetworks,
    gateway::{self, is_request_for_gateway, is_routed_out},
};
use crate::{
    engine::{Engine, answers},
    plan::has_router,
    read,
};

impl EngineNetworks {
    /// Returns the network of the gateway bridge if it is wanted, outdated and unused. Warns once of one that is in use.
    pub(super) async fn replaceable_gateway<'n>(
        &self,
        engine: &Engine,
        wanted: &[NetworkCreateRequest],
        present: &'n [Network],
        version: ClientVersion,
    ) -> Option<&'n Network> {
        let gateway = gateway::find(present)?;
        let is_wanted = wanted.iter().any(is_request_for_gateway);
        if !is_wanted || !gateway::is_outdated(gateway, self.gateway_subnet, version) {
            return None;
        }

        // The containers behind routers use the bridge too.
        let routed_out = present.iter().filter(|network| is_routed_out(network));
        for network in [gateway].into_iter().chain(routed_out) {
            if !is_idle(engine, network).await {
                if !self.has_warned.replace(true) {
                    tracing::warn!(
                        "swarm_gateway keeps its earlier settings until the node is drained"
                    );
                }
                return None;
            }
        }
        Some(gateway)
    }

    /// Returns the IDs of the unused networks whose routers should be ways out, but which the engine has as `internal`. A
    /// held network stays, because a stopped container may be unable to join a new one.
    pub(super) async fn replaceable_routers(
        &self,
        engine: &Engine,
        wanted: &[NetworkCreateRequest],
        present: &[Network],
    ) -> Vec<String> {
        let mut ids = Vec::new();
        for network in present.iter().filter(|network| lacks_way_out(network, wanted)) {
            if !self.is_held(network) && is_idle(engine, network).await {
                ids.extend(network.id.clone());
            }
        }
        ids
    }
}

fn lacks_way_out(network: &Network, wanted: &[NetworkCreateRequest]) -> bool {
    let request = wanted.iter().find(|request| network.name.as_ref() == Some(&request.name));

    let should_lead_out = request.is_some_and(|request| request.internal == Some(false));
    has_router(&network.labels) && should_lead_out && !is_routed_out(network)
}

/// Whether the engine says that no container runs in a network.
pub(super) async fn is_idle(engine: &Engine, network: &Network) -> bool {
    let target = format!("/networks/{}", network.id.as_deref().unwrap_or_default());
    let Ok(inspected) = read(engine, |docker| answers::get(docker, &target)).await else {
        return false;
    };
    inspected["Containers"].as_object().is_none_or(|running| running.is_empty())
}
