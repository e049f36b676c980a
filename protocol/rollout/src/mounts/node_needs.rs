//! What a service needs its node to have: the addresses of its ports, and the absolute paths that it reads.

use std::fmt;

use protocol::{
    finding::FindingCode,
    local_volume::is_system_path,
    wire::{Node, ServiceSpec},
};

use super::{
    MountPlanner, bind_mounts,
    home::{can_run, has_address, is_active, port_addresses},
};
use crate::object::{listed, node};

/// Something that only some nodes may have.
#[derive(Clone, Copy)]
enum NodeNeed<'s> {
    Address(&'s str),
    Path(&'s str),
}

impl fmt::Display for NodeNeed<'_> {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => write!(output, "the address {address} of its port"),
            Self::Path(path) => write!(output, "{path}, which it mounts"),
        }
    }
}

impl MountPlanner<'_> {
    fn needs<'s>(&self, spec: &'s ServiceSpec) -> Vec<NodeNeed<'s>> {
        let mut needs = Vec::from_iter(port_addresses(spec).into_iter().map(NodeNeed::Address));

        for mount in bind_mounts(spec) {
            let is_only_read = self.sources.is_of_node(mount) && !self.sources.is_writable(mount);
            if is_only_read && !is_system_path(&mount.source) {
                needs.push(NodeNeed::Path(&mount.source));
            }
        }
        needs
    }

    /// Whether a node is known to lack something. The cluster knows one address of each node, so any node may have an
    /// address that is not among those.
    fn lacks(&self, node: &Node, need: NodeNeed<'_>) -> bool {
        match need {
            NodeNeed::Address(address) => {
                let is_known = self.cluster.nodes.iter().any(|other| has_address(other, address));
                is_known && !has_address(node, address)
            }
            NodeNeed::Path(path) => {
                let without_path = self.missing_paths.nodes.get(path);
                without_path.is_some_and(|nodes| nodes.ids.contains(&node.id))
            }
        }
    }

    /// Whether another node has the address of one of a service's ports, so that the service cannot start on this one.
    pub(super) fn lacks_port_address(&self, spec: &ServiceSpec, node: &Node) -> bool {
        port_addresses(spec).into_iter().any(|address| self.lacks(node, NodeNeed::Address(address)))
    }

    fn candidates(&self, spec: &ServiceSpec) -> Vec<&Node> {
        self.cluster.nodes.iter().filter(|node| can_run(node, spec)).collect()
    }

    /// Returns the node for a service that some of its nodes cannot satisfy. `None` if all or none of them can, or if its
    /// volumes keep it on one that cannot.
    pub(super) fn node_with_needs(&self, spec: &ServiceSpec) -> Option<&Node> {
        let needs = self.needs(spec);
        let candidates = self.candidates(spec);

        let mut suited = candidates.clone();
        suited.retain(|node| needs.iter().all(|need| !self.lacks(node, *need)));
        if suited.len() == candidates.len() {
            return None;
        }

        let suited_with_id = |id: &str| suited.iter().copied().find(|node| node.id == id);
        if let Some(node_id) = self.node_of_volumes(spec) {
            return suited_with_id(node_id);
        }

        let present = self.present_node(spec).and_then(suited_with_id);
        let local = self.cluster.local_node.and_then(suited_with_id);
        present.or(local).or_else(|| suited.iter().copied().find(|node| is_active(node)))
    }

    /// Returns the node on which all tasks of a deployed service run.
    pub(super) fn present_node(&self, spec: &ServiceSpec) -> Option<&str> {
        self.cluster.deployed.get(spec.name())?.node_id.as_deref()
    }

    /// Warns of each need that the home of a service lacks or, without a home, that any of its nodes lacks.
    pub(super) fn find_unmet_needs(&mut self, spec: &ServiceSpec, home: Option<&str>) {
        let mut nodes = self.candidates(spec);
        if let Some(only_node) = home.or(self.node_of_volumes(spec)) {
            nodes.retain(|node| node.id == only_node);
        }

        let mut findings = Vec::new();
        for need in self.needs(spec) {
            let lacking = nodes.iter().filter(|node| self.lacks(node, need));
            let names = Vec::from_iter(lacking.map(|lacking| node::name(lacking)));
            if names.is_empty() {
                continue;
            }

            let statement = format!("may run on {}, without {need}", listed(names));
            let finding = FindingCode::MissingOnNode.of_service(spec.name(), statement);
            findings.push(
                finding.with_remedy("provide that there, or choose the node with a constraint"),
            );
        }
        self.findings.append(&mut findings);
    }
}
