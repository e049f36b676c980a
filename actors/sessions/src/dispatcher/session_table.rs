//! The table of valid sessions. Every thread that serves agents answers their heartbeats from it, without a
//! message to the dispatcher and without a lock. The dispatcher publishes the sessions, and collects the
//! recorded heartbeats before it checks deadlines.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use arc_swap::ArcSwapOption;
use imbl::OrdMap;
use protocol::id::{NodeId, SessionId};
use rand::{Rng, RngExt, SeedableRng, rngs::StdRng};

use super::{
    Error,
    logic::registry::{HeartbeatRecord, NodeSession, add_jitter},
};

/// The current snapshot, or none while no dispatcher runs. Clones share it. One thread writes, and every
/// thread reads.
#[derive(Clone, Default)]
pub(super) struct SessionTable(Arc<ArcSwapOption<SessionSnapshot>>);

/// The valid sessions at one moment. Successive snapshots share unchanged entries, so that thousands of
/// nodes can register one after the other.
#[derive(Clone)]
struct SessionSnapshot {
    /// The heartbeat period.
    period: Duration,
    nodes: OrdMap<NodeId, Arc<SessionEntry>>,
}

/// The session state of one node. A change of the state replaces the entry.
struct SessionEntry {
    known: NodeSession,
    /// The last heartbeat, if the dispatcher has not collected it yet.
    heard: ArcSwapOption<HeartbeatRecord>,
    /// The seed of the jitter for the next heartbeat.
    seed: AtomicU64,
}

impl SessionTable {
    /// Opens an empty table for a dispatcher that starts.
    pub(super) fn open(&self, period: Duration) {
        self.0.store(Some(Arc::new(SessionSnapshot { period, nodes: OrdMap::new() })));
    }

    /// Closes the table. All heartbeats are refused until it is opened again.
    pub(super) fn close(&self) {
        self.0.store(None);
    }

    /// Applies changes of the dispatcher's registry. Does nothing while the table is closed.
    pub(super) fn update(
        &self,
        period: Duration,
        changed: Vec<(NodeId, NodeSession)>,
        random: &mut impl Rng,
    ) {
        let Some(table) = self.0.load_full() else { return };
        if changed.is_empty() && table.period == period {
            return;
        }
        let mut table = SessionSnapshot { period, ..SessionSnapshot::clone(&table) };
        for (node, known) in changed {
            match known {
                NodeSession::Unregistered => drop(table.nodes.remove(&node)),
                NodeSession::Expected | NodeSession::Session(_) => {
                    table.nodes.insert(node, Arc::new(SessionEntry::new(known, random.random())));
                }
            }
        }
        self.0.store(Some(Arc::new(table)));
    }

    /// Records a heartbeat if the session is valid. Returns the time until the next one.
    pub(super) fn record_heartbeat(
        &self,
        node: &NodeId,
        session: &SessionId,
        now: Instant,
    ) -> Result<Duration, Error> {
        let table = self.0.load();
        let table = table.as_ref().ok_or(Error::Stopped)?;
        let found = table.nodes.get(node).ok_or(Error::NotRegistered)?;
        found.known.check(session)?;
        Ok(found.record_heartbeat(table.period, now))
    }

    /// Takes the recorded heartbeat of a node.
    pub(super) fn take_heartbeat(&self, node: &NodeId) -> Option<HeartbeatRecord> {
        self.0.load().as_ref()?.nodes.get(node)?.take_heartbeat()
    }

    /// Takes the recorded heartbeats of all nodes.
    pub(super) fn take_heartbeats(&self) -> Vec<(NodeId, HeartbeatRecord)> {
        let table = self.0.load();
        let nodes = table.iter().flat_map(|table| &table.nodes);
        nodes
            .filter_map(|(node, session)| Some((node.clone(), session.take_heartbeat()?)))
            .collect()
    }
}

impl SessionEntry {
    fn new(known: NodeSession, seed: u64) -> Self {
        Self { known, heard: ArcSwapOption::empty(), seed: seed.into() }
    }

    fn record_heartbeat(&self, period: Duration, now: Instant) -> Duration {
        // Each heartbeat has its own seed, so that threads do not share a random number generator.
        let seed = self.seed.fetch_add(1, Ordering::Relaxed);
        let told = add_jitter(period, StdRng::seed_from_u64(seed).random());
        let heard = Arc::new(HeartbeatRecord { at: now, period: told });
        // A thread that was delayed after it read the clock does not replace a later heartbeat.
        self.heard.rcu(|last| {
            let later = last.as_ref().filter(|last| last.at > now);
            Some(later.unwrap_or(&heard).clone())
        });
        told
    }

    fn take_heartbeat(&self) -> Option<HeartbeatRecord> {
        self.heard.load().as_ref()?;
        self.heard.swap(None).map(|heard| *heard)
    }
}
