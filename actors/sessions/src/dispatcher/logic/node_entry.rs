//! The deadline of one node in the registry, and what moves it.

use std::time::{Duration, Instant};

use protocol::id::SessionId;

/// The grace period of a registered node, in heartbeat periods.
pub(super) const GRACE_PERIODS: u32 = 3;
/// The same for a node that has not registered again after a change of leader.
const GRACE_PERIODS_UNKNOWN: u32 = 6;
/// The least time that a node has to return after a change of leader or a suspected partition, however short
/// the heartbeat period is. An agent may wait for eight seconds before it reconnects, and then for five more
/// for a manager that does not respond.
pub(super) const RECONNECT_TIMEOUT_MIN: Duration = Duration::from_secs(15);
/// The least time in which a registration can be answered. An agent waits for half as long and tries again.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A heartbeat that was answered.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct HeartbeatRecord {
    pub(crate) at: Instant,
    /// The time until the next heartbeat, as the response contains it.
    pub(crate) period: Duration,
}

#[derive(Debug)]
pub(super) struct NodeEntry {
    /// `None` while the node is expected to register again.
    pub(super) session: Option<SessionId>,
    /// The time of the last heartbeat or registration. Excluded pauses move it forward.
    pub(super) heard: Instant,
    /// When the node expires without another heartbeat.
    pub(super) deadline: Instant,
    /// The time until the next heartbeat, as last sent to the node.
    pub(super) period: Duration,
    /// The number of registrations that count towards the limit.
    pub(super) attempts: u32,
    /// The time of the last accepted registration.
    pub(super) registered: Instant,
    /// The time of the last heartbeat in this session.
    pub(super) last_heartbeat: Option<Instant>,
    /// The node has expired, but is kept while the leader suspects a partition.
    pub(super) is_held: bool,
}

impl NodeEntry {
    /// Creates the entry of a node that has sent no heartbeat in this session.
    pub(super) fn new(
        session: Option<SessionId>,
        period: Duration,
        attempts: u32,
        now: Instant,
    ) -> Self {
        let grace = match session {
            Some(_) => GRACE_PERIODS * period,
            None => RECONNECT_TIMEOUT_MIN.max(GRACE_PERIODS_UNKNOWN * period),
        };
        let deadline = now + grace;
        let (heard, period, registered, last_heartbeat, is_held) = (now, period, now, None, false);
        Self { session, heard, deadline, period, attempts, registered, last_heartbeat, is_held }
    }

    /// Moves the deadline. A heartbeat that is older than `heard` does not move it back, so a pause that was
    /// excluded meanwhile stays excluded.
    pub(super) fn record_heartbeat(
        &mut self,
        HeartbeatRecord { at, period: told }: HeartbeatRecord,
    ) {
        self.heard = self.heard.max(at);
        self.period = told;
        let grace = if injected_bug!(GraceTooShort) { 1 } else { GRACE_PERIODS };
        self.deadline = self.heard + grace * told;
    }

    /// Extends the deadline until the registration is answered: before that, the node has no session ID to
    /// send heartbeats with.
    pub(super) fn wait_for_answer(&mut self, now: Instant) {
        self.deadline = self.deadline.max(now + RESPONSE_TIMEOUT);
    }

    /// Excludes a pause of the leader that has just ended from the silence of the node. If the node was heard
    /// during the pause, only the time after that heartbeat is excluded.
    pub(super) fn exclude_pause(&mut self, pause: Duration, now: Instant) {
        let excluded = pause.min(now.saturating_duration_since(self.heard));
        self.heard += excluded;
        self.deadline += excluded;
    }

    /// Whether half of the grace period has passed without a heartbeat. A node that responds has sent one by
    /// then. The limit is the same for nodes that must register again, although their deadline is later.
    pub(super) fn is_late(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.heard) > GRACE_PERIODS * self.period / 2
    }
}
