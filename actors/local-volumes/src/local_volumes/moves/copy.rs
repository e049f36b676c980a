//! Copies one volume from the source of a move to its target, through the leader, and stores the progress.

use std::{cell::Cell, convert::Infallible, time::Duration};

use actors_sessions::{
    exec::HoldLease,
    node_calls::{ReceiveVolume, SendMode, SendVolume},
};
use futures_util::future::try_join;
use protocol::swarm::{LocalVolume, VolumeMove, volume_move::Phase};
use tokio::{sync::mpsc, time::sleep};

use super::target::MeasuredCopy;
use crate::{
    control::Error,
    local_volumes::{
        VolumeCalls,
        logic::{moves, transfer::aside_name},
    },
};

/// How often the number of sent bytes is stored. Each time costs an entry in the raft log.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// How many parts of an archive may wait for the target.
const QUEUED_PARTS_MAX: usize = 4;

impl VolumeCalls {
    /// Copies a volume to the node `to`, which sets an older copy aside.
    pub(super) async fn copy(
        &self,
        source: &MeasuredCopy,
        to: &str,
        lease: &HoldLease,
    ) -> Result<(), Error> {
        let name = &source.volume.name;
        let target = self.store.view().node_name(to).to_owned();
        self.store_step(lease, format!("copying {name} to {target}"), source.disk_bytes).await?;

        let aside = aside_name(name, &lease.id);
        let receive = ReceiveVolume {
            volume: LocalVolume {
                node_id: to.to_owned(),
                project_path: source.arrival.clone().map(Box::new),
                ..source.volume.clone()
            },
            aside_name: Some(aside.clone()),
        };
        let send = SendVolume { volume: source.volume.clone(), mode: SendMode::Exact };

        let sent_bytes = Cell::new(0);
        let count = |bytes: u64| {
            sent_bytes.set(sent_bytes.get() + bytes);
            lease.renew();
        };
        let (sender, receiver) = mpsc::channel(QUEUED_PARTS_MAX);
        let transfer = try_join(self.receive(receive, receiver), self.send(send, &sender, count));
        let (set_aside, ()) = tokio::select! {
            biased;
            never = self.store_progress(lease, &sent_bytes) => match never {},
            result = transfer => result?,
        };

        if set_aside.is_some() {
            let step = format!("the older copy of {name} on {target} is now the volume {aside}");
            self.store_step(lease, step, 0).await?;
        }
        Ok(())
    }

    /// Adds a step of the phase `COPYING`, which has about `disk_bytes` to send.
    async fn store_step(
        &self,
        lease: &HoldLease,
        step: String,
        disk_bytes: u64,
    ) -> Result<(), Error> {
        self.update_move(lease, move |stored| {
            stored.set_phase(Phase::Copying);
            stored.steps.push(step);
            stored.sent_bytes = 0;
            stored.disk_bytes = disk_bytes;
        })
        .await
    }

    /// Stores the number of sent bytes while it grows. A failed write is no reason to give up the copy.
    async fn store_progress(&self, lease: &HoldLease, sent_bytes: &Cell<u64>) -> Infallible {
        let mut stored_bytes = 0;
        loop {
            sleep(PROGRESS_INTERVAL).await;

            if sent_bytes.get() != stored_bytes {
                stored_bytes = sent_bytes.get();
                self.update_move(lease, move |stored| stored.sent_bytes = stored_bytes).await.ok();
            }
        }
    }

    pub(super) async fn update_move(
        &self,
        lease: &HoldLease,
        change: impl FnOnce(&mut VolumeMove) + Send + 'static,
    ) -> Result<(), Error> {
        let id = lease.id.clone();
        self.write(move |tx| moves::update(tx, &id, change)).await
    }
}
