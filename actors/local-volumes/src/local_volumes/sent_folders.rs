//! Asks the nodes that have the volume of a sent folder how it relates to the folder of a client.

use std::{collections::BTreeSet, time::Duration};

use actors_loops::orchestrator::task::is_wanted;
use actors_placement::bindings::of_volume;
use actors_state::store::View;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use prost::Message;
use protocol::{
    id::NodeId,
    local_volume::{ArchiveChecksum, PART_BYTES_MAX},
    sent_folder::RULES_BYTES_MAX,
    swarm::{ArchivePart, CompareFolderRequest, CompareFolderResponse, FolderComparison},
};
use tokio::time::timeout;

use super::{VolumeCalls, logic::requests::check_name};
use crate::control::Error;

/// How long a node may take. It reads all files that were sent.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(300);

/// How many nodes are asked at once. Only the folder of a global service is on more than one.
const CONCURRENT_CALLS_MAX: usize = 16;

impl VolumeCalls {
    /// Returns the comparison of each node. A node that cannot answer has the state `UNKNOWN`.
    pub async fn compare_folder(
        self,
        request: CompareFolderRequest,
    ) -> Result<CompareFolderResponse, Error> {
        self.ask_nodes(CompareFolderRequest { is_preview: false, ..request }, Bytes::new()).await
    }

    /// The same with the encoded listing of the client, so that each node decides about each file.
    pub async fn preview_merge(
        self,
        request: CompareFolderRequest,
        listing: Bytes,
    ) -> Result<CompareFolderResponse, Error> {
        self.ask_nodes(CompareFolderRequest { is_preview: true, ..request }, listing).await
    }

    async fn ask_nodes(
        self,
        request: CompareFolderRequest,
        listing: Bytes,
    ) -> Result<CompareFolderResponse, Error> {
        if request.rules.as_ref().is_some_and(|rules| rules.encoded_len() > RULES_BYTES_MAX) {
            return Err(Error::invalid(
                "the .gitignore files of the folder are too large: shorten them",
            ));
        }
        check_name(&request.volume)?;
        let view = self.store.view();

        let mut calls = Vec::new();
        for node in nodes_with(&view, &request.volume) {
            calls.push(self.compare_on(&view, node, request.clone(), &listing));
        }
        let copies = stream::iter(calls).buffered(CONCURRENT_CALLS_MAX).collect().await;
        Ok(CompareFolderResponse { copies })
    }

    async fn compare_on(
        &self,
        view: &View,
        node: NodeId,
        request: CompareFolderRequest,
        listing: &Bytes,
    ) -> FolderComparison {
        let node_name = view.node_name(node.as_str()).to_owned();
        let unknown = |failure| FolderComparison { failure, ..Default::default() };

        if let Err(reason) = view.node_program(node.as_str()).check_extensions() {
            let failure = format!("node {node_name} cannot compare folders: {reason}");
            return FolderComparison { node_name, ..unknown(failure) };
        }

        let parts = if request.is_preview { in_parts(listing) } else { Vec::new() };
        let nodes = self.nodes();
        let call = nodes.upload(view, &node, request, stream::iter(parts).boxed());
        let comparison = match timeout(ANSWER_TIMEOUT, call).await {
            Ok(Ok(comparison)) => comparison.unwrap_or_default(),
            Ok(Err(error)) => unknown(error.to_string()),
            Err(_) => unknown(format!("node {node_name} did not answer in time")),
        };
        FolderComparison { node_name, ..comparison }
    }
}

/// Returns the nodes to which a volume is bound, and those on which services without bindings mount it.
fn nodes_with(view: &View, volume: &str) -> BTreeSet<NodeId> {
    let mut nodes: BTreeSet<NodeId> =
        of_volume(view, volume).map(|(_, binding)| binding.node_id.as_str().into()).collect();

    if nodes.is_empty() {
        let users = view.services().filter(|service| {
            let mut mounts = service.spec.container().into_iter().flat_map(|spec| &spec.mounts);
            mounts.any(|mount| mount.source == volume)
        });
        let tasks = users.flat_map(|service| view.tasks_of_service(&service.id));
        nodes.extend(tasks.filter(|task| is_wanted(task)).map(|task| task.node_id.clone()));
    }
    nodes.retain(|node| view.node(node).is_some());
    nodes
}

/// Cuts a listing into messages for a node. The last one is empty, and has the checksum.
fn in_parts(listing: &Bytes) -> Vec<ArchivePart> {
    let mut checksum = ArchiveChecksum::default();

    let pieces = listing.chunks(PART_BYTES_MAX).map(|piece| listing.slice_ref(piece));
    pieces.chain([Bytes::new()]).map(|piece| checksum.part(piece)).collect()
}
