//! What a service needs its node to have: the addresses of its ports, and the absolute paths that it mounts.

use std::fmt;

use protocol::{
    finding::FindingCode,
    fitness::Fitness,
    local_volume::is_system_path,
    wire::{Mount, Node, ServiceSpec, node_status::State},
};

use super::{
    MountPlanner,
    home::{has_address, is_spread, port_addresses},
};
use rollout::object::{listed, node};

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

/// What the needs of a service mean for the choice of its node.
pub(super) enum NeedsVerdict<'n> {
    /// They choose no node: all nodes or none have what it needs, its volumes keep it on a node without that, or its
    /// replicas can spread. A warning names what is missing.
    NoChoice,
    /// It already runs on this node, which has what it needs.
    Stays(&'n Node),
    /// It must go to this node.
    GoesTo(&'n Node),
}

impl MountPlanner<'_> {
    fn needs<'s>(&self, spec: &'s ServiceSpec) -> Vec<NodeNeed<'s>> {
        let mut needs = Vec::from_iter(port_addresses(spec).into_iter().map(NodeNeed::Address));

        for mount in spec.bind_mounts() {
            let is_data_of_node = self.sources.is_of_node(mount) && !is_system_path(&mount.source);
            let is_needed = !self.sources.is_writable(mount) || self.has_earlier_data(mount, spec);
            if is_data_of_node && is_needed {
                needs.push(NodeNeed::Path(&mount.source));
            }
        }
        needs
    }

    /// Whether a node has a writable path that is new to the project. If none has it, any node can create it.
    fn has_earlier_data(&self, mount: &Mount, spec: &ServiceSpec) -> bool {
        let is_new = self.recorded_place(mount).is_none() && !is_spread(spec);
        is_new && !self.nodes_with_path(&mount.source).is_empty()
    }

    /// Returns the IDs of the nodes that have confirmed a path, the oldest first.
    pub(super) fn nodes_with_path(&self, path: &str) -> Vec<&str> {
        let Some(missing) = &self.cluster.answers.missing_paths else { return Vec::new() };
        let Some(lacking) = missing.nodes.get(path) else { return Vec::new() };

        let has_path = |node: &&Node| {
            let is_asked =
                node.status.as_ref().is_some_and(|status| status.state() == State::Ready);
            is_asked
                && !missing.silent_node_ids.contains(&node.id)
                && !lacking.ids.contains(&node.id)
        };
        self.cluster.nodes.iter().filter(has_path).map(|node| node.id.as_str()).collect()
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
                let missing = self.cluster.answers.missing_paths.as_ref();
                let without_path = missing.and_then(|missing| missing.nodes.get(path));
                without_path.is_some_and(|nodes| nodes.ids.contains(&node.id))
            }
        }
    }

    /// Whether another node has the address of one of a service's ports, so that the service cannot start on this one.
    pub(super) fn lacks_port_address(&self, spec: &ServiceSpec, node: &Node) -> bool {
        port_addresses(spec).into_iter().any(|address| self.lacks(node, NodeNeed::Address(address)))
    }

    pub(super) fn meets_needs(&self, spec: &ServiceSpec, node: &Node) -> bool {
        self.needs(spec).into_iter().all(|need| !self.lacks(node, need))
    }

    pub(super) fn candidates(&self, spec: &ServiceSpec) -> Vec<&Node> {
        self.cluster
            .nodes
            .iter()
            .filter(|node| node.fitness_for(spec) >= Fitness::StartsLater)
            .collect()
    }

    /// Chooses a node for a service if only some of its nodes have what it needs.
    pub(super) fn judge_needs(&self, spec: &ServiceSpec) -> NeedsVerdict<'_> {
        let candidates = self.candidates(spec);

        let mut suited = candidates.clone();
        suited.retain(|node| self.meets_needs(spec, node));
        let can_spread = spec.replicas() > Some(1) && suited.len() > 1;
        if suited.len() == candidates.len() || can_spread {
            return NeedsVerdict::NoChoice;
        }

        let present_node = self.present_node(spec);
        if let Some(node) = suited.iter().find(|node| present_node == Some(&node.id)) {
            return NeedsVerdict::Stays(node);
        }

        if let Some(node_id) = self.node_of_volumes(spec) {
            suited.retain(|node| node.id == node_id);
        }
        self.best_new_node(spec, suited).map_or(NeedsVerdict::NoChoice, NeedsVerdict::GoesTo)
    }

    /// Prefers a node that has confirmed its paths, then one without other members of the service's group, then the node
    /// with the project's folder, and then the oldest.
    fn best_new_node<'n>(&self, spec: &ServiceSpec, suited: Vec<&'n Node>) -> Option<&'n Node> {
        let is_local = |node: &Node| self.cluster.local_node == Some(&node.id);
        let usable = suited.into_iter().filter(|node| node.gets_tasks_now() || is_local(node));

        let missing = self.cluster.answers.missing_paths.as_ref();
        usable.min_by_key(|node| {
            let is_silent =
                missing.is_some_and(|missing| missing.silent_node_ids.contains(&node.id));
            (is_silent, self.other_members_on(spec, node), !is_local(node))
        })
    }

    /// Returns how many other members of a service's group are pinned to a node, or run there.
    pub(super) fn other_members_on(&self, spec: &ServiceSpec, node: &Node) -> usize {
        let Some(members) = spec.group().and_then(|group| self.group_members.get(group)) else {
            return 0;
        };
        let is_on_node = |member: &String| {
            let running_on = self.cluster.deployed.get(member).and_then(|one| one.node_id.as_ref());
            self.plan.record.homes.get(member) == Some(&node.id) || running_on == Some(&node.id)
        };

        members.iter().filter(|member| *member != spec.name() && is_on_node(member)).count()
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
            findings.push(finding.with_remedy("add a constraint that selects only suitable nodes"));
        }
        self.findings.append(&mut findings);
    }
}
