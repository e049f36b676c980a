//! Removes the networks of the engine that no container needs any more.

use bollard::models::Network;
use serde_json::Value;

use super::{
    EngineNetworks, containers_in, gateway, list,
    network_step::{id_in_cluster, is_created_by},
    remove,
};
use crate::{
    engine::{Engine, EngineError},
    plan::{has_router, is_gateway},
};

impl EngineNetworks {
    /// Returns the engine's IDs of the `present` networks that no container uses and no task holds. A network
    /// counts only if this node has created it, or if its ID in the cluster is in `attached_ids`.
    async fn unused(
        &self,
        engine: &Engine,
        node_id: &str,
        attached_ids: &[&str],
        mut present: Vec<Network>,
    ) -> Result<Vec<String>, EngineError> {
        let is_ours = |network: &Network| {
            is_created_by(network, node_id)
                || id_in_cluster(network).is_some_and(|id| attached_ids.contains(&id))
        };

        // The gateway bridge comes last, because it stays for the routers that stay.
        present.sort_by_key(|network| network.name.as_deref().is_some_and(is_gateway));

        let mut unused = Vec::new();
        let mut has_way_out = false;
        for network in present {
            let name = network.name.as_deref().unwrap_or_default();
            let is_kept =
                !is_ours(&network) || self.is_held(&network) || (has_way_out && is_gateway(name));

            if is_kept || has_users(engine, &network).await? {
                has_way_out |= gateway::is_routed_out(&network);
            } else {
                unused.extend(network.id);
            }
        }
        Ok(unused)
    }

    /// Removes the networks of this node that no container uses, not even a container that has yet to start.
    /// A network whose ID in the cluster is in `attached_ids` is removed even if another node on the same
    /// engine has created it, because that node could not remove the network while it was in use.
    pub(crate) async fn remove_unused(
        &self,
        engine: &Engine,
        node_id: &str,
        attached_ids: &[&str],
    ) -> Result<(), EngineError> {
        // The first check takes no lock, because the lock would hold up the creation of containers.
        let present = list(engine).await?;
        if !self.has_unused_bridge(&present)
            && self.unused(engine, node_id, attached_ids, present).await?.is_empty()
        {
            return Ok(());
        }

        let _exclusive = (self.lock.write().await, self.lock_machine(true).await);
        for id in self.unused(engine, node_id, attached_ids, list(engine).await?).await? {
            // If the engine refuses, the next removal of a container tries again.
            remove(engine, &id).await?;
        }

        self.remove_unused_bridge(engine).await
    }
}

/// Whether any container, running or not, needs a network. In an overlay network, a container
/// without an address does not count, because its next start prepares the network again.
async fn has_users(engine: &Engine, network: &Network) -> Result<bool, EngineError> {
    // The search is by name, because a container that has yet to start does not have the ID of the network.
    let name = network.name.as_deref().unwrap_or_default();
    let is_overlay = has_router(&network.labels);
    let is_user = |container: &Value| {
        let endpoint = &container["NetworkSettings"]["Networks"][name];
        !is_overlay || endpoint["IPAMConfig"]["IPv4Address"].is_string()
    };

    // One container usually answers the question, and the whole list can be long.
    let sample = containers_in(engine, name, Some(1)).await?;
    if sample.is_empty() {
        return Ok(false);
    }
    if sample.iter().any(is_user) {
        return Ok(true);
    }

    Ok(containers_in(engine, name, None).await?.iter().any(is_user))
}
