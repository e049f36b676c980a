//! The cluster from which a backup comes, and which may still run: whether its managers answer, and how a rehearsal is kept
//! away from its machines.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use actors_state::store::View;
use anyhow::{Context, Result};
use futures_util::future::join_all;
use node_transport::{
    identity::{anonymous_config, certificates},
    remote::{DialError, ExpectedPeer, dial},
};
use protocol::{
    objects::Node,
    overlay::DataPath,
    wire::{NodeRole, StoreSnapshot},
};

/// The port of a manager whose address is not in the backup.
const DEFAULT_PORT: u16 = 4242;

/// Begins the labels in which a node reports how other machines reach its containers.
const DATA_PATH_LABELS: &str = "swarm.overlay";

/// Returns the addresses at which a node may serve as a manager; none for a worker.
pub(super) fn manager_addresses(node: &Node, saved: &BTreeMap<String, String>) -> Vec<String> {
    let port = match saved.get(node.id.as_str()) {
        Some(address) => match address.parse::<SocketAddr>() {
            Ok(wildcard) if wildcard.ip().is_unspecified() => wildcard.port(),
            Ok(_) | Err(_) => return vec![address.clone()],
        },
        None if node.role == i32::from(NodeRole::Manager) => DEFAULT_PORT,
        None => return Vec::new(),
    };

    // The leader sees its own node at a loopback address, which on this machine means another node.
    let seen = node.status.addr.parse::<IpAddr>().ok();
    let data_path = node.description.as_deref().and_then(DataPath::of);
    let mut ips = Vec::from_iter(seen.into_iter().chain(data_path.map(|path| path.address.into())));
    ips.retain(|ip| !ip.is_loopback() && !ip.is_unspecified());
    ips.dedup();

    ips.into_iter().map(|ip| SocketAddr::new(ip, port).to_string()).collect()
}

/// Returns the saved addresses at which a manager of this cluster answers, or one of a cluster that was rebuilt from it.
pub(super) async fn answering_managers(
    view: &View,
    saved: &BTreeMap<String, String>,
) -> Result<Vec<String>> {
    let cluster = view.default_cluster().context("the backup has no cluster object")?;
    let roots = certificates(&cluster.root_ca.ca_cert)?;
    let verifying = anonymous_config(Some(&roots))?;
    let trusting = anonymous_config(None)?;

    let answers = async |address: &String| {
        match dial(address, ExpectedPeer::Manager, verifying.clone()).await {
            Ok(_) => true,
            // The root may have been rotated since the backup. The IDs of nodes are random.
            Err(DialError::Handshake { .. } | DialError::Clock { .. }) => {
                let connection = dial(address, ExpectedPeer::Manager, trusting.clone()).await;
                let node_id = connection.ok().and_then(|connection| connection.node_id);
                node_id.is_some_and(|id| view.node(&id).is_some())
            }
            Err(_) => false,
        }
    };

    let addresses =
        BTreeSet::from_iter(view.nodes().flat_map(|node| manager_addresses(node, saved)));
    let results = join_all(addresses.iter().map(answers)).await;
    let answering = addresses.iter().zip(results).filter(|(_, has_answered)| *has_answered);
    Ok(answering.map(|(address, _)| address.clone()).collect())
}

/// Removes every address of a machine. A rehearsal would otherwise pass connections to the tasks of the real cluster, and join
/// its overlay networks. A node reports its addresses again when it registers.
pub(super) fn forget_addresses(objects: &mut StoreSnapshot) {
    for node in &mut objects.nodes {
        if let Some(status) = &mut node.status {
            status.addr.clear();
        }
        if let Some(description) = &mut node.description {
            description.addresses.clear();
            if let Some(engine) = &mut description.engine {
                engine.labels.retain(|name, _| !name.starts_with(DATA_PATH_LABELS));
            }
        }
    }

    let statuses = objects.tasks.iter_mut().filter_map(|task| task.status.as_mut());
    for ports in statuses.filter_map(|status| status.port_status.as_mut()) {
        ports.relay.clear();
        ports.http_relay.clear();
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use protocol::wire::{
        self, EngineDescription, NodeDescription, NodeStatus, PortStatus, TaskStatus,
    };

    use super::*;

    fn node(role: NodeRole, seen: &str) -> wire::Node {
        let data_path = DataPath { address: [192, 0, 2, 7].into(), mtu: 1500, obstacle: None };
        let engine = EngineDescription { labels: data_path.labels(), ..Default::default() };
        let description = NodeDescription {
            engine: Some(engine),
            addresses: vec!["192.0.2.8".into()],
            ..Default::default()
        };

        wire::Node {
            id: "n1".into(),
            role: role.into(),
            status: Some(NodeStatus { addr: seen.into(), ..Default::default() }),
            description: Some(description),
            ..Default::default()
        }
    }

    #[test]
    fn manager_without_a_usable_saved_address_is_sought_at_those_of_its_node() {
        for (role, seen, saved, expected) in [
            (NodeRole::Manager, "192.0.2.1", Some("m1:99"), &["m1:99"][..]),
            (NodeRole::Manager, "127.0.0.1", Some("0.0.0.0:99"), &["192.0.2.7:99"]),
            (NodeRole::Manager, "192.0.2.1", None, &["192.0.2.1:4242", "192.0.2.7:4242"]),
            (NodeRole::Worker, "192.0.2.1", None, &[]),
        ] {
            let saved = BTreeMap::from_iter(saved.map(|address| ("n1".into(), address.into())));

            assert_eq!(manager_addresses(&node(role, seen).into(), &saved), expected);
        }
    }

    #[test]
    fn rehearsal_knows_no_address_of_a_real_machine() {
        let ports = PortStatus {
            relay: "192.0.2.1:4000".into(),
            http_relay: "192.0.2.1:4001".into(),
            ..Default::default()
        };
        let status = TaskStatus { port_status: Some(ports), ..Default::default() };
        let mut objects = StoreSnapshot {
            nodes: vec![node(NodeRole::Worker, "192.0.2.1")],
            tasks: vec![wire::Task { status: Some(status), ..Default::default() }],
            ..Default::default()
        };

        forget_addresses(&mut objects);

        assert!(!String::from_utf8_lossy(&objects.encode_to_vec()).contains("192.0.2."));
    }
}
