//! Which networks one node has received, and what it has reported.

use std::collections::BTreeSet;

use protocol::{
    id::NodeId,
    swarm::{NetworkProblem, NetworkUpdate},
};

use super::cluster::{ClusterNetworks, OverlayChanges};

/// How many problems of a node are kept.
const PROBLEMS_MAX: usize = 1000;

/// How much of a node's error is kept.
const ERROR_CHARACTERS_MAX: usize = 300;

/// The stream of one node.
#[derive(Debug, Default)]
pub(in crate::overlay) struct NetworkListener {
    /// The address in the last update, and whether the node had a key.
    host: Option<u32>,
    had_key: bool,
    networks: BTreeSet<String>,
    problems: Vec<NetworkProblem>,
}

impl NetworkListener {
    /// Returns what the node has to know after a refresh. A node without a data path address gets nothing.
    pub(in crate::overlay) fn next_update(
        &mut self,
        node: &NodeId,
        cluster: &ClusterNetworks,
        changes: &OverlayChanges,
    ) -> Option<NetworkUpdate> {
        let Some(node) = cluster.nodes.get(node) else {
            self.host = None;
            return None;
        };

        // The address and the key decide which networks a node gets, so a change starts over.
        let host = node.host;
        let has_key = node.key.is_some();
        let complete = self.host != Some(host) || self.had_key != has_key;
        self.host = Some(host);
        self.had_key = has_key;

        let version = cluster.version;
        let mut update = NetworkUpdate { version, complete, host, ..NetworkUpdate::default() };
        // Equal versions mean that the settings have changed in this refresh.
        if complete || cluster.settings_version == version {
            update.settings = Some(cluster.settings.clone());
        }

        let ids = if complete {
            self.networks.clear();
            Vec::from_iter(cluster.networks.keys())
        } else {
            Vec::from_iter(changes.keys())
        };
        for id in ids {
            match cluster.networks.get(id) {
                Some(network) if network.is_for(node) => {
                    let is_new = self.networks.insert(id.clone());
                    let entries = if is_new { &network.overlay } else { &changes[id] };
                    update.networks.insert(id.clone(), entries.clone());
                }
                _ => update.removed_networks.extend(self.networks.take(id)),
            }
        }

        let changes_networks = !update.networks.is_empty() || !update.removed_networks.is_empty();
        (changes_networks || update.settings.is_some()).then_some(update)
    }

    pub(in crate::overlay) fn set_problems(&mut self, problems: &[NetworkProblem]) {
        let shorten = |problem: &NetworkProblem| NetworkProblem {
            network_id: shortened(&problem.network_id),
            port: problem.port,
            error: shortened(&problem.error),
        };
        self.problems = problems.iter().take(PROBLEMS_MAX).map(shorten).collect();
    }

    pub(in crate::overlay) fn problems(&self) -> &[NetworkProblem] {
        &self.problems
    }
}

/// Returns the beginning of a text that a node has sent.
pub(super) fn shortened(text: &str) -> String {
    text.chars().take(ERROR_CHARACTERS_MAX).collect()
}
