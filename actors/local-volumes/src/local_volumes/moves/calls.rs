//! The calls that begin, follow and cancel a move.

use std::time::Duration;

use protocol::swarm::{
    BindVolumeRequest, CancelMoveRequest, MoveProgress, VolumeMove, volume_move::Phase,
};
use tokio::{sync::mpsc, time::sleep};

use crate::{
    control::Error,
    local_volumes::{
        VolumeCalls,
        logic::{generations::describe_missing_mark, move_reports, moves, refused},
    },
};

/// How often a call reads the move that it follows.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(50);

impl VolumeCalls {
    /// Begins to move a volume and those that are mounted with it, or finds the move that the same request has begun.
    /// Reports its progress. The move goes on if the future is dropped.
    pub async fn move_volume(
        mut self,
        request: BindVolumeRequest,
        progress: mpsc::Sender<MoveProgress>,
    ) -> Result<(), Error> {
        let stored = match moves::repeated_by(&self.store.view(), &request) {
            Some(earlier) => earlier,
            None => self.begin_move(request).await?,
        };

        if stored.is_open() {
            return self.follow_move(stored.id, progress).await;
        }

        let target = self.store.view().node_name(&stored.to_node_id).to_owned();
        let message = format!("moved {} to {target} already", stored.volumes.join(" "));
        progress.send(MoveProgress { message, is_complete: true, ..Default::default() }).await.ok();
        Ok(())
    }

    /// Stores a move, and leaves its lease to the control loop.
    async fn begin_move(&mut self, request: BindVolumeRequest) -> Result<VolumeMove, Error> {
        let lease = self.lease(&request.name)?;
        let id = lease.id.clone();
        let created = self.write(move |tx| moves::create(tx, &id, &request)).await?;

        lease.hand_over();
        Ok(created)
    }

    /// Reports a move from its first step. Ends without a complete report if this manager stops leading.
    pub async fn follow_move(
        self,
        id: String,
        progress: mpsc::Sender<MoveProgress>,
    ) -> Result<(), Error> {
        // The ID is sent at once, because the checks before the first step can take minutes.
        let move_id = self.stored_move(&id)?.id;
        progress.send(MoveProgress { move_id, ..Default::default() }).await.ok();

        self.report(&id, &progress).await
    }

    fn stored_move(&self, id: &str) -> Result<VolumeMove, Error> {
        self.store.view().state(id).ok_or_else(|| {
            refused("the move is not known: `swarmctl volume ls` shows where the volume is bound")
        })
    }

    /// Cancels a move. Returns the message for the operator.
    pub async fn cancel_move(self, request: CancelMoveRequest) -> Result<String, Error> {
        self.write(move |tx| moves::cancel(tx, &request)).await
    }

    /// Sends the steps of a move as they are committed. A slow reader misses no step, and does not delay the move.
    async fn report(&self, id: &str, progress: &mpsc::Sender<MoveProgress>) -> Result<(), Error> {
        let mut reported = VolumeMove::default();
        while reported.is_open() {
            sleep(FOLLOW_INTERVAL).await;

            let stored = self.stored_move(id)?;
            for report in move_reports::progress_since(&reported, &stored) {
                progress.send(report).await.ok();
            }

            if stored.is_open() && self.has_lost_leadership(id).await {
                return Ok(());
            }
            reported = stored;
        }

        if reported.phase() != Phase::Moved {
            return Err(refused(move_reports::summary(&self.store.view(), &reported)));
        }

        // A volume that is a folder again has no survey to wait for.
        let mut volumes = reported.volumes.clone();
        volumes.retain(|volume| !reported.returning_paths.contains_key(volume));
        self.wait_for_marks(&volumes).await;
        self.wait_for_originals(&reported).await;

        if let Some(message) = describe_missing_mark(&self.store.view(), &volumes) {
            progress.send(MoveProgress { message, ..Default::default() }).await.ok();
        }
        let message = move_reports::summary(&self.store.view(), &reported);
        progress.send(MoveProgress { message, is_complete: true, ..Default::default() }).await.ok();
        Ok(())
    }

    /// Whether this manager may never learn the end of an open move. The lease ends with the control loop, and only a
    /// leader can commit a transaction, even an empty one.
    async fn has_lost_leadership(&self, id: &str) -> bool {
        !self.broker.has_lease(id) && self.write(|_| Ok(())).await.is_err()
    }
}
