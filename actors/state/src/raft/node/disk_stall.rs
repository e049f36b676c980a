//! What a member does while a write of its log does not complete.

use std::time::Duration;

use raft::{INVALID_ID, StateRole};

use crate::{
    managers::group::DISK_STALL_TIMEOUT,
    raft::{RaftGroup, node::raft_core::RaftCore},
};

/// How long a stalled leader tries to transfer its leadership before it just steps down.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// After this time a follower takes no more entries and sends nothing, because both would pile up in its memory.
const HANG_TIMEOUT: Duration = Duration::from_secs(30);

/// The times of the write in progress. They are sums of ticks, so a suspended process does not blame its disk.
#[derive(Default)]
pub(super) struct DiskWait {
    pending: Duration,
    /// The part of it in which the other members had committed entries that this leader has not written.
    overtaken: Duration,
}

impl RaftCore {
    /// Reports a stalled disk. A leader gives way if the others commit without it. If they need its disk, or
    /// are as slow, another leader would not help.
    pub(super) fn tick_disk(&mut self, group: &RaftGroup, tick: Duration) {
        if !self.pending_writes.is_empty() {
            self.disk_wait.pending += tick;
        }
        let was_stalled = group.is_disk_stalled();
        group.set_disk_wait(self.disk_wait.pending);
        match (was_stalled, group.is_disk_stalled()) {
            (false, true) => tracing::error!("disk of the raft log is stalled"),
            (true, false) => tracing::info!("disk of the raft log responds again"),
            (false, false) | (true, true) => {}
        }
        let raft = &mut self.node.raft;
        if raft.state != StateRole::Leader || raft.raft_log.committed <= raft.raft_log.persisted {
            return;
        }
        self.disk_wait.overtaken += tick;
        if self.disk_wait.overtaken >= DISK_STALL_TIMEOUT + TRANSFER_TIMEOUT {
            raft.become_follower(raft.term, INVALID_ID);
        } else if self.disk_wait.overtaken >= DISK_STALL_TIMEOUT && raft.lead_transferee.is_none() {
            let heard_within = raft.election_timeout() as u64;
            if let Some(successor) = self.progress(heard_within).successor() {
                self.node.transfer_leader(successor);
            }
        }
    }

    /// Whether this member does nothing but learn who leads, so that it can still forward calls.
    pub(super) fn only_listens(&self) -> bool {
        self.disk_wait.pending >= HANG_TIMEOUT && self.node.raft.state != StateRole::Leader
    }
}
