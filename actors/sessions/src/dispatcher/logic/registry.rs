//! The registry of nodes: their sessions, their deadlines, and what follows from missing heartbeats. Agents
//! rely on the rules in `docs/internals/design/dispatcher.md`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use protocol::{
    id::{NodeId, SessionId},
    restore::RETURN_TIMEOUT,
};

pub(crate) use super::node_entry::HeartbeatRecord;
use super::{
    node_entry::{GRACE_PERIODS, NodeEntry, RECONNECT_TIMEOUT_MIN},
    partition::SuspectedPartition,
};
use crate::dispatcher::Error;

/// How long each node that returns defers the expiry of the others (DISP-17).
const DEFERRAL_PER_RETURN: Duration = Duration::from_millis(100);
/// Registrations that follow each other more closely than this count towards the limit.
const RATE_WINDOW: Duration = Duration::from_secs(8);
/// How many of these registrations a node may make after its first.
const RATE_MAX: u32 = 3;
/// How long the tasks of a lost node keep their state, in case it returns.
const ORPHAN_DELAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The largest random change of a heartbeat period, in either direction.
const JITTER: Duration = Duration::from_millis(500);

/// Returns the period, changed by up to a tenth or half a second in either direction, so that nodes that registered
/// together do not keep sending their heartbeats together. `draw` is uniform in [0, 1).
pub(crate) fn add_jitter(period: Duration, draw: f64) -> Duration {
    // Of nodes that fall silent together, the first must not expire before the last is late. Otherwise it would be
    // declared lost before the leader suspects a partition. That holds for a change of less than a seventh.
    let width = JITTER.min(period / 10);
    period - width + (2 * width).mul_f64(draw)
}

/// The session state of a node.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum NodeSession {
    /// The node is unknown and must register.
    Unregistered,
    /// The node is known, but must register again: after a change of leader, or since it was silent during a
    /// suspected partition.
    Expected,
    /// The only valid session of the node.
    Session(SessionId),
}

impl NodeSession {
    /// Checks that `session` is the valid one. An empty ID never is.
    pub(crate) fn check(&self, session: &SessionId) -> Result<(), Error> {
        match self {
            Self::Unregistered => Err(Error::NotRegistered),
            Self::Session(valid) if valid == session && !session.is_empty() => Ok(()),
            Self::Expected | Self::Session(_) => Err(Error::SessionInvalid),
        }
    }
}

/// The nodes of a suspected partition, in numbers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct PartitionCounts {
    /// The number of nodes that were ready before.
    pub(crate) ready: usize,
    /// The number of these nodes that respond now.
    pub(crate) responding: usize,
}

/// How a registration was accepted.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Registration {
    /// The node continues its session.
    Resumed,
    /// The node has a new session. An earlier one is invalid from now on.
    New,
}

/// The result of a deadline that has passed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum NodeExpiry {
    /// A registered node is lost.
    Down(NodeId),
    /// A node would be lost if the leader did not suspect a partition.
    Suspended(NodeId),
    /// A node has not returned after a change of leader or a suspected partition.
    NotReturned(NodeId),
    /// The tasks of a lost node become ORPHANED.
    Orphaned(NodeId),
}

/// The sessions and deadlines of all nodes.
#[derive(Debug)]
pub(crate) struct NodeRegistry {
    /// The heartbeat period.
    period: Duration,
    nodes: BTreeMap<NodeId, NodeEntry>,
    /// Nodes whose session state has changed since [`NodeRegistry::take_changed`] was last called.
    changed: BTreeSet<NodeId>,
    /// Lost nodes, with the time at which their tasks become ORPHANED.
    lost: BTreeMap<NodeId, Instant>,
    /// The time of the last check of the deadlines.
    last_check: Instant,
    /// The nodes that were lost within the last grace period, and when.
    recently_lost: BTreeMap<NodeId, Instant>,
    partition: Option<SuspectedPartition>,
    /// Until then the leader suspects no partition, because an operator has confirmed the loss of nodes.
    loss_confirmed_until: Option<Instant>,
    /// Until then no node expires, because it may be waiting behind those that are returning.
    expiry_deferred_until: Instant,
}

impl NodeRegistry {
    /// Creates the empty registry of a new leader.
    pub(crate) fn new(period: Duration, now: Instant) -> Self {
        Self {
            period,
            nodes: BTreeMap::new(),
            changed: BTreeSet::new(),
            lost: BTreeMap::new(),
            last_check: now,
            recently_lost: BTreeMap::new(),
            partition: None,
            loss_confirmed_until: None,
            expiry_deferred_until: now,
        }
    }

