//! Sends the archive of a volume to a client. An export ends with its call, because the archive has no other reader.

use std::{mem, slice};

use actors_sessions::{
    exec::HoldLease,
    node_calls::{SendMode, SendVolume},
};
use actors_state::store::View;
use protocol::swarm::{ArchivePart, ExportVolumeRequest, LocalVolume};
use tokio::sync::mpsc;

use super::{
    calls::VolumeCalls,
    group_members::outage_warnings,
    logic::{
        backup::catalog::describe_lost_data,
        group::VolumeGroup,
        image_warnings,
        pause::check_stoppable,
        refused,
        standing::describe_old_copy,
        transfer::{check_source, exported_node},
    },
    pause::{PauseOutcome, PausedCopies},
};
use crate::control::Error;

/// An export whose copy is chosen.
struct Export<'e> {
    volume: LocalVolume,
    /// Those that the client has not got yet. They precede the archive.
    warnings: Vec<String>,
    lease: &'e HoldLease,
    parts: &'e mpsc::Sender<ArchivePart>,
}

impl Export<'_> {
    fn group(&self, view: &View) -> VolumeGroup {
        VolumeGroup::single(view, &self.volume.name, &self.volume.node_id)
    }

    async fn send_warnings(&mut self) {
        for warning in mem::take(&mut self.warnings) {
            self.parts.send(ArchivePart { warning, ..Default::default() }).await.ok();
        }
    }

    /// Sends the warnings, and then the archive that the node has made in a pause.
    async fn send_paused(mut self, mut archives: PausedCopies) -> Result<(), Error> {
        self.send_warnings().await;

        let mut has_ended = false;
        while !has_ended {
            let part = archives.next_part(&self.volume.name).await?;

            has_ended = part.checksum.is_some();
            self.lease.renew();
            self.parts.send(part).await.map_err(|_| refused("the client has left"))?;
        }
        Ok(())
    }
}

impl VolumeCalls {
    /// Sends the archive of a volume, and pauses or stops its tasks meanwhile if the request says so.
    pub async fn export(
        mut self,
        request: ExportVolumeRequest,
        parts: mpsc::Sender<ArchivePart>,
    ) -> Result<(), Error> {
        let lease = self.lease(&request.name)?;
        let volume = self.exported_copy(&request).await?;
        check_source(&self.store.view(), &volume, SendMode::Live)?;

        let mut warnings =
            image_warnings::of_export(&self.store.view(), &volume.name, &volume.node_id);
        if let Some(lost) = describe_lost_data(&self.store.view(), &volume) {
            // A nightly export must not replace good archives with those of an empty volume.
            if request.node_id.is_empty() {
                return Err(refused(format!(
                    "the archive would lack {lost}; --node exports it all the same"
                )));
            }
            warnings.push(format!("the archive lacks {lost}"));
        }
        warnings.extend(describe_old_copy(&self.store.view(), &volume));

        let export = Export { volume, warnings, lease: &lease, parts: &parts };
        if !request.stop {
            self.export_live(export).await
        } else if request.pause {
            self.export_in_pause(export).await
        } else {
            self.export_in_stop(export).await
        }
    }

    async fn export_live(&self, mut export: Export<'_>) -> Result<(), Error> {
        if export.volume.is_open {
            let name = &export.volume.name;
            let warning = format!("volume {name} is in use, so the archive may be inconsistent");
            export.warnings.push(warning);
        }

        self.while_leased(export.lease, self.send_from_volume(export, SendMode::Live)).await
    }

    /// Exports a volume while its containers are paused, or else while its tasks are stopped.
    async fn export_in_pause(&self, mut export: Export<'_>) -> Result<(), Error> {
        let lease = export.lease;
        let group = export.group(&self.store.view());

        if export.volume.is_open {
            let attempt = self.copy_in_pause(&group, slice::from_ref(&export.volume), lease);
            match self.while_leased(lease, attempt).await? {
                PauseOutcome::Copied(archives) => {
                    return self.while_leased(lease, export.send_paused(archives)).await;
                }
                PauseOutcome::Impossible { notice } => export.warnings.push(notice),
            }
        } else if !group.has_users() {
            // There is no task to hold. The node fails the export if anything opens the volume meanwhile.
            return self.while_leased(lease, self.send_from_volume(export, SendMode::Exact)).await;
        }
        self.export_in_stop(export).await
    }

    async fn export_in_stop(&self, mut export: Export<'_>) -> Result<(), Error> {
        let lease = export.lease;
        let group = export.group(&self.store.view());
        check_stoppable(&self.store.view(), slice::from_ref(&export.volume))?;
        export.warnings.extend(outage_warnings(&self.store.view(), &group, "export"));

        let work = async {
            export.send_warnings().await;
            self.stop_tasks_in_turn(&group.for_reading(), lease).await?;
            self.send_from_volume(export, SendMode::Exact).await
        };
        self.while_leased(lease, work).await?;
        self.resume_tasks(group, lease).await
    }

    /// Sends the remaining warnings, and then the archive that the node makes of the volume itself.
    async fn send_from_volume(&self, mut export: Export<'_>, mode: SendMode) -> Result<(), Error> {
        export.send_warnings().await;

        let Export { volume, lease, parts, .. } = export;
        self.send(SendVolume { volume, mode }, parts, |_| lease.renew()).await
    }

    /// Returns the one copy that a request means. Each executor of a node can have a copy.
    async fn exported_copy(&self, request: &ExportVolumeRequest) -> Result<LocalVolume, Error> {
        let name = &request.name;
        let node = exported_node(&self.store.view(), name, &request.node_id)?;

        let mut copies = self.copies(&node, slice::from_ref(name), &[]).await?;
        copies.retain(|copy| request.executor.is_empty() || copy.executor == request.executor);
        let [copy] = copies.as_slice() else {
            return Err(refused(format!(
                "select the executor that has volume {name} with --executor"
            )));
        };
        Ok(copy.clone())
    }
}
