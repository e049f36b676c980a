//! Passes committed entries, snapshots and changes of leadership to the store, in order. The store
//! gets one batch at a time.

use std::{collections::VecDeque, mem};

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};

use crate::{
    raft::RaftNode,
    store::{CommittedEntry, RaftEvent, RaftEvents},
};

/// The maximum number of entries that the store gets and applies at once. After a restart,
/// thousands are waiting.
const EVENTS_PER_BATCH_MAX: usize = 256;

/// The entries that the store has applied.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::raft) struct AppliedEntries {
    /// The last entry.
    pub(in crate::raft) index: u64,
    /// Their total size since the start of this incarnation.
    pub(in crate::raft) bytes: u64,
}

/// The events for the store.
pub(in crate::raft) struct StoreEvents {
    waiting: VecDeque<RaftEvent>,
    applied: AppliedEntries,
    /// What the store will have applied after the batch that it is processing.
    applying: Option<AppliedEntries>,
}

/// Returns the last entry that the store has applied after an event, if the event changes it.
fn last_index(event: &RaftEvent) -> Option<u64> {
    match event {
        RaftEvent::Apply(committed) => committed.last().map(|last| last.index),
        RaftEvent::Recovered { view, .. } | RaftEvent::Restore { view } => Some(view.index()),
        RaftEvent::BecomeLeader { .. } | RaftEvent::BecomeFollower => None,
    }
}

impl StoreEvents {
    pub(super) fn new(recovered: RaftEvent) -> Self {
        let index = last_index(&recovered).unwrap_or_default();
        let applied = AppliedEntries { index, bytes: 0 };
        Self { waiting: VecDeque::from([recovered]), applied, applying: None }
    }

    pub(super) fn push(&mut self, event: RaftEvent) {
        self.waiting.push_back(event);
    }

    pub(super) fn push_committed(&mut self, mut committed: Vec<CommittedEntry>) {
        while !committed.is_empty() {
            let rest = committed.split_off(committed.len().min(EVENTS_PER_BATCH_MAX));
            self.push(RaftEvent::Apply(mem::replace(&mut committed, rest)));
        }
    }

    /// Whether the store has processed all events.
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.applying.is_none()
    }

    pub(in crate::raft) fn applied(&self) -> AppliedEntries {
        self.applied
    }

    /// Returns the last entry that was queued, whether or not the store has applied it.
    pub(in crate::raft) fn queued_index(&self) -> u64 {
        let waiting = self.waiting.iter().rev().find_map(last_index);
        waiting.unwrap_or(self.applying.unwrap_or(self.applied).index)
    }

    /// Removes the events that the store has not received.
    pub(super) fn take_waiting(&mut self) -> Vec<RaftEvent> {
        mem::take(&mut self.waiting).into()
    }

    /// Returns the next batch, unless the store is processing one.
    fn next_batch(&mut self) -> Option<Vec<RaftEvent>> {
        if self.applying.is_some() || self.waiting.is_empty() {
            return None;
        }
        let (mut batch, mut entries, mut applied) = (Vec::new(), 0, self.applied);
        while entries < EVENTS_PER_BATCH_MAX
            && let Some(event) = self.waiting.pop_front()
        {
            if let RaftEvent::Apply(committed) = &event {
                entries += committed.len();
                applied.bytes += committed.iter().map(|entry| entry.data.len() as u64).sum::<u64>();
            }
            applied.index = last_index(&event).unwrap_or(applied.index);
            batch.push(event);
        }
        self.applying = Some(applied);
        Some(batch)
    }
}

impl RaftNode {
    pub(super) fn send_to_store(&mut self, ctx: &mut Context<Self>) {
        let (epoch, store) = (self.epoch, self.dependencies.store.clone());
        let Some(events) = self.core().and_then(|running| running.store_events.next_batch()) else {
            return;
        };
        let handled = store.send(RaftEvents { epoch, events }).into_actor(self);
        ctx.spawn(handled.map(|result, peer, ctx| {
            // A failure of the store also restarts this actor: both are in one supervision unit.
            let Some(running) = peer.core().filter(|_| result.is_ok()) else { return };
            let events = &mut running.store_events;
            events.applied = events.applying.take().unwrap_or(events.applied);
            running.advance();
            peer.save_snapshot(ctx);
            peer.process_ready(ctx);
        }));
    }
}