    /// Adds a node that was not DOWN under the earlier leader. It has time to register again.
    pub(crate) fn expect_node(&mut self, node: NodeId, now: Instant) {
        self.changed.insert(node.clone());
        self.nodes.insert(node, NodeEntry::new(None, self.period, 0, now));
    }

    /// The same for a node of a backup that has not registered since the restore.
    pub(crate) fn expect_restored_node(&mut self, node: NodeId, now: Instant) {
        self.changed.insert(node.clone());
        // It is neither late nor stale before its deadline.
        let (deadline, entry) =
            (now + RETURN_TIMEOUT, NodeEntry::new(None, Duration::ZERO, 0, now));
        self.nodes.insert(node, NodeEntry { heard: deadline, deadline, ..entry });
    }

    /// Adds a node that was already DOWN under the earlier leader.
    pub(crate) fn add_down_node(&mut self, node: NodeId, now: Instant) {
        self.lost.insert(node, now + ORPHAN_DELAY);
    }

    /// Removes a node that is no longer in the cluster.
    pub(crate) fn remove(&mut self, node: &NodeId) {
        self.changed.extend(self.nodes.remove(node).map(|_| node.clone()));
        self.lost.remove(node);
        self.recently_lost.remove(node);
        if let Some(partition) = &mut self.partition {
            partition.ready.remove(node);
        }
    }

    /// Removes all nodes that are no longer in the cluster.
    pub(crate) fn retain(&mut self, is_in_cluster: impl Fn(&NodeId) -> bool) {
        let known = self.nodes.keys().chain(self.lost.keys());
        let gone: Vec<_> = known.filter(|node| !is_in_cluster(node)).cloned().collect();
        gone.iter().for_each(|node| self.remove(node));
    }

    /// Sets the heartbeat period. The caller then ends the streams of the nodes that
    /// [`NodeRegistry::stale_sessions`] returns.
    pub(crate) fn set_period(&mut self, period: Duration) {
        self.period = period;
    }

    /// Returns the nodes that may send their next heartbeat only after more than a grace period, because they
    /// still use a far longer heartbeat period. Their grace period starts again, in which they must resume
    /// their sessions.
    pub(crate) fn stale_sessions(&mut self, now: Instant) -> Vec<NodeId> {
        let (period, grace) = (self.period, GRACE_PERIODS * self.period);
        let is_stale = |entry: &NodeEntry| !entry.is_held && entry.period > grace;
        let mut stale = Vec::new();
        for (node, entry) in self.nodes.iter_mut().filter(|(_, entry)| is_stale(entry)) {
            let session = entry.session.clone();
            stale.extend(session.is_some().then(|| node.clone()));
            let renewed = NodeEntry::new(session, period, entry.attempts, now);
            *entry = NodeEntry {
                registered: entry.registered,
                last_heartbeat: entry.last_heartbeat,
                ..renewed
            };
        }
        stale
    }

    pub(crate) fn period(&self) -> Duration {
        self.period
    }

    /// Registers a node that presents the ID of its last session, or an empty one. A new session gets the ID
    /// `fresh`.
    pub(crate) fn register(
        &mut self,
        node: &NodeId,
        presented: &SessionId,
        fresh: &SessionId,
        now: Instant,
    ) -> Result<Registration, Error> {
        let period = self.period;
        if self.check(node, presented).is_ok() {
            let entry = self.nodes.get_mut(node).expect("the session was just checked");
            entry.record_heartbeat(HeartbeatRecord { at: now, period });
            entry.wait_for_answer(now);
            return Ok(Registration::Resumed);
        }
        let attempts = match self.nodes.get(node) {
            // The restart of an agent that has sent heartbeats is not a retry after a failure.
            Some(entry) if presented.is_empty() && entry.last_heartbeat.is_some() => 0,
            Some(entry) if now.duration_since(entry.registered) > RATE_WINDOW => 1,
            Some(entry) => entry.attempts + 1,
            None => 0,
        };
        if attempts > RATE_MAX {
            return Err(Error::TooManyRegistrations(node.clone()));
        }
        let mut entry = NodeEntry::new(Some(fresh.clone()), period, attempts, now);
        entry.wait_for_answer(now);
        if self.nodes.insert(node.clone(), entry).is_some_and(|earlier| earlier.session.is_none()) {
            let until = self.expiry_deferred_until.max(now) + DEFERRAL_PER_RETURN;
            self.expiry_deferred_until = until.min(now + RECONNECT_TIMEOUT_MIN);
        }
        self.changed.insert(node.clone());
        self.lost.remove(node);
        self.recently_lost.remove(node);
        Ok(Registration::New)
    }

