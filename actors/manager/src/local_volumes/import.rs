//! Fills a volume from the archive that a client sends. An import ends with its call.

use std::slice;

use actors_placement::bindings::{MAIN, VolumeUser, binding, of_volume, record};
use actors_sessions::{exec::HoldLease, node_calls::ReceiveVolume};
use actors_state::store::View;
use futures_util::{
    StreamExt,
    future::try_join,
    stream::{self, BoxStream},
};
use protocol::{
    image::is_host,
    local_volume::{DOCKER, PROCESS},
    swarm::{ArchivePart, ImportVolumeRequest, LocalVolume, VolumeRecord},
};
use tokio::sync::mpsc;

use super::{calls::VolumeCalls, logic::refused};
use crate::control::Error;

impl VolumeCalls {
    /// Fills a new or empty volume. Returns the message for the operator.
    pub async fn import(
        mut self,
        request: ImportVolumeRequest,
        parts: BoxStream<'static, ArchivePart>,
    ) -> Result<String, Error> {
        let lease = self.lease(&request.name)?;
        let volume = self.imported_copy(&request).await?;

        let archive = stream::iter(request.part).chain(parts).boxed();
        let (sender, receiver) = mpsc::channel(1);
        let received = self.receive(ReceiveVolume { volume, aside_name: None }, receiver);
        let passed = pass_archive(archive, &sender, &lease);
        self.while_leased(&lease, try_join(received, passed)).await?;

        self.accept_imported_copy(&request.name, &request.node_id).await?;
        self.record_import(request.name, &request.node_id).await
    }

    /// Returns the copy that a request fills. Without an executor, the node selects one.
    async fn imported_copy(&self, request: &ImportVolumeRequest) -> Result<LocalVolume, Error> {
        let existing = self.find(&request.node_id, slice::from_ref(&request.name)).await?.pop();

        let executor = if !request.executor.is_empty() {
            request.executor.clone()
        } else if let Some(executor) = executor_of_users(&self.store.view(), &request.name) {
            executor.to_owned()
        } else {
            existing.map(|copy| copy.executor).unwrap_or_default()
        };

        Ok(LocalVolume {
            name: request.name.clone(),
            node_id: request.node_id.clone(),
            executor,
            ..Default::default()
        })
    }

    /// Ends the permission of a released volume to start empty, now that it has data again. Returns the message for the
    /// operator.
    async fn record_import(&self, name: String, node_id: &str) -> Result<String, Error> {
        let view = self.store.view();
        let node = view.node_name(node_id);
        let message = format!("imported {name} on {node}");

        if binding(&view, &name, MAIN).is_some_and(|main| main.node_id != node_id) {
            return Ok(format!(
                "{message}; its tasks use another copy until `swarmctl volume use {name} --node {node}`"
            ));
        }

        if record(&view, &name).is_released {
            self.write(move |tx| {
                Ok(tx.put_state(&name, &VolumeRecord { is_released: false, ..record(tx, &name) })?)
            })
            .await?;
        }
        Ok(message)
    }
}

/// Passes the client's archive on, up to its last part. If the node stops reading, its own call reports why.
async fn pass_archive(
    mut archive: BoxStream<'static, ArchivePart>,
    node: &mpsc::Sender<ArchivePart>,
    lease: &HoldLease,
) -> Result<(), Error> {
    while let Some(part) = archive.next().await {
        lease.renew();

        let is_last = part.checksum.is_some();
        if node.send(part).await.is_err() || is_last {
            return Ok(());
        }
    }
    Err(refused("the archive is incomplete"))
}

/// Returns the executor that runs the services which mount a volume.
fn executor_of_users(view: &View, volume: &str) -> Option<&'static str> {
    let bound = of_volume(view, volume).filter_map(|(user, _)| VolumeUser::named(view, user));
    let first_slots = view.services().filter_map(|service| VolumeUser::in_slot(view, service, 1));
    let user = bound.chain(first_slots).find(|user| user.mounts(volume))?;

    Some(if is_host(&user.service.spec.container()?.image) { PROCESS } else { DOCKER })
}
