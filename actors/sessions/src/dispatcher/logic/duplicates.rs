//! Detects two machines that use the identity of one node, as after a copy of a state directory. The one
//! that has a session keeps it.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use protocol::id::NodeId;

/// The longest time for which a heartbeat is in flight. One that arrives later proves that its process still
/// runs.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(1);

/// The longest time between two attempts of an agent: a back-off of at most eight seconds, and then five
/// seconds for a manager that does not respond.
const RETRY_MAX: Duration = Duration::from_secs(15);

/// Attempts to register nodes whose session is in use.
#[derive(Debug, Default)]
pub(crate) struct Duplicates(BTreeMap<NodeId, Attempts>);

#[derive(Debug)]
struct Attempts {
    first: Instant,
    last: Instant,
    is_duplicate: bool,
}

/// The result of an attempt to register a node whose session is in use.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum DuplicateCheck {
    /// The process that has the session may just have ended.
    Undecided,
    /// That process still runs: it has sent a heartbeat since the first attempt.
    Duplicate {
        /// Whether an earlier attempt had the same result.
        is_known: bool,
    },
}

impl Duplicates {
    /// Evaluates one more attempt to register a node. `heard` is the time of the last heartbeat in its
    /// session.
    pub(crate) fn record_attempt(
        &mut self,
        node: &NodeId,
        heard: Instant,
        now: Instant,
    ) -> DuplicateCheck {
        self.0.retain(|_, attempts| now.duration_since(attempts.last) <= RETRY_MAX);
        let begun = Attempts { first: now, last: now, is_duplicate: false };
        let attempts = self.0.entry(node.clone()).or_insert(begun);
        attempts.last = now;
        if heard <= attempts.first + IN_FLIGHT_MAX {
            return DuplicateCheck::Undecided;
        }
        let is_known = std::mem::replace(&mut attempts.is_duplicate, true);
        DuplicateCheck::Duplicate { is_known }
    }

    /// Removes the attempts of a node that has registered: heartbeats of its new session prove nothing
    /// about them.
    pub(crate) fn forget(&mut self, node: &NodeId) {
        self.0.remove(node);
    }
}