    /// Returns the last heartbeat of the process that has the session of a node, or its registration if there
    /// was none yet. `None` if that process is late or is the one that registers now.
    pub(crate) fn other_process(
        &self,
        node: &NodeId,
        presented: &SessionId,
        now: Instant,
    ) -> Option<Instant> {
        let entry = self.nodes.get(node)?;
        let session = entry.session.as_ref().filter(|session| *session != presented)?;
        let is_heard = !session.is_empty() && !entry.is_late(now);
        is_heard.then(|| entry.last_heartbeat.unwrap_or(entry.registered))
    }

    /// Whether a node was connected when the leader changed, and still has time to register again.
    pub(crate) fn is_returning(&self, node: &NodeId, now: Instant) -> bool {
        let entry = self.nodes.get(node).filter(|entry| entry.session.is_none() && !entry.is_held);
        entry.is_some_and(|entry| {
            now < entry.registered + (GRACE_PERIODS * entry.period).min(RECONNECT_TIMEOUT_MIN)
        })
    }

    /// Starts the grace period of a node whose registration is answered now. Before that, the node had no
    /// session ID to send heartbeats with.
    pub(crate) fn answer(&mut self, node: &NodeId, now: Instant) {
        let told = self.period;
        if let Some(entry) = self.nodes.get_mut(node) {
            entry.record_heartbeat(HeartbeatRecord { at: now, period: told });
        }
    }

    /// How many nodes have a valid session.
    pub(crate) fn sessions(&self) -> usize {
        self.nodes.values().filter(|entry| entry.session.is_some()).count()
    }

    /// Checks that `session` is the valid session of the node.
    pub(crate) fn check(&self, node: &NodeId, session: &SessionId) -> Result<(), Error> {
        self.known(node).check(session)
    }

    fn known(&self, node: &NodeId) -> NodeSession {
        match self.nodes.get(node).map(|entry| entry.session.clone()) {
            None => NodeSession::Unregistered,
            Some(None) => NodeSession::Expected,
            Some(Some(session)) => NodeSession::Session(session),
        }
    }

