//! Fills the volumes of a group from the archives of a backup or from snapshots of restic, and sends their tasks to them.

use std::{sync::Arc, time::Duration};

use actors_sessions::{
    exec::HoldLease,
    node_calls::{ReceiveVolume, RestoreVolume},
};
use actors_state::store::Transaction;
use futures_util::stream::BoxStream;
use protocol::swarm::{
    ArchivePart, GroupPlacement, LocalVolume, RestoreGroupRequest, RestoreGroupResponse,
    SavedVolume, SnapshotSource,
};

use super::relay::{NodeReport, RepositoryServer, SnapshotProgress};
use crate::{
    control::Error,
    local_volumes::{
        calls::VolumeCalls,
        import::describe_set_aside,
        logic::{
            backup::restore::{GroupRestore, is_ready, record_origin},
            folder_users, refused,
            transfer::{aside_name, record_fill},
        },
    },
};

/// How many nodes are asked for their space, and how many unsuitable nodes an error names.
const NODES_MAX: usize = 8;

/// How long a restore job waits for the reports of nodes. A rebuild starts it while busy nodes are still joining and becoming
/// managers, and they are asked about one project at a time.
const JOB_REPORT_TIMEOUT: Duration = Duration::from_secs(180);

const UNFINISHED_ADVICE: &str =
    "if a volume is filled already, its tasks wait for the others: repeat the command";

/// The snapshots from which a group is restored.
pub struct SnapshotRestore {
    /// In the order of the volumes of the group.
    pub sources: Vec<SourceAccess>,
    pub progress: Arc<SnapshotProgress>,
}

/// The way to the files of one volume.
pub struct SourceAccess {
    pub source: SnapshotSource,
    pub server: RepositoryServer,
}

/// Where the files of a group come from.
enum GroupContent {
    /// They follow each other in the order of the group.
    Archives(BoxStream<'static, ArchivePart>),
    Snapshots(SnapshotRestore),
}

impl VolumeCalls {
    /// Says where a group would go, or that its tasks have the data already. Changes nothing.
    pub async fn place_group(
        mut self,
        request: RestoreGroupRequest,
    ) -> Result<GroupPlacement, Error> {
        let lease = self.lease(&request.name)?;
        let saved = request.group.clone().unwrap_or_default();
        if !request.replace {
            self.wait_for_reports(&saved.names()).await;
        }

        let restore = GroupRestore::new(&self.store.view(), saved)?;
        self.while_leased(&lease, self.place(&restore, &request)).await
    }

    /// The same, but also fails while another transfer holds one of the volumes.
    pub async fn place_free_group(
        self,
        request: RestoreGroupRequest,
    ) -> Result<GroupPlacement, Error> {
        let view = self.store.view();
        let restore = GroupRestore::new(&view, request.group.clone().unwrap_or_default())?;

        restore.homes.iter().try_for_each(|home| home.check_free(&view))?;
        if !request.replace {
            self.wait_for_reports_up_to(&restore.saved.names(), JOB_REPORT_TIMEOUT).await;
        }
        self.place_group(request).await
    }

    /// Restores a group from the archives of a client.
    pub async fn restore_group(
        self,
        request: RestoreGroupRequest,
        archives: BoxStream<'static, ArchivePart>,
    ) -> Result<RestoreGroupResponse, Error> {
        self.restore(request, GroupContent::Archives(archives), |_, _| Ok(())).await
    }

    /// Restores a group from snapshots. `record` joins the transaction that lets its tasks start, so that no later leader
    /// restores the group again.
    pub async fn restore_snapshots(
        self,
        request: RestoreGroupRequest,
        snapshots: SnapshotRestore,
        record: impl FnOnce(&mut Transaction, &RestoreGroupResponse) -> Result<(), Error>
        + Send
        + 'static,
    ) -> Result<RestoreGroupResponse, Error> {
        self.restore(request, GroupContent::Snapshots(snapshots), record).await
    }

    /// Restores a group. Its users are bound to the new copies only when all of these are complete.
    async fn restore(
        mut self,
        request: RestoreGroupRequest,
        content: GroupContent,
        record: impl FnOnce(&mut Transaction, &RestoreGroupResponse) -> Result<(), Error>
        + Send
        + 'static,
    ) -> Result<RestoreGroupResponse, Error> {
        let lease = self.lease(&request.name)?;
        let restore =
            GroupRestore::new(&self.store.view(), request.group.clone().unwrap_or_default())?;
        let placement = self.while_leased(&lease, self.place(&restore, &request)).await?;
        if placement.is_present {
            return Err(refused("its data has just returned: try again"));
        }

        let target = placement.node_id;
        let work = async {
            for present in self.find_with_paths(&target, &[], &restore.paths()).await? {
                folder_users::check_restorable(&self.store.view(), &present)?;
            }

            self.stop_users(&restore, &lease).await?;
            self.receive_group(&restore, &target, content, &lease).await
        };
        let mut warnings = self.while_leased(&lease, work).await?;
        let listed = self.find_with_paths(&target, &[], &restore.paths()).await?;
        warnings.extend(self.restart_readers(listed.clone()).await?);
        warnings.extend(self.change_pins(&restore, &target).await?);

        let message = format!("restored {} on {}", restore.saved.label(), placement.node_name);
        let names = restore.saved.names();
        let hold_id = lease.id.clone();
        let response = RestoreGroupResponse { node_id: target, message, warnings };
        let committing = self.write(move |tx| {
            restore.commit(tx, &hold_id, &response.node_id, &listed)?;
            record(tx, &response)?;
            Ok(response)
        });
        let response = committing.await?;

        tracing::info!(volume = request.name, node_id = response.node_id, "local volume restored");
        self.wait_for_marks(&names).await;
        Ok(response)
    }

