//! The machines of a simulated cluster.

use std::{collections::BTreeMap, net::Ipv4Addr};

use anyhow::{Context, Result, ensure};
use protocol::{
    docker_api::VIEWER_PLUGIN,
    id::NodeId,
    objects::Node,
    overlay::DataPath,
    wire::{
        self, NodeRole,
        generic_resource::Resource,
        node_spec::{Availability, Membership},
    },
};
use serde_json::Value;

use crate::{cluster::MACHINES, fleet::agent_id, machine::node_id};

/// What the scheduler knows of a node. Every node runs processes and containers.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct NodeProfile {
    /// The name by which scenarios call it.
    pub hostname: String,
    /// A cluster has one to seven managers.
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
    /// Its ID in a real cluster.
    pub(crate) real_id: String,
}

impl NodeProfile {
    /// `node-1` and so on, each with 4 processors and 8 GiB. The first three are managers, or one of fewer.
    ///
    /// ```
    /// let mut nodes = tests::application::NodeProfile::numbered(5);
    /// nodes[4].labels.insert("disk".into(), "ssd".into());
    /// assert!(nodes[2].is_manager && !nodes[3].is_manager);
    /// ```
    pub fn numbered(count: usize) -> Vec<Self> {
        let node = |number| Self {
            hostname: format!("node-{number}"),
            is_manager: number == 1 || count >= 3 && number <= 3,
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

    /// Reads the output of `swarmctl node ls --format json`. Nodes that are down count as ready.
    pub fn from_json(text: &str) -> Result<Vec<Self>> {
        let listed: Vec<Value> = serde_json::from_str(text.trim_start_matches('\u{feff}'))?;
        let mut nodes = Vec::<Self>::new();
        for node in &listed {
            let (spec, description) = (&node["spec"], &node["description"]);
            let (resources, platform) = (&description["resources"], &description["platform"]);
            let hostname =
                description["hostname"].as_str().context("a node has no description.hostname")?;
            ensure!(
                nodes.iter().all(|it| it.hostname != hostname),
                "two nodes are called {hostname:?}: rename one"
            );
            nodes.push(Self {
                hostname: hostname.to_owned(),
                is_manager: spec["desired_role"] == "MANAGER",
                labels: pairs(&spec["annotations"]["labels"]),
                engine_labels: pairs(&description["engine"]["labels"]),
                resources: wire::Resources {
                    nano_cpus: resources["nano_cpus"].as_i64().unwrap_or_default(),
                    memory_bytes: resources["memory_bytes"].as_i64().unwrap_or_default(),
                    generic: resources["generic"]
                        .as_array()
                        .into_iter()
                        .flatten()
                        .map(generic)
                        .collect(),
                },
                platform: wire::Platform {
                    os: text_of(&platform["os"]),
                    architecture: text_of(&platform["architecture"]),
                },
                availability: Availability::from_str_name(&text_of(&spec["availability"]))
                    .unwrap_or_default(),
                real_id: text_of(&node["id"]),
            });
        }
        let managers = nodes.iter().filter(|it| it.is_manager).count() as u64;
        ensure!(
            (1..=MACHINES).contains(&managers),
            "it has {managers} managers, and needs 1 to {MACHINES}"
        );
        Ok(nodes)
    }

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

    pub(super) fn description(&self, number: u32) -> wire::NodeDescription {
        let mut labels = DataPath {
            address: Ipv4Addr::from_bits(0xc612_0000 + number),
            mtu: 1_500,
            obstacle: None,
        }
        .labels();
        // Those of `swarmd` describe the faults of the real machine.
        labels.extend(
            self.engine_labels.clone().into_iter().filter(|(key, _)| !key.starts_with("swarm.")),
        );
        let plugins = [
            ("Runtime", "process"),
            ("Runtime", "docker"),
            ("Network", "host"),
            ("Network", "bridge"),
            VIEWER_PLUGIN,
        ];
        let plugins = plugins
            .map(|(kind, name)| wire::PluginDescription { r#type: kind.into(), name: name.into() })
            .into();
        let mut description = wire::NodeDescription {
            hostname: self.hostname.clone(),
            platform: Some(self.platform.clone()),
            resources: Some(self.resources.clone()),
            engine: Some(wire::EngineDescription { labels, plugins, ..Default::default() }),
            ..Default::default()
        };
        description.set_own_version();
        description
    }
}

/// The IDs that nodes have in the simulation.
pub(crate) fn node_ids(nodes: &[NodeProfile]) -> impl Iterator<Item = NodeId> {
    let mut managers = 0;
    nodes.iter().zip(1..).map(move |(node, number)| {
        managers += u64::from(node.is_manager);
        if node.is_manager { node_id(managers).into() } else { agent_id(number) }
    })
}

fn text_of(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn pairs(value: &Value) -> BTreeMap<String, String> {
    value
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, value)| (key.clone(), text_of(value)))
        .collect()
}

fn generic(value: &Value) -> wire::GenericResource {
    let (named, counted) = (&value["named_resource_spec"], &value["discrete_resource_spec"]);
    let resource = match counted["value"].as_i64() {
        Some(value) => Resource::DiscreteResourceSpec(wire::DiscreteGenericResource {
            kind: text_of(&counted["kind"]),
            value,
        }),
        None => Resource::NamedResourceSpec(wire::NamedGenericResource {
            kind: text_of(&named["kind"]),
            value: text_of(&named["value"]),
        }),
    };
    wire::GenericResource { resource: Some(resource) }
}
