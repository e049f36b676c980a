//! Fills a volume from the archive that a client sends. An import ends with its call.

use std::{future::ready, slice};

use actors_placement::bindings::{
    MAIN, VolumeUser, binding, copies, of_volume, project_paths, remedies::node_argument,
};
use actors_sessions::{exec::HoldLease, node_calls::ReceiveVolume};
use actors_state::store::View;
use futures_util::{
    StreamExt,
    future::try_join,
    stream::{self, BoxStream},
};
use project_plan::revision::emptying_import;
use protocol::{
    image::is_host,
    local_volume::{DOCKER, PROCESS},
    remedy,
    swarm::{ArchivePart, ImportVolumeRequest, LocalVolume},
};
use tokio::sync::mpsc;

use super::{
    calls::VolumeCalls,
    logic::{
        backup::restore::check_no_newer_copy,
        group::VolumeGroup,
        refused,
        transfer::{accept_import, aside_name, check_import},
    },
};
use crate::control::Error;

impl VolumeCalls {
    /// Fills a new or empty volume, or with `replace` any volume. Returns the message for the operator.
    pub async fn import(
        self,
        request: ImportVolumeRequest,
        parts: BoxStream<'static, ArchivePart>,
    ) -> Result<String, Error> {
        check_import(&self.store.view(), &request.name, &request.node_id)?;
        self.fill(request, parts).await
    }

    async fn fill(
        mut self,
        request: ImportVolumeRequest,
        parts: BoxStream<'static, ArchivePart>,
    ) -> Result<String, Error> {
        let lease = self.lease(&request.name)?;
        let volume = self.imported_copy(&request).await?;
        let ImportVolumeRequest { name, node_id, replace, part, .. } = request;
        if !replace {
            self.wait_for_reports(slice::from_ref(&name)).await;
        }

        let group = VolumeGroup::single(&self.store.view(), &name, &node_id);
        group.check_free(&self.store.view())?;
        let is_bound = copies::is_bound(&self.store.view(), &name, &node_id);
        if is_bound && !replace {
            check_no_newer_copy(
                &self.store.view(),
                &group,
                "--replace makes the archive the newest copy",
            )?;
        }
        let stops_tasks = is_bound && replace;

        let mut archive = stream::iter(part).chain(parts).boxed();
        let receive =
            ReceiveVolume { volume, aside_name: replace.then(|| aside_name(&name, &lease.id)) };
        let work = async {
            if stops_tasks {
                self.stop_tasks(&group, &lease).await?;
            }
            self.receive_from_client(receive, &mut archive, &lease, ready(Ok(()))).await
        };
        let earlier_files = self.while_leased(&lease, work).await?;

        let hold_id = stops_tasks.then(|| lease.id.clone());
        let superseded =
            self.write(move |tx| accept_import(tx, &group, hold_id.as_deref())).await?;
        self.wait_for_marks(slice::from_ref(&name)).await;

        let mut clauses = vec![describe_import(&self.store.view(), &name, &node_id)];
        clauses.extend(earlier_files);
        clauses.extend(superseded);
        Ok(clauses.join("; "))
    }

    /// Sets the files of a copy aside. Returns the message for the operator, which names the volume that has them now.
    pub(crate) async fn empty(self, copy: LocalVolume) -> Result<String, Error> {
        let (request, parts) = emptying_import(copy);
        let message = self.fill(request, stream::iter(parts).boxed()).await?;
        Ok(message.replacen("imported", "emptied", 1))
    }

    /// Has a node fill a volume from the next archive of a client. If the volume had files, says where they are now.
    /// The node replaces nothing until `before_end` has succeeded.
    pub(super) async fn receive_from_client(
        &self,
        request: ReceiveVolume,
        archives: &mut BoxStream<'static, ArchivePart>,
        lease: &HoldLease,
        before_end: impl Future<Output = Result<(), Error>>,
    ) -> Result<Option<String>, Error> {
        let name = request.volume.name.clone();
        let (sender, receiver) = mpsc::channel(1);
        let passing = pass_archive(archives, &sender, lease, before_end);
        let (set_aside, ()) = try_join(self.receive(request, receiver), passing).await?;

        Ok(set_aside.map(|aside| describe_set_aside(&name, &aside)))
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
}

/// Says where a node has put the earlier files of a volume.
pub(super) fn describe_set_aside(name: &str, aside: &LocalVolume) -> String {
    let place = if aside.path.is_empty() {
        format!("the volume {}", aside.name)
    } else {
        format!("in {}", aside.path)
    };
    format!("the earlier files of {name} are now {place}")
}

/// Says where a volume was imported, and how its tasks get there if they are elsewhere.
fn describe_import(view: &View, name: &str, node_id: &str) -> String {
    let node = view.node_name(node_id);
    let message = format!("imported {name} on {node}");

    let has_other_copy = binding(view, name, MAIN).is_some()
        || project_paths::written_with_name(view, name).is_some();
    if !has_other_copy || copies::is_bound(view, name, node_id) {
        return message;
    }

    let switch = remedy::use_volume(name, node_argument(view, node_id));
    format!("{message}; its tasks use another copy until {switch}")
}

/// Passes the client's archive on, up to its last part. If the node stops reading, its own call reports why.
async fn pass_archive(
    archive: &mut BoxStream<'static, ArchivePart>,
    node: &mpsc::Sender<ArchivePart>,
    lease: &HoldLease,
    before_end: impl Future<Output = Result<(), Error>>,
) -> Result<(), Error> {
    while let Some(part) = archive.next().await {
        lease.renew();

        if part.checksum.is_some() {
            before_end.await?;
            node.send(part).await.ok();
            return Ok(());
        }
        if node.send(part).await.is_err() {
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