    /// Returns all nodes whose session state has changed since the last call.
    pub(crate) fn take_changed(&mut self) -> Vec<(NodeId, NodeSession)> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        changed.map(|node| (node.clone(), self.known(&node))).collect()
    }

    /// Records a heartbeat that was answered while its session was valid. Ignores it if the node was removed
    /// since then.
    pub(crate) fn record_heartbeat(&mut self, node: &NodeId, heard: HeartbeatRecord) {
        if let Some(entry) = self.nodes.get_mut(node) {
            entry.record_heartbeat(heard);
            entry.last_heartbeat = entry.last_heartbeat.max(Some(heard.at));
        }
    }

    /// Checks all deadlines. The caller records all heartbeats first. `expected` is the longest normal time
    /// since the last check. The time beyond it was a pause of this process, which does not count as silence
    /// of the nodes.
    pub(crate) fn expire(&mut self, expected: Duration, now: Instant) -> Vec<NodeExpiry> {
        self.exclude_leader_pause(expected, now);
        for entry in self.nodes.values_mut() {
            entry.deadline = entry.deadline.max(self.expiry_deferred_until);
        }
        self.update_partition(now);
        let mut expired = match self.partition.as_ref().map(SuspectedPartition::expires_at) {
            Some(ends) => self.suspend_expiry(ends, now),
            None => Vec::new(),
        };
        let silent = self.nodes.extract_if(.., |_, entry| entry.deadline <= now);
        for (node, entry) in silent {
            self.changed.insert(node.clone());
            self.lost.insert(node.clone(), now + ORPHAN_DELAY);
            expired.push(match entry.session {
                Some(_) => {
                    self.recently_lost.insert(node.clone(), now);
                    NodeExpiry::Down(node)
                }
                None => NodeExpiry::NotReturned(node),
            });
        }
        let orphaned = self.lost.extract_if(.., |_, at| *at <= now);
        expired.extend(orphaned.map(|(node, _)| NodeExpiry::Orphaned(node)));
        expired
    }

    fn exclude_leader_pause(&mut self, expected: Duration, now: Instant) {
        let pause = now.duration_since(self.last_check).saturating_sub(expected);
        self.last_check = now;
        // Even a short pause is excluded: with a short heartbeat period, nodes could expire because of it.
        self.nodes.values_mut().for_each(|entry| entry.exclude_pause(pause, now));
    }

    /// Detects a partition, or ends the suspected one.
    fn update_partition(&mut self, now: Instant) {
        let grace = GRACE_PERIODS * self.period;
        self.recently_lost.retain(|_, at| now.duration_since(*at) < grace);
        self.loss_confirmed_until = self.loss_confirmed_until.filter(|until| *until > now);
        if self.loss_confirmed_until.is_some() {
            return self.recently_lost.clear();
        }
        let Some(partition) = &self.partition else {
            self.partition = self.detect_partition(now);
            return;
        };
        if partition.is_resolved(&self.responding(now)) {
            self.end_partition(now + grace.max(RECONNECT_TIMEOUT_MIN));
        } else if partition.expires_at() <= now {
            self.end_partition(now.max(self.expiry_deferred_until));
        }
    }

    /// Returns a suspected partition if a node has expired and too many are silent with it. Nodes with a
    /// session count, as do nodes that have not returned since the last change of leader, and nodes that were
    /// just lost. Nodes that are still held after an earlier suspected partition do not: they had their time.
    fn detect_partition(&self, now: Instant) -> Option<SuspectedPartition> {
        let mut counted = self.nodes.values().filter(|entry| !entry.is_held);
        if !counted.any(|entry| entry.deadline <= now) {
            return None;
        }
        let counted = self.nodes.iter().filter(|(_, entry)| !entry.is_held);
        let late = counted.clone().filter(|(_, entry)| entry.is_late(now)).count();
        let known = counted.map(|(node, _)| node).chain(self.recently_lost.keys());
        SuspectedPartition::detect(late + self.recently_lost.len(), known.cloned().collect(), now)
    }

    /// The registered nodes that are not late.
    fn responding(&self, now: Instant) -> BTreeSet<NodeId> {
        let heard = |entry: &NodeEntry| entry.session.is_some() && !entry.is_late(now);
        let present = self.nodes.iter().filter(|(_, entry)| heard(entry));
        present.map(|(node, _)| node.clone()).collect()
    }

    /// Keeps nodes that have expired until the suspected partition ends. They must register again.
    fn suspend_expiry(&mut self, ends: Instant, now: Instant) -> Vec<NodeExpiry> {
        let silent = self.nodes.iter_mut();
        let silent = silent.filter(|(_, entry)| !entry.is_held && entry.deadline <= now);
        let held = silent.map(|(node, entry)| {
            entry.session = None;
            entry.deadline = ends;
            entry.is_held = true;
            self.changed.insert(node.clone());
            NodeExpiry::Suspended(node.clone())
        });
        held.collect()
    }

    /// Ends the suspected partition. Nodes that are held have until `deadline` to return.
    fn end_partition(&mut self, deadline: Instant) {
        self.partition = None;
        for entry in self.nodes.values_mut().filter(|entry| entry.is_held) {
            entry.deadline = entry.deadline.min(deadline);
        }
    }

    /// Ends the suspected partition, because an operator has confirmed that the silent nodes are lost. They
    /// expire at once. Nodes that fall silent within one more grace period belong to the same loss and cause
    /// no new suspected partition.
    pub(crate) fn confirm_loss(&mut self, now: Instant) {
        if self.partition.is_none() {
            return;
        }
        self.end_partition(now);
        self.expiry_deferred_until = now;
        self.loss_confirmed_until = Some(now + GRACE_PERIODS * self.period);
        for entry in self.nodes.values_mut().filter(|entry| entry.is_late(now)) {
            entry.deadline = entry.deadline.min(now);
        }
    }

    /// Returns the numbers of the suspected partition, if any.
    pub(crate) fn partition(&self, now: Instant) -> Option<PartitionCounts> {
        let partition = self.partition.as_ref()?;
        Some(PartitionCounts {
            ready: partition.ready.len(),
            responding: partition.responding(&self.responding(now)),
        })
    }
}
