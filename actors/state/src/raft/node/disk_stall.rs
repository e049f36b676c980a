//! What a member does while a write of its log does not complete.
//!
//! After a few seconds the disk counts as *stalled*, and a leader may give up its leadership. After
//! `HANG_TIMEOUT` it *hangs*, and a follower stops taking entries.

use std::time::Duration;

use raft::{
    INVALID_ID, StateRole,
    eraftpb::{Message, MessageType},
};

use crate::{
    managers::group::DISK_STALL_TIMEOUT,
    raft::{RaftGroup, node::raft_core::RaftCore},
};

/// How long a stalled leader tries to transfer its leadership before it just steps down.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// After this time a follower takes no more entries and sends nothing, because both would pile up
/// in its memory.
const HANG_TIMEOUT: Duration = Duration::from_secs(30);

/// The times of the write in progress. They are sums of ticks, so a suspended process does not
/// blame its disk.
#[derive(Default)]
pub(super) struct DiskWait {
    /// How long the write has taken so far.
    pending: Duration,
    /// The part of `pending` in which other members had committed entries that this leader has not
    /// written.
    overtaken: Duration,
}

impl RaftCore {
    /// Adds a tick to the duration of the write in progress, and publishes that duration. A leader
    /// whose disk has stalled may give up its leadership.
    pub(super) fn tick_disk(&mut self, group: &RaftGroup, tick: Duration) {
        if !self.pending_writes.is_empty() {
            self.disk_wait.pending += tick;
        }

        self.publish_disk_wait(group);
        self.give_way_if_overtaken(tick);
    }

    /// Publishes how long the write has taken, and logs the beginning and the end of a stall.
    fn publish_disk_wait(&self, group: &RaftGroup) {
        let was_stalled = group.is_disk_stalled();
        group.set_disk_wait(self.disk_wait.pending);

        match (was_stalled, group.is_disk_stalled()) {
            (false, true) => tracing::error!("disk of the raft log is stalled"),
            (true, false) => tracing::info!("disk of the raft log responds again"),
            (false, false) | (true, true) => {}
        }
    }

    /// Gives up the leadership if the other members keep committing entries that this leader has
    /// not yet written: first by a transfer, then by stepping down. A leader that is not overtaken
    /// stays: the quorum then needs its disk or is just as slow, so another leader would not help.
    fn give_way_if_overtaken(&mut self, tick: Duration) {
        let raft = &mut self.node.raft;
        let is_overtaken = raft.raft_log.committed > raft.raft_log.persisted;
        if raft.state != StateRole::Leader || !is_overtaken {
            return;
        }

        self.disk_wait.overtaken += tick;
        if self.disk_wait.overtaken >= DISK_STALL_TIMEOUT + TRANSFER_TIMEOUT {
            let no_leader = INVALID_ID;
            raft.become_follower(raft.term, no_leader);
        } else if self.disk_wait.overtaken >= DISK_STALL_TIMEOUT && raft.lead_transferee.is_none() {
            // The successor must have been heard from within the last election timeout, in ticks.
            let heard_within = raft.election_timeout() as u64;
            if let Some(successor) = self.progress(heard_within).successor() {
                self.node.transfer_leader(successor);
            }
        }
    }

    /// Whether the disk has hung for so long that this member takes no entries and sends nothing, because
    /// both would pile up in its memory. A leader is exempt: it must keep sending heartbeats for as long as
    /// it leads.
    pub(super) fn only_listens(&self) -> bool {
        self.disk_wait.pending >= HANG_TIMEOUT && self.node.raft.state != StateRole::Leader
    }

    /// Handles a message while the disk hangs. Only heartbeats reach raft-rs, so that this member
    /// still knows the leader and can forward calls to it. Responses are dropped, because they
    /// would pile up behind the hanging write.
    pub(super) fn step_without_response(&mut self, message: Message) {
        if message.get_msg_type() == MessageType::MsgHeartbeat {
            self.node.step(message).ok();
            self.node.raft.msgs.clear();
        }
    }
}
