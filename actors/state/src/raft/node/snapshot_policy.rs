//! Writes snapshots of this member's store to the disk, and compacts the log.

use std::time::Duration;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use protocol::objects::Kind;

use crate::{
    log::{self, Compact, SaveSnapshot, SnapshotMeta},
    raft::{
        Error, RaftNode,
        node::{
            start::{StartError, request},
            store_events::AppliedEntries,
        },
        storage::EntryStorage,
    },
    store::View,
};

/// The number of snapshot intervals for which entries are kept while a member is sent an earlier snapshot.
const RETAINED_INTERVALS: u64 = 10;

/// The delay before a failed snapshot is retried. The disk may have free space again by then.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// How many bytes of entries are worth a snapshot of even the smallest store.
const LOG_BYTES_MIN: u64 = 32 << 20;

/// How many bytes of entries are worth writing one object again. Most objects are far smaller.
const LOG_BYTES_PER_OBJECT: u64 = 32 << 10;

/// When a snapshot is written, and how many entries it leaves in the log.
struct SnapshotPolicy {
    /// A snapshot is written after this many entries; if 0, only their size counts.
    interval: u64,
    /// A snapshot is written at the latest after this many bytes, because entries are held in memory.
    bytes: u64,
    /// The number of entries that stay in the log, for members that are slightly behind.
    entries: u64,
}

impl SnapshotPolicy {
    /// Returns after how many bytes of entries a snapshot is due. A small store is cheap to write, and often lives
    /// on a machine that cannot spare the memory for a long log.
    fn due_after_bytes(&self, view: &View) -> u64 {
        let objects: u64 = Kind::ALL.into_iter().map(|kind| view.count(kind) as u64).sum();
        let worthwhile = LOG_BYTES_MIN.max(objects * LOG_BYTES_PER_OBJECT);
        worthwhile.min(self.bytes)
    }

    /// Returns the index up to which the log can be compacted after a snapshot that covers
    /// `covered`. A few entries are kept, and a limited number more while a member is sent an
    /// earlier snapshot.
    fn compactable_index(&self, storage: &EntryStorage, covered: u64) -> u64 {
        let kept = storage.compaction_index(covered, self.entries, self.bytes / 4);
        let retained = RETAINED_INTERVALS.saturating_mul(self.interval.max(self.entries));
        let is_retained =
            |sent: &u64| storage.compaction_index(covered, retained, 2 * self.bytes) <= *sent;
        let sent = storage.snapshot_sender.index().filter(|sent| *sent < kept);
        sent.filter(is_retained).unwrap_or(kept)
    }
}

/// The newest snapshot on this member's disk.
pub(in crate::raft) struct SavedSnapshot {
    covered: AppliedEntries,
    /// Whether another one is being written, or waits for free space.
    is_saving: bool,
}

impl SavedSnapshot {
    pub(in crate::raft) fn new(covered: AppliedEntries) -> Self {
        Self { covered, is_saving: false }
    }

    /// Records a snapshot, unless one of the leader has covered more meanwhile.
    pub(in crate::raft) fn record(&mut self, covered: AppliedEntries) {
        self.covered = self.covered.max(covered);
    }
}

impl RaftNode {
    /// Returns the policy in the current settings of the cluster. Before the cluster object exists,
    /// this member's configuration applies.
    fn snapshot_policy(&self, view: &View) -> SnapshotPolicy {
        let spec = view.default_cluster().and_then(|cluster| cluster.spec.raft.as_ref());
        SnapshotPolicy {
            interval: spec.map_or(self.config.snapshot_interval, |raft| raft.snapshot_interval),
            bytes: self.config.snapshot_bytes,
            entries: spec
                .map_or(self.config.entries_kept, |raft| raft.log_entries_for_slow_followers),
        }
    }

    /// Writes a snapshot when enough has been applied since the last one.
    pub(in crate::raft) fn save_snapshot(&mut self, ctx: &mut Context<Self>) {
        let (log, view) = (self.dependencies.log.clone(), self.dependencies.published.view());
        let keeping = self.snapshot_policy(&view);
        let Some(running) = self.core() else { return };
        let (applied, newest) = (running.store_events.applied(), &mut running.saved_snapshot);
        let entries = applied.index.saturating_sub(newest.covered.index);
        let is_long = keeping.interval > 0 && entries >= keeping.interval;
        let is_large = applied.bytes - newest.covered.bytes >= keeping.due_after_bytes(&view);
        if newest.is_saving || entries == 0 || !is_long && !is_large {
            return;
        }
        let (storage, processed) = (running.node.store(), running.store_events.queued_index());
        let Some(place) = storage.snapshot_log_id(view.index(), processed) else { return };
        newest.is_saving = true;
        let covered = AppliedEntries { index: place.index, ..applied };
        let membership = storage.encode_members();
        let info = SnapshotMeta { index: place.index, term: place.term, membership };
        let snapshot = log::Snapshot { info, objects: Box::new(view.encode()) };
        let saved = async move { request(&log, SaveSnapshot(snapshot)).await };
        ctx.spawn(saved.into_actor(self).map(move |saved: Result<(), StartError>, peer, ctx| {
            match saved {
                Ok(()) => peer.compact(ctx, covered, keeping),
                Err(StartError::Ended(Error::Log(error @ log::Error::SnapshotFailed { .. }))) => {
                    tracing::warn!(
                        error = &error as &dyn std::error::Error,
                        "snapshot failed, retrying in 60s; raft log is not compacted until then"
                    );
                    ctx.run_later(RETRY_DELAY, |peer, ctx| {
                        if let Some(running) = peer.core() {
                            running.saved_snapshot.is_saving = false;
                        }
                        peer.save_snapshot(ctx);
                    });
                }
                Err(failure) => peer.handle_failure(ctx, failure),
            }
        }));
    }

    /// Removes the entries that a snapshot covers, except for the last ones.
    fn compact(&mut self, ctx: &mut Context<Self>, saved: AppliedEntries, policy: SnapshotPolicy) {
        let log = self.dependencies.log.clone();
        let Some(running) = self.core() else { return };
        running.saved_snapshot.is_saving = false;
        running.saved_snapshot.record(saved);
        let storage = running.node.mut_store();
        let to = policy.compactable_index(storage, saved.index);
        storage.compact(to);
        let compacted = async move { request(&log, Compact { to }).await };
        ctx.spawn(compacted.into_actor(self).map(|result: Result<(), StartError>, peer, ctx| {
            if let Err(failure) = result {
                peer.handle_failure(ctx, failure);
            }
        }));
    }
}
