//! The messages to the client that writes a backup.

use actors_sessions::exec::HoldLease;
use actors_state::store::View;
use protocol::swarm::{LocalVolume, VolumePart, volume_part::Content};
use tokio::sync::mpsc::Sender;

use crate::{
    control::Error,
    local_volumes::logic::{backup::catalog, refused},
};

pub(super) async fn send(parts: &Sender<VolumePart>, content: Content) -> Result<(), Error> {
    send_part(parts, VolumePart { content: Some(content), ..Default::default() }).await
}

/// Announces the archive of a copy, which has this position among those of its call.
pub(super) async fn send_start(
    parts: &Sender<VolumePart>,
    view: &View,
    copy: &LocalVolume,
    lease: &HoldLease,
    position: usize,
) -> Result<(), Error> {
    let archive_id = format!("{}-{position}", lease.id);
    send(parts, Content::Start(catalog::entry(view, copy, archive_id))).await
}

/// Tells the operator what happens to the tasks.
pub(super) async fn send_notice(parts: &Sender<VolumePart>, notice: String) -> Result<(), Error> {
    send_part(parts, VolumePart { notice, content: None }).await
}

async fn send_part(parts: &Sender<VolumePart>, part: VolumePart) -> Result<(), Error> {
    parts.send(part).await.map_err(|_| refused("the client has left"))
}