    /// Compares a group with the copies that its users have now, and selects a node unless these are the saved ones.
    async fn place(
        &self,
        restore: &GroupRestore,
        request: &RestoreGroupRequest,
    ) -> Result<GroupPlacement, Error> {
        let placement = |node_id: &str| GroupPlacement {
            node_id: node_id.to_owned(),
            node_name: self.store.view().node_name(node_id).to_owned(),
            is_present: false,
            has_begun_anew: false,
        };
        if request.replace || restore.is_resumed(&self.store.view()) {
            return Ok(placement(&self.select_node(restore, request).await?));
        }
        restore.check_unmarked(&self.store.view())?;

        let mut listed = Vec::new();
        for home in &restore.homes {
            if is_ready(&self.store.view(), &home.node) {
                listed.extend(self.find_with_paths(&home.node, &home.volumes, &home.paths).await?);
            }
        }

        let view = self.store.view();
        if restore.is_present(&view, &listed) {
            return Ok(GroupPlacement { is_present: true, ..placement(restore.home()) });
        }
        restore.check_no_newer_copy(&view)?;
        if restore.has_begun_anew(&view, &listed) {
            let kept = placement(restore.home());
            return Ok(GroupPlacement { is_present: true, has_begun_anew: true, ..kept });
        }
        restore.check_replaceable(&view, &listed)?;

        let target = self.select_node(restore, request).await?;
        let on_target =
            self.find_with_paths(&target, &restore.saved.names(), &restore.paths()).await?;
        restore.check_replaceable(&view, &on_target)?;
        Ok(placement(&target))
    }

    /// Returns the best node that suits the users of a group, and has space for its volumes.
    async fn select_node(
        &self,
        restore: &GroupRestore,
        request: &RestoreGroupRequest,
    ) -> Result<String, Error> {
        let view = self.store.view();
        let mut random = self.random.fork();
        let mut unsuitable = Vec::new();
        let mut refusals = Vec::new();

        for node in restore.candidates(&view, request)? {
            if let Err(error) = restore.check_target(&view, node, self.now, &mut random) {
                unsuitable.push(error.to_string());
                continue;
            }
            match self.check_space_for(restore, node.id.as_str()).await {
                Ok(()) => return Ok(node.id.to_string()),
                Err(error) => refusals.push(error.to_string()),
            }
            if refusals.len() == NODES_MAX {
                break;
            }
        }

        let mut clauses: Vec<_> = refusals.into_iter().chain(unsuitable).take(NODES_MAX).collect();
        clauses.push(
            "let a suitable node join, or for `volume restore` name one with --node".to_owned(),
        );
        Err(refused(clauses.join("; ")))
    }

    /// Fails if a node lacks the space or the executor for a group.
    async fn check_space_for(&self, restore: &GroupRestore, node: &str) -> Result<(), Error> {
        let saved = &restore.saved;

        // This fails clearly for a node that cannot receive volumes.
        self.find_with_paths(node, &saved.names(), &restore.paths()).await?;

        // A node does not measure for a volume that is in use, so the request has a name that no task mounts.
        let first = &saved.volumes[0];
        let name = aside_name(&first.name, "restore");
        let needed =
            saved.volumes.iter().map(|volume| volume.archive_bytes).fold(0, u64::saturating_add);

        self.check_free_space(LocalVolume { name, ..new_copy(first, node) }, needed).await
    }

    /// Holds the volumes, and waits for the end of their tasks. A lost node cannot report that end.
    async fn stop_users(&self, restore: &GroupRestore, lease: &HoldLease) -> Result<(), Error> {
        for home in &restore.homes {
            if is_ready(&self.store.view(), &home.node) {
                Box::pin(self.check_nothing_lost_by_restore(home, &restore.saved)).await?;
            }
        }

        let held = restore.clone();
        let id = lease.id.clone();
        let now = self.now;
        let mut random = self.random.fork();
        self.write(move |tx| held.hold(tx, &id, now, &mut random)).await?;

        for home in &restore.homes {
            if is_ready(&self.store.view(), &home.node) {
                self.wait_for_stop(home, lease).await?;
            }
        }
        Ok(())
    }

