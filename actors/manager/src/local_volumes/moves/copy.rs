//! Copies one volume from the source of a move to its target, through the leader.

use std::time::Duration;

use actors_sessions::{
    exec::HoldLease,
    node_calls::{ReceiveVolume, SendMode, SendVolume},
};
use futures_util::future::try_join;
use protocol::swarm::{LocalVolume, MoveProgress};
use tokio::{sync::mpsc, time::Instant};

use super::target::MeasuredCopy;
use crate::{
    control::Error,
    local_volumes::{VolumeCalls, logic::transfer::aside_name},
};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// How many parts of an archive may wait for the target.
const QUEUED_PARTS_MAX: usize = 4;

impl VolumeCalls {
    /// Copies a volume to the node `to`, which sets an older copy aside.
    pub(super) async fn copy(
        &self,
        source: MeasuredCopy,
        to: &str,
        lease: &HoldLease,
        progress: &mpsc::Sender<MoveProgress>,
    ) -> Result<(), Error> {
        let name = source.volume.name.clone();
        let target = self.store.view().node_name(to).to_owned();
        let mut state = MoveProgress {
            message: format!("copying {name} to {target}"),
            disk_bytes: source.disk_bytes,
            ..Default::default()
        };
        let mut due = Instant::now();
        let count = |bytes| {
            state.sent_bytes += bytes;
            if Instant::now() >= due {
                due = Instant::now() + PROGRESS_INTERVAL;
                lease.renew();
                progress.try_send(state.clone()).ok();
            }
        };

        let aside = aside_name(&name, &lease.id);
        let receive = ReceiveVolume {
            volume: LocalVolume { node_id: to.to_owned(), ..source.volume.clone() },
            aside_name: Some(aside.clone()),
        };
        let send = SendVolume { volume: source.volume, mode: SendMode::Exact };
        let (sender, receiver) = mpsc::channel(QUEUED_PARTS_MAX);
        let (set_aside, ()) =
            try_join(self.receive(receive, receiver), self.send(send, &sender, count)).await?;

        if set_aside.is_some() {
            let message = format!("the older copy of {name} on {target} is now the volume {aside}");
            progress.send(MoveProgress { message, ..Default::default() }).await.ok();
        }
        Ok(())
    }
}
