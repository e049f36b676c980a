//! Saves the volumes of a group while their containers are only paused.

use std::time::Duration;

use actors_sessions::{
    exec::HoldLease,
    node_calls::{PausedPart, SendPaused},
};
use actors_state::store::View;
use futures_util::TryStreamExt;
use protocol::{
    features::{self, PAUSED_BACKUPS},
    swarm::{LocalVolume, VolumePart, volume_part::Content},
};
use tokio::sync::mpsc::Sender;

use super::parts::{send, send_notice, send_start};
use crate::{
    control::Error,
    local_volumes::{
        VolumeCalls,
        logic::{group::VolumeGroup, refused},
    },
};

#[derive(PartialEq, Eq)]
pub(super) enum PauseOutcome {
    Saved,
    /// Nothing was sent, and the client knows why the tasks must stop instead.
    Impossible,
}

impl VolumeCalls {
    /// Has the node copy the volumes in a pause, and sends their archives.
    pub(super) async fn save_in_pause(
        &self,
        group: &VolumeGroup,
        copies: &[LocalVolume],
        lease: &HoldLease,
        parts: &Sender<VolumePart>,
    ) -> Result<PauseOutcome, Error> {
        let view = self.store.view();
        group.check_free(&view)?;
        if let Some(obstacle) = obstacle_to_pause(&view, group) {
            return announce_stop(parts, &obstacle).await;
        }

        let node = group.node.as_str().into();
        let opened = self.nodes().stream(&view, &node, SendPaused(copies.to_vec())).await;
        let mut answers = opened.map_err(refused)?;

        let Some(PausedPart::Report(report)) = answers.try_next().await.map_err(refused)? else {
            return Err(refused("its node has not reported on the pause"));
        };
        lease.renew();
        if !report.obstacle.is_empty() {
            return announce_stop(parts, &report.obstacle).await;
        }

        let seconds = Duration::from_millis(report.paused_milliseconds).as_secs_f64();
        send_notice(parts, format!("its containers were paused for {seconds:.1} s")).await?;

        for (position, copy) in copies.iter().enumerate() {
            send_start(parts, &view, copy, lease, position).await?;

            let mut has_ended = false;
            while !has_ended {
                let Some(PausedPart::Archive(part)) = answers.try_next().await.map_err(refused)?
                else {
                    return Err(refused(format!("the archive of {} is incomplete", copy.name)));
                };

                has_ended = part.checksum.is_some();
                lease.renew();
                send(parts, Content::Archive(part)).await?;
            }
        }
        Ok(PauseOutcome::Saved)
    }
}

async fn announce_stop(parts: &Sender<VolumePart>, obstacle: &str) -> Result<PauseOutcome, Error> {
    send_notice(parts, format!("stopping its tasks instead of pausing them: {obstacle}")).await?;
    Ok(PauseOutcome::Impossible)
}

/// Says why the tasks of a group must stop for a backup, as far as the store knows.
fn obstacle_to_pause(view: &View, group: &VolumeGroup) -> Option<String> {
    let description =
        view.node(&group.node.as_str().into()).and_then(|node| node.description.as_ref());
    if !description.is_some_and(|node| features::contains(node.features(), PAUSED_BACKUPS)) {
        return Some(format!("node {} needs swarmd 0.6.0", view.node_name(&group.node)));
    }

    for task in group.live_tasks(view) {
        let Some(service) = view.service(&task.service_id) else { continue };
        let name = service.name();

        // A paused primary loses its lease, and would then go on beside its successor.
        if service.spec.group().is_some() {
            return Some(format!("{name} is a member of a group"));
        }
        if service.spec.compose.as_ref().is_some_and(|compose| compose.stops_for_backup) {
            return Some(format!("{name} has `backup: stop`"));
        }
    }
    None
}
