//! Reads the profiles of nodes from the list of a real cluster.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use protocol::wire::{self, generic_resource::Resource, node_spec::Availability};
use serde_json::Value;

use super::NodeProfile;
use crate::cluster::MACHINES;

const BYTE_ORDER_MARK: char = '\u{feff}';

impl NodeProfile {
    /// Reads the output of `swarmctl node ls --format json`. The states of the nodes are ignored,
    /// so a node that is down in the real cluster is ready in the simulation.
    pub fn from_json(text: &str) -> Result<Vec<Self>> {
        let listed: Vec<Value> = serde_json::from_str(text.trim_start_matches(BYTE_ORDER_MARK))?;

        let mut nodes = Vec::<Self>::new();
        for entry in &listed {
            let node = read_node(entry)?;
            let is_unique = nodes.iter().all(|other| other.hostname != node.hostname);
            ensure!(is_unique, "two nodes are called {:?}: rename one", node.hostname);
            nodes.push(node);
        }

        let managers = nodes.iter().filter(|node| node.is_manager).count() as u64;
        ensure!(
            (1..=MACHINES).contains(&managers),
            "it has {managers} managers, and needs 1 to {MACHINES}"
        );
        Ok(nodes)
    }
}

/// Reads one entry of the list. Only the hostname is required, because `sim --trial` and the report
/// identify nodes by their hostnames.
fn read_node(node: &Value) -> Result<NodeProfile> {
    let spec = &node["spec"];
    let description = &node["description"];
    let platform = &description["platform"];
    let hostname =
        description["hostname"].as_str().context("a node has no description.hostname")?;
    let availability = Availability::from_str_name(&text_or_empty(&spec["availability"]));

    Ok(NodeProfile {
        hostname: hostname.to_owned(),
        is_manager: spec["desired_role"] == "MANAGER",
        labels: read_labels(&spec["annotations"]["labels"]),
        engine_labels: read_labels(&description["engine"]["labels"]),
        resources: read_resources(&description["resources"]),
        platform: wire::Platform {
            os: text_or_empty(&platform["os"]),
            architecture: text_or_empty(&platform["architecture"]),
        },
        availability: availability.unwrap_or_default(),
        real_id: node["id"].as_str().filter(|id| !id.is_empty()).map(str::to_owned),
    })
}

fn read_labels(labels: &Value) -> BTreeMap<String, String> {
    let Some(labels) = labels.as_object() else { return BTreeMap::new() };
    labels.iter().map(|(key, value)| (key.clone(), text_or_empty(value))).collect()
}

/// Reads what tasks can reserve on a node. A missing amount is zero.
fn read_resources(resources: &Value) -> wire::Resources {
    let generic = resources["generic"].as_array().into_iter().flatten();
    wire::Resources {
        nano_cpus: resources["nano_cpus"].as_i64().unwrap_or_default(),
        memory_bytes: resources["memory_bytes"].as_i64().unwrap_or_default(),
        generic: generic.map(read_generic_resource).collect(),
    }
}

/// Reads a resource that is either counted, such as `gpu=2`, or named, such as `gpu=first`.
fn read_generic_resource(resource: &Value) -> wire::GenericResource {
    let counted = &resource["discrete_resource_spec"];
    let named = &resource["named_resource_spec"];

    let resource = match counted["value"].as_i64() {
        Some(value) => Resource::DiscreteResourceSpec(wire::DiscreteGenericResource {
            kind: text_or_empty(&counted["kind"]),
            value,
        }),
        None => Resource::NamedResourceSpec(wire::NamedGenericResource {
            kind: text_or_empty(&named["kind"]),
            value: text_or_empty(&named["value"]),
        }),
    };
    wire::GenericResource { resource: Some(resource) }
}

fn text_or_empty(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