    /// Has a node fill each volume of a group. Returns where the node has put earlier files.
    async fn receive_group(
        &self,
        restore: &GroupRestore,
        target: &str,
        mut content: GroupContent,
        lease: &HoldLease,
    ) -> Result<Vec<String>, Error> {
        let mut notes = Vec::new();
        for (position, volume) in restore.saved.volumes.iter().enumerate() {
            let request = ReceiveVolume {
                volume: new_copy(volume, target),
                aside_name: Some(aside_name(&volume.name, &lease.id)),
            };
            // The marks come late, so that a client which fails during the first archive leaves the tasks their data.
            let marking = Box::pin(self.mark_unfinished(restore, target, lease));
            let received = match &mut content {
                GroupContent::Archives(archives) => {
                    self.receive_from_client(request, archives, lease, marking).await
                }
                GroupContent::Snapshots(SnapshotRestore { sources, progress }) => {
                    let access = sources.get(position).ok_or_else(Error::incomplete)?;
                    self.receive_snapshot(request, access, progress, lease, marking).await
                }
            };
            match received {
                Ok(note) => notes.extend(note),
                Err(error) => {
                    notes.insert(0, error.to_string());
                    notes.push(UNFINISHED_ADVICE.to_owned());
                    return Err(refused(notes.join("; ")));
                }
            }

            if volume.project_path().is_none() {
                let filled = volume.clone();
                let node = target.to_owned();
                self.write(move |tx| record_origin(tx, &filled, &node)).await?;
            }
        }
        Ok(notes)
    }

    /// Has a node fill a volume from a snapshot, and returns where its earlier files are. The node replaces nothing until
    /// `before_end` has succeeded.
    async fn receive_snapshot(
        &self,
        target: ReceiveVolume,
        access: &SourceAccess,
        progress: &SnapshotProgress,
        lease: &HoldLease,
        before_end: impl Future<Output = Result<(), Error>>,
    ) -> Result<Option<String>, Error> {
        let LocalVolume { name, node_id, .. } = target.volume.clone();
        let filled = name.clone();
        self.write(move |tx| record_fill(tx, &filled)).await?;

        let request = RestoreVolume { target, source: access.source.clone() };
        let mut call =
            self.call_with_relay(&node_id, request, access.server.clone(), lease, progress).await?;
        let Some(NodeReport::Snapshot(_)) = call.next_report().await? else {
            return Err(refused("its node has not restored the snapshot"));
        };

        before_end.await?;
        call.confirm_replacement().await;

        let mut note = None;
        while let Some(report) = call.next_report().await? {
            if let NodeReport::SetAside(aside) = report {
                note = Some(describe_set_aside(&name, &aside));
            }
        }
        Ok(note)
    }

    async fn mark_unfinished(
        &self,
        restore: &GroupRestore,
        target: &str,
        lease: &HoldLease,
    ) -> Result<(), Error> {
        let restore = restore.clone();
        let id = lease.id.clone();
        let target = target.to_owned();
        self.write(move |tx| restore.mark(tx, &id, &target)).await
    }

    /// Gives the restored files to the services that read them without being held, and returns a note on each.
    async fn restart_readers(&mut self, restored: Vec<LocalVolume>) -> Result<Vec<String>, Error> {
        if restored.iter().all(|copy| copy.project_path.is_none()) {
            return Ok(Vec::new());
        }

        let now = self.now;
        let mut random = self.random.fork();
        self.write(move |tx| folder_users::restart_readers(tx, &restored, now, &mut random)).await
    }

    /// Pins the services of a lost node to `target`, and returns a warning for each. A service can fill a transaction.
    async fn change_pins(
        &mut self,
        restore: &GroupRestore,
        target: &str,
    ) -> Result<Vec<String>, Error> {
        let view = self.store.view();
        let Some(change) = restore.pin_change(&view, target) else { return Ok(Vec::new()) };
        let mut warnings = Vec::new();
        for id in restore.followers(&view, &change) {
            warnings.extend(
                view.service(&id).map(|service| change.describe(&view, service, &restore.paths())),
            );

            let change = change.clone();
            let now = self.now;
            let mut random = self.random.fork();
            self.write(move |tx| Ok(change.apply(tx, &id, now, &mut random)?)).await?;
        }
        Ok(warnings)
    }
}

/// Returns the copy that a node has to create for a saved volume.
fn new_copy(volume: &SavedVolume, node: &str) -> LocalVolume {
    let LocalVolume { executor, labels, sent_image, project_path, .. } =
        volume.copy.clone().unwrap_or_default();
    LocalVolume {
        name: volume.name.clone(),
        node_id: node.to_owned(),
        executor,
        labels,
        sent_image,
        project_path,
        ..Default::default()
    }
}
