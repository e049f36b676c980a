//! The steps that moves, exports and imports share.
//!
//! A *hold* in the store keeps the tasks of a volume from starting. A transfer has a *lease* in the leader's memory,
//! which it renews while it makes progress. The binder ends every hold without a lease.

use std::time::Duration;

use actors_sessions::{
    exec::{HoldLease, STALL_TIMEOUT},
    node_calls::{MeasureSpace, NodeRequest, ReceiveVolume, SendVolume},
};
use actors_state::store::Transaction;
use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::{
    id::{Id, NodeId},
    swarm::{ArchivePart, LocalVolume},
};
use rand::rngs::StdRng;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use super::{
    calls::VolumeCalls,
    logic::{
        group::VolumeGroup,
        refused,
        requests::check_name,
        transfer::{self, StopProgress},
    },
};
use crate::control::Error;

/// How often a transfer looks whether the tasks have ended.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How often a transfer asks a node whether its tasks have ended.
const NODE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How often a transfer looks whether it has stalled or was interrupted.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(100);

const MIB: u64 = 1 << 20;

impl VolumeCalls {
    /// Checks the name of a volume, and takes the lease for a transfer of that volume.
    pub(super) fn lease(&mut self, volume: &str) -> Result<HoldLease, Error> {
        check_name(volume)?;

        let lease = self.broker.lease(Id::random(&mut self.random.fork()).to_string());
        lease.ok_or_else(|| refused("too many volumes are being transferred: try again later"))
    }

    /// Runs `work` as long as it renews its lease in time, so that a hung disk or client cannot hold tasks for ever.
    pub(super) async fn while_leased<T>(
        &self,
        lease: &HoldLease,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let expiry = async {
            while self.broker.has_lease(&lease.id) {
                sleep(LEASE_POLL_INTERVAL).await;
            }
            if lease.has_ended() {
                return refused("its command was interrupted");
            }
            refused(format!("no progress for {STALL_TIMEOUT:?}: check the disks of the nodes"))
        };

        tokio::select! {
            biased;
            error = expiry => Err(error),
            result = Box::pin(work) => result,
        }
    }

    /// Fails unless the node of a new copy has `needed` bytes free on the disk that would get it.
    pub(super) async fn check_free_space(
        &self,
        copy: LocalVolume,
        needed: u64,
    ) -> Result<(), Error> {
        let node = copy.node_id.clone();
        let free = self.measure(&node, MeasureSpace(copy)).await?;
        if free < needed {
            return Err(refused(format!(
                "node {}: {} MiB are free, and {} MiB are needed",
                self.store.view().node_name(&node),
                free / MIB,
                needed.div_ceil(MIB)
            )));
        }
        Ok(())
    }

    /// Asks a node for a number of bytes.
    pub(super) async fn measure(
        &self,
        node: &str,
        request: impl NodeRequest<Response = u64>,
    ) -> Result<u64, Error> {
        let bytes = self.nodes().call(&self.store.view(), &node.into(), request).await;
        Ok(bytes.map_err(refused)?.unwrap_or_default())
    }

    /// Holds the volumes of a group at once, and waits until their tasks have ended.
    pub(super) async fn stop_tasks(
        &self,
        group: &VolumeGroup,
        lease: &HoldLease,
    ) -> Result<(), Error> {
        self.check_nothing_lost_by_stop(group).await?;
        let hold = self.hold_of(group, lease);
        let mut random = self.random.fork();

        self.write(move |tx| hold(tx, &mut random)).await?;
        self.wait_for_stop(group, lease).await
    }

    /// The same, but a service that is a member of a project's group waits for its turn.
    pub(super) async fn stop_tasks_in_turn(
        &self,
        group: &VolumeGroup,
        lease: &HoldLease,
    ) -> Result<(), Error> {
        self.check_nothing_lost_by_stop(group).await?;
        self.hold_in_turn(group, lease, self.hold_of(group, lease)).await?;
        self.wait_for_stop(group, lease).await
    }

    /// Returns the change that holds the volumes of a group.
    fn hold_of(
        &self,
        group: &VolumeGroup,
        lease: &HoldLease,
    ) -> impl FnOnce(&mut Transaction, &mut StdRng) -> Result<(), Error> + Clone + Send + use<>
    {
        let held = group.clone();
        let id = lease.id.clone();
        let now = self.now;
        move |tx, random| transfer::begin_hold(tx, &held, &id, now, random)
    }

    /// Waits until the tasks of a held group have ended. Their grace periods count as progress.
    pub(super) async fn wait_for_stop(
        &self,
        group: &VolumeGroup,
        lease: &HoldLease,
    ) -> Result<(), Error> {
        let began = Instant::now();
        loop {
            match transfer::stop_progress(&self.store.view(), group, began.elapsed()) {
                StopProgress::Ended => return self.wait_for_unknown_tasks(group).await,
                StopProgress::NodeDown => return Err(refused("its node is down")),
                StopProgress::InGracePeriod => lease.renew(),
                StopProgress::Waiting => {}
            }
            sleep(STOP_POLL_INTERVAL).await;
        }
    }

    /// Waits until the node of a group has stopped its tasks that the store does not know, such as those from before a
    /// restore of the managers. The node itself refuses the transfer while any other user has a volume open.
    async fn wait_for_unknown_tasks(&self, group: &VolumeGroup) -> Result<(), Error> {
        loop {
            let copies = self.find_with_paths(&group.node, &group.volumes, &group.paths).await?;

            let view = self.store.view();
            let is_unknown = |id: &String| view.task(&id.as_str().into()).is_none();
            if !copies.iter().any(|copy| copy.is_open && copy.task_ids.iter().any(is_unknown)) {
                return Ok(());
            }
            sleep(NODE_POLL_INTERVAL).await;
        }
    }

    /// Ends the hold of a group, so that its tasks start again. Fails if the hold has ended before.
    pub(super) async fn resume_tasks(
        &self,
        group: VolumeGroup,
        lease: &HoldLease,
    ) -> Result<(), Error> {
        let id = lease.id.clone();
        self.write(move |tx| transfer::end_unbroken_hold(tx, &group, &id)).await
    }

    /// Has the node of a volume send its archive to `parts`. `count` gets the size of each part.
    pub(super) async fn send(
        &self,
        request: SendVolume,
        parts: &mpsc::Sender<ArchivePart>,
        mut count: impl FnMut(u64),
    ) -> Result<(), Error> {
        let node = NodeId::from(request.volume.node_id.as_str());
        let opened = self.nodes().stream(&self.store.view(), &node, request).await;
        let mut archive = opened.map_err(refused)?;

        while let Some(part) = archive.try_next().await.map_err(refused)? {
            count(part.data.len() as u64);
            // The receiver reports why it has ended.
            parts.send(part).await.ok();
        }
        Ok(())
    }

    /// Has the node of a volume fill it from `parts`. Returns the volume that has taken its earlier content, if any.
    pub(super) async fn receive(
        &self,
        request: ReceiveVolume,
        mut parts: mpsc::Receiver<ArchivePart>,
    ) -> Result<Option<LocalVolume>, Error> {
        let name = request.volume.name.clone();
        self.write(move |tx| transfer::record_fill(tx, &name)).await?;

        let node = NodeId::from(request.volume.node_id.as_str());
        let archive = stream::poll_fn(move |context| parts.poll_recv(context)).boxed();

        self.nodes().upload(&self.store.view(), &node, request, archive).await.map_err(refused)
    }
}
