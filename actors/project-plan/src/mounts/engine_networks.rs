//! Keeps a service on the node whose Docker engine has one of its external networks, such as that of a shared proxy.

use protocol::{
    fitness::Fitness,
    swarm::NetworkNodes,
    wire::{Node, ServiceSpec},
};

use super::MountPlanner;

/// An external network that a user has created in the engines of some nodes.
#[derive(Clone, Copy)]
struct EngineNetwork<'n> {
    name: &'n str,
    nodes: &'n NetworkNodes,
}

impl EngineNetwork<'_> {
    fn is_on(self, node_id: &str) -> bool {
        self.nodes.ids.iter().any(|id| id == node_id)
    }

    /// Whether a node has said that it lacks the network.
    fn is_missing_on(self, node_id: &str) -> bool {
        !self.is_on(node_id) && self.nodes.silent_ids.iter().all(|id| id != node_id)
    }
}

impl MountPlanner<'_> {
    fn engine_networks(&self, spec: &ServiceSpec) -> Vec<EngineNetwork<'_>> {
        let attachments = spec.task.iter().flat_map(|task| &task.networks);
        let networks = &self.cluster.answers.engine_networks;
        let known = attachments.filter_map(|attachment| networks.get_key_value(&attachment.target));

        known.map(|(name, nodes)| EngineNetwork { name, nodes }).collect()
    }

    pub(super) fn joins_engine_network(&self, spec: &ServiceSpec) -> bool {
        !self.engine_networks(spec).is_empty()
    }

    /// Returns an engine network of a service that a node is known to lack.
    pub(super) fn network_missing_on(&self, spec: &ServiceSpec, node_id: &str) -> Option<&str> {
        let mut networks = self.engine_networks(spec).into_iter();

        networks.find(|network| network.is_missing_on(node_id)).map(|network| network.name)
    }

    /// Returns the ID of the node for a service that joins an *engine network*: one that the user has made with
    /// `docker network create`, and that exists only on some nodes.
    ///
    /// If the service's volumes tie it to a node, that node is returned, and the caller checks its networks. Otherwise the
    /// best node wins among those that have the networks or one of the volumes. Fails if there is none.
    pub(super) fn home_for_engine_networks(&self, spec: &ServiceSpec) -> Result<String, String> {
        if let Some(node_id) = self.node_of_volumes(spec) {
            return Ok(node_id.to_owned());
        }

        let networks = self.engine_networks(spec);
        let has_networks = |node: &Node| networks.iter().all(|network| network.is_on(&node.id));
        let is_suited = |node: &&Node| {
            node.fitness_for(spec) > Fitness::Unsuited
                && (has_networks(node) || self.has_volumes(spec, node))
        };
        // The lowest rank wins. `false` sorts before `true`, and each entry outweighs all later ones.
        let rank = |node: &&Node| {
            let id = Some(node.id.as_str());
            let would_move_service = id != self.present_node(spec);
            let shortcomings = [
                !self.has_volumes(spec, node),
                !has_networks(node),
                !self.meets_needs(spec, node),
                !node.gets_tasks_now(),
                would_move_service,
            ];

            // In a tie, spread the services of a group over the nodes, and then prefer the node with the project folder.
            let group_members_there = self.other_members_on(spec, node);
            let lacks_project_folder = id != self.cluster.local_node;
            (shortcomings, group_members_there, lacks_project_folder)
        };

        match self.cluster.nodes.iter().filter(is_suited).min_by_key(rank) {
            Some(node) => Ok(node.id.clone()),
            None => {
                let names = Vec::from_iter(networks.iter().map(|network| network.name));
                Err(format!(
                    "no node that is up and matches its constraints has {} in its Docker: run \
                     `docker network create NAME` on such a node",
                    names.join(" and ")
                ))
            }
        }
    }

    /// Whether a node has one of the named volumes of a service.
    fn has_volumes(&self, spec: &ServiceSpec, node: &Node) -> bool {
        let mounts = spec.task.iter().flat_map(|task| task.binding_mounts());
        let mut holders =
            mounts.filter_map(|mount| self.cluster.answers.volume_holders.get(&mount.source));

        holders.any(|nodes| nodes.ids.contains(&node.id))
    }

    /// Fails if the home of a service lacks one of its engine networks.
    pub(super) fn check_engine_networks(
        &self,
        spec: &ServiceSpec,
        home: &str,
    ) -> Result<(), String> {
        let Some(network) = self.network_missing_on(spec, home) else { return Ok(()) };

        Err(format!(
            "its data or its shared network keeps it on node {}, whose Docker lacks the external \
             network {network}: create the network there",
            self.node_name(home)
        ))
    }
}
