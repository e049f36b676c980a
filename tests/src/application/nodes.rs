//! The machines of a simulated cluster.

use std::{collections::BTreeMap, net::Ipv4Addr};

use protocol::{
    docker_api::VIEWER_PLUGIN,
    id::NodeId,
    objects::Node,
    overlay::DataPath,
    wire::{
        self, NodeRole,
        node_spec::{Availability, Membership},
    },
};

use crate::{fleet::agent_id, machine::node_id};

/// The address of a node is this address plus the number of the node.
const BASE_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 0);

/// The type and the name of each plugin of a node.
const PLUGINS: [(&str, &str); 5] = [
    ("Runtime", "process"),
    ("Runtime", "docker"),
    ("Network", "host"),
    ("Network", "bridge"),
    VIEWER_PLUGIN,
];

/// What the scheduler knows of a node. Every node runs processes and containers.
#[derive(Clone, Debug, Default)]
pub struct NodeProfile {
    /// The name by which scenarios refer to the node.
    pub hostname: String,
    /// Whether the node is a manager. A cluster has one to seven managers.
    pub is_manager: bool,
    /// For constraints on `node.labels`.
    pub labels: BTreeMap<String, String>,
    /// For constraints on `engine.labels`.
    pub engine_labels: BTreeMap<String, String>,
    /// What tasks can reserve.
    pub resources: wire::Resources,
    /// Its operating system and architecture.
    pub platform: wire::Platform,
    /// Whether it accepts tasks.
    pub availability: Availability,
    /// The ID of the node in a real cluster, if the profile was read from a list of its nodes.
    pub(crate) real_id: Option<String>,
}

impl NodeProfile {
    /// Returns `node-1`, `node-2` and so on, each with 4 processors and 8 GiB. The first three are
    /// managers; a cluster of one or two nodes has only one manager.
    ///
    /// ```
    /// let mut nodes = tests::application::NodeProfile::numbered(5);
    /// nodes[4].labels.insert("disk".into(), "ssd".into());
    /// assert!(nodes[2].is_manager && !nodes[3].is_manager);
    /// ```
    pub fn numbered(count: usize) -> Vec<Self> {
        let managers = if count >= 3 { 3 } else { 1 };
        let node = |number| Self {
            hostname: format!("node-{number}"),
            is_manager: number <= managers,
            resources: wire::Resources {
                nano_cpus: 4_000_000_000,
                memory_bytes: 8 << 30,
                generic: Vec::new(),
            },
            platform: wire::Platform { os: "linux".into(), architecture: "x86_64".into() },
            ..Self::default()
        };

        (1..=count).map(node).collect()
    }

    /// Returns the object that the managers store for this node once they have accepted it.
    pub(super) fn node(&self, id: &NodeId) -> Node {
        let role = if self.is_manager { NodeRole::Manager } else { NodeRole::Worker }.into();
        let spec = wire::NodeSpec {
            annotations: Some(wire::Annotations {
                labels: self.labels.clone(),
                ..Default::default()
            }),
            desired_role: role,
            membership: Membership::Accepted.into(),
            availability: self.availability.into(),
            ..Default::default()
        };

        wire::Node { id: id.to_string(), role, spec: Some(spec), ..Default::default() }.into()
    }

    /// Returns what the agent reports about this node. `number` gives the node an address of its
    /// own.
    pub(super) fn description(&self, number: u32) -> wire::NodeDescription {
        let mut description = wire::NodeDescription {
            hostname: self.hostname.clone(),
            platform: Some(self.platform.clone()),
            resources: Some(self.resources.clone()),
            engine: Some(self.engine(number)),
            ..Default::default()
        };
        // Without a version, the managers would take the node for a retired one, and give it no tasks.
        description.set_own_version();
        description
    }

    /// Describes an engine that runs processes and containers, and has working overlay networks.
    /// `number` gives the node an address of its own.
    fn engine(&self, number: u32) -> wire::EngineDescription {
        let address = Ipv4Addr::from_bits(BASE_ADDRESS.to_bits() + number);
        let mut labels = DataPath { address, mtu: 1_500, obstacle: None }.labels();

        // The labels that `swarmd` sets are left out: they describe faults of the real machine.
        let user_labels =
            self.engine_labels.clone().into_iter().filter(|(key, _)| !key.starts_with("swarm."));
        labels.extend(user_labels);

        let plugins = PLUGINS
            .map(|(kind, name)| wire::PluginDescription { r#type: kind.into(), name: name.into() });
        wire::EngineDescription { labels, plugins: plugins.into(), ..Default::default() }
    }
}

/// Returns the IDs that nodes have in the simulation, in the order of `nodes`. A worker's ID comes
/// from its position in the list. Managers are counted separately, because the n-th manager must
/// have the node ID of raft member n.
pub(crate) fn node_ids(nodes: &[NodeProfile]) -> impl Iterator<Item = NodeId> {
    let mut member = 0;
    nodes.iter().zip(1..).map(move |(node, number)| {
        if node.is_manager {
            member += 1;
            node_id(member).into()
        } else {
            agent_id(number)
        }
    })
}

/// Returns nodes as a client would list them. Each has its real ID if it has one, because the constraints in a
/// user's files name that ID.
pub(crate) fn listed_nodes(nodes: &[NodeProfile]) -> Vec<wire::Node> {
    let mut listed = Vec::new();
    for ((profile, id), number) in nodes.iter().zip(node_ids(nodes)).zip(1..) {
        let mut node = wire::Node::from(&profile.node(&id));
        node.description = Some(profile.description(number));
        if let Some(real_id) = &profile.real_id {
            node.id.clone_from(real_id);
        }
        listed.push(node);
    }
    listed
}
