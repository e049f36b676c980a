//! Moves volumes to another node. The bindings change only once the target has complete copies (DATA-2).

mod copy;
mod target;

use protocol::swarm::{BindVolumeRequest, MoveProgress};
use tokio::sync::mpsc;

use super::{
    calls::VolumeCalls,
    logic::{
        group::{RebindCause, VolumeGroup},
        refused,
        requests::node_or_main,
        transfer::end_unbroken_hold,
    },
};
use crate::control::Error;

impl VolumeCalls {
    /// Moves a volume and those that are mounted with it.
    pub async fn move_volume(
        mut self,
        request: BindVolumeRequest,
        progress: mpsc::Sender<MoveProgress>,
    ) -> Result<(), Error> {
        let name = &request.name;
        let lease = self.lease(name)?;
        let Some(from) = node_or_main(&self.store.view(), &request.from_node_id, name) else {
            return Err(refused(format!(
                "no task is bound to volume {name}: name its node with --from"
            )));
        };
        let group = VolumeGroup::around(&self.store.view(), name, &from)?;
        let source = self.store.view().node_name(&from).to_owned();

        let work = async {
            group.check_free(&self.store.view())?;
            let copies = self.measure_sources(&group, &lease).await?;
            let to = self.select_target(&group, &copies, &request.node_id).await?;

            let message = format!("stopping the tasks of {}", group.volumes.join(", "));
            progress.send(MoveProgress { message, ..Default::default() }).await.ok();
            self.stop_tasks(&group, &lease).await?;

            // From here on, the hold keeps the bindings as they are.
            group.check_current(&self.store.view())?;
            if let Some(reason) = group.rival(&self.store.view(), &to) {
                return Err(refused(reason));
            }
            for copy in copies {
                let copied = self.copy(copy, &to, &lease, &progress).await;
                if !injected_bug!(FailedCopyBound) {
                    copied?;
                }
            }
            Ok(to)
        };
        let stays = |error| refused(format!("volume {name} stays on {source}: {error}"));
        let to = self.while_leased(&lease, work).await.map_err(stays)?;

        let message = format!(
            "moved {} to {}; the old data stays on {source} until `swarmctl volume rm {0} --node {source}`",
            group.volumes.join(" "),
            self.store.view().node_name(&to)
        );
        let id = lease.id.clone();
        let target = to.clone();
        self.write(move |tx| {
            end_unbroken_hold(tx, &group, &id)?;
            group.rebind(tx, &target, RebindCause::Move)
        })
        .await?;

        tracing::info!(volume = name, from, to, "local volume moved");
        progress.send(MoveProgress { message, is_complete: true, ..Default::default() }).await.ok();
        Ok(())
    }
}
