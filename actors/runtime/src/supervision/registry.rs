//! The state, failures and load of all actors, readable from any thread at any time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use imbl::OrdMap;
use tokio::sync::Semaphore;

/// The maximum length of a recorded failure, in characters.
const FAILURE_CHARS_MAX: usize = 500;

/// The number of the next actor of this process.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

/// The state of an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActorState {
    /// The actor handles messages.
    Running,
    /// The actor has failed and waits for its restart.
    BackingOff,
    /// The actor has stopped on request.
    Stopped,
}

impl ActorState {
    fn from_number(number: u8) -> Self {
        match number {
            0 => Self::Running,
            1 => Self::BackingOff,
            _ => Self::Stopped,
        }
    }
}

/// The statistics of one actor at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActorReport {
    /// The path in the supervision trees, from the root, separated by slashes.
    pub path: String,
    /// The state of the actor.
    pub state: ActorState,
    /// The number of restarts.
    pub restarts: u64,
    /// The error of the last failure.
    pub last_failure: Option<String>,
    /// The number of messages that are queued or being handled.
    pub mailbox_depth: usize,
    /// The mailbox capacity. While the mailbox is full, senders wait.
    pub mailbox_capacity: usize,
    /// The number of messages handled by all incarnations.
    pub messages_handled: u64,
    /// The duration of the longest poll.
    pub longest_poll: Duration,
}

/// All actors of a process, in all trees and on all threads.
#[derive(Clone, Default)]
pub struct ActorRegistry {
    /// By their numbers. A persistent map, because every task of a node has an actor.
    records: Arc<ArcSwap<OrdMap<u64, Arc<ActorStats>>>>,
}

impl ActorRegistry {
    /// The statistics of all actors, sorted by path. Actors that have stopped on request are not
    /// included.
    pub fn report(&self) -> Vec<ActorReport> {
        let records = self.records.load();
        let mut reports: Vec<_> = records.values().map(|record| record.report()).collect();
        reports.sort_by(|left, right| left.path.cmp(&right.path));
        reports
    }

    pub(super) fn add(&self, record: Arc<ActorStats>) {
        self.records.rcu(|records| records.update(record.number, record.clone()));
    }

    pub(super) fn remove(&self, record: &Arc<ActorStats>) {
        self.records.rcu(|records| records.without(&record.number));
    }
}

/// The counters of one actor.
pub(super) struct ActorStats {
    number: u64,
    path: String,
    capacity: usize,
    permits: Arc<Semaphore>,
    state: AtomicU8,
    restarts: AtomicU64,
    handled: AtomicU64,
    longest_poll_nanos: AtomicU64,
    last_failure: ArcSwap<Option<String>>,
}

impl ActorStats {
    pub(super) fn new(path: String, capacity: usize, permits: Arc<Semaphore>) -> Self {
        Self {
            number: NEXT_NUMBER.fetch_add(1, Ordering::Relaxed),
            path,
            capacity,
            permits,
            state: AtomicU8::new(ActorState::Running as u8),
            restarts: AtomicU64::new(0),
            handled: AtomicU64::new(0),
            longest_poll_nanos: AtomicU64::new(0),
            last_failure: ArcSwap::default(),
        }
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }

    pub(super) fn set_state(&self, state: ActorState) {
        self.state.store(state as u8, Ordering::Relaxed);
    }

    pub(super) fn record_failure(&self, reason: &str) {
        let reason = reason.chars().take(FAILURE_CHARS_MAX).collect();
        self.last_failure.store(Arc::new(Some(reason)));
    }

    pub(super) fn count_restart(&self) {
        self.restarts.fetch_add(1, Ordering::Relaxed);
        self.set_state(ActorState::Running);
    }

    pub(super) fn count_message(&self) {
        self.handled.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn record_poll(&self, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.longest_poll_nanos.fetch_max(nanos, Ordering::Relaxed);
    }

    fn report(&self) -> ActorReport {
        ActorReport {
            path: self.path.clone(),
            state: ActorState::from_number(self.state.load(Ordering::Relaxed)),
            restarts: self.restarts.load(Ordering::Relaxed),
            last_failure: self.last_failure.load().as_ref().clone(),
            mailbox_depth: self.capacity.saturating_sub(self.permits.available_permits()),
            mailbox_capacity: self.capacity,
            messages_handled: self.handled.load(Ordering::Relaxed),
            longest_poll: Duration::from_nanos(self.longest_poll_nanos.load(Ordering::Relaxed)),
        }
    }
}
