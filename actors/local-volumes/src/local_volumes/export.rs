//! Sends the archive of a volume to a client. An export ends with its call, because the archive has no other reader.

use actors_sessions::{
    exec::HoldLease,
    node_calls::{SendMode, SendVolume},
};
use protocol::swarm::{ArchivePart, ExportVolumeRequest, LocalVolume};
use tokio::sync::mpsc;

use super::{
    calls::VolumeCalls,
    group_members::outage_warnings,
    logic::{
        backup::catalog::describe_lost_data, group::VolumeGroup, image_warnings, refused,
        requests::node_or_main, transfer::check_source,
    },
};
use crate::control::Error;

impl VolumeCalls {
    /// Sends the archive of a volume, and stops its tasks meanwhile if the request says so.
    pub async fn export(
        mut self,
        request: ExportVolumeRequest,
        parts: mpsc::Sender<ArchivePart>,
    ) -> Result<(), Error> {
        let lease = self.lease(&request.name)?;
        if request.stop {
            self.spare_groups_in_export(&request, &lease, &parts).await;
        }

        let volume = self.exported_copy(&request).await?;
        let group = VolumeGroup::single(&self.store.view(), &volume.name, &volume.node_id);

        let mode = if request.stop { SendMode::Exact } else { SendMode::Live };
        check_source(&self.store.view(), &volume, mode)?;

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

        let work = async {
            for warning in warnings {
                parts.send(ArchivePart { warning, ..Default::default() }).await.ok();
            }
            if request.stop {
                self.stop_tasks(&group.for_reading(), &lease).await?;
            } else if volume.is_open {
                parts.send(in_use_warning(&volume.name)).await.ok();
            }
            self.send(SendVolume { volume, mode }, &parts, |_| lease.renew()).await
        };
        self.while_leased(&lease, work).await?;

        if request.stop {
            self.resume_tasks(group, &lease).await?;
        }
        Ok(())
    }

    /// Names the groups that the export may take down, and waits for their other members. The volume may move meanwhile.
    async fn spare_groups_in_export(
        &self,
        request: &ExportVolumeRequest,
        lease: &HoldLease,
        parts: &mpsc::Sender<ArchivePart>,
    ) {
        let Some(node) = node_or_main(&self.store.view(), &request.node_id, &request.name) else {
            return;
        };
        let volumes = VolumeGroup::single(&self.store.view(), &request.name, &node);

        let warnings = outage_warnings(&self.store.view(), &volumes, "export");
        for warning in warnings {
            parts.send(ArchivePart { warning, ..Default::default() }).await.ok();
        }
        self.wait_for_other_members(&volumes, lease).await;
    }

    /// Returns the one copy that a request means. Each executor of a node can have a copy.
    async fn exported_copy(&self, request: &ExportVolumeRequest) -> Result<LocalVolume, Error> {
        let name = &request.name;
        let Some(node) = node_or_main(&self.store.view(), &request.node_id, name) else {
            return Err(refused(format!(
                "no task is bound to volume {name}: look up its name in `swarmctl volume ls`, where \
                 those of a project begin with PROJECT_, or name its node with --node"
            )));
        };

        let mut copies = self.copies(&node, std::slice::from_ref(name), &[]).await?;
        copies.retain(|copy| request.executor.is_empty() || copy.executor == request.executor);
        let [copy] = copies.as_slice() else {
            return Err(refused(format!(
                "select the executor that has volume {name} with --executor"
            )));
        };
        Ok(copy.clone())
    }
}

fn in_use_warning(volume: &str) -> ArchivePart {
    let warning = format!(
        "volume {volume} is in use, so the archive may be inconsistent: --stop stops its tasks meanwhile"
    );
    ArchivePart { warning, ..Default::default() }
}
