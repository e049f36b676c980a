//! What `swarmd inspect --recovery-file --format json` tells programs about the newest backup.

use std::collections::BTreeMap;

use actors_state::store::View;
use anyhow::Result;
use node_transport::identity::CertificateChain;
use prost_types::Timestamp;
use protocol::{
    objects::Node,
    swarm::{BackupHeader, BackupSet, backup_set::Kind},
    wire::NodeRole,
};
use serde::Serialize;

use super::{newest_backup::NewestBackup, old_cluster::manager_addresses};

#[derive(Serialize)]
pub(super) struct BackupOverview {
    cluster_id: String,
    saved_at: String,
    saved_at_milliseconds: i64,
    snapshot_id: String,
    is_of_release_0_6: bool,
    /// The node that a restored manager will be.
    manager_node_id: String,
    answering_managers: Vec<String>,
    nodes: Vec<SavedNode>,
    sets: Vec<SavedSet>,
}

#[derive(Serialize)]
struct SavedNode {
    id: String,
    hostname: String,
    role: String,
    availability: String,
    address: String,
    manager_address: Option<String>,
    labels: BTreeMap<String, String>,
}

#[derive(Serialize)]
struct SavedSet {
    label: String,
    complete_at_milliseconds: Option<i64>,
    unsaved: Vec<String>,
}

impl BackupOverview {
    pub(super) fn new(
        backup: &NewestBackup,
        header: &BackupHeader,
        view: &View,
        answering_managers: Vec<String>,
    ) -> Result<Self> {
        let time = header.created_at.unwrap_or_default();
        let addresses = backup.manager_addresses();

        let mut sets = Vec::new();
        for set in view.all_states::<BackupSet>() {
            let has_data = !set.items.is_empty() || !set.unsaved.is_empty();
            if set.kind() != Kind::Cluster && has_data {
                sets.push(SavedSet {
                    label: set.label(),
                    complete_at_milliseconds: set.complete_at(),
                    unsaved: set.unsaved,
                });
            }
        }

        Ok(Self {
            cluster_id: header.cluster_id.clone(),
            saved_at: Timestamp { nanos: 0, ..time }.to_string(),
            saved_at_milliseconds: time.seconds * 1000 + i64::from(time.nanos / 1_000_000),
            snapshot_id: backup.snapshot_id.clone(),
            is_of_release_0_6: backup.state.is_none(),
            manager_node_id: CertificateChain::parse(&header.certificate)?
                .subject
                .node_id
                .to_string(),
            answering_managers,
            nodes: view.nodes().map(|node| SavedNode::new(node, &addresses)).collect(),
            sets,
        })
    }
}

impl SavedNode {
    fn new(node: &Node, addresses: &BTreeMap<String, String>) -> Self {
        let role = NodeRole::try_from(node.role).unwrap_or_default();
        let annotations = node.spec.annotations.as_ref();

        Self {
            id: node.id.to_string(),
            hostname: node.hostname().to_owned(),
            role: role.as_str_name().to_lowercase(),
            availability: node.spec.availability().as_str_name().to_lowercase(),
            address: node.status.addr.clone(),
            manager_address: manager_addresses(node, addresses).into_iter().next(),
            labels: annotations.map(|annotations| annotations.labels.clone()).unwrap_or_default(),
        }
    }
}
