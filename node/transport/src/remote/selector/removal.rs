//! Whether the cluster has removed this node.
//!
//! A node is forgotten if the cluster has no record of it, as after the restore of an earlier backup.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU32, Ordering},
};

use actors_sessions::dispatcher;
use protocol::id::NodeId;

/// How many registrations in a row must find no such node before it counts as forgotten. One is not
/// enough, because a new leader of SwarmKit may be behind for a moment.
const NOT_FOUND_MAX: u32 = 5;

/// After this many further registrations, a forgotten node repeats its advice to the operator.
const ADVICE_INTERVAL: u32 = 50;

/// Detects from the errors of managers that this node was removed. Clones share the result.
///
/// SwarmKit's managers report the removal only in the error text, so this compares the text. It must contain
/// the ID of this node, because the removed node can also be a manager that forwards the call. Only errors
/// from managers whose certificate was verified may be observed.
#[derive(Clone, Debug)]
pub struct Removal {
    sentence: Arc<str>,
    is_known: Arc<AtomicBool>,
    /// How many registrations since the last successful one have found no such node.
    not_found: Arc<AtomicU32>,
    can_join: bool,
}

impl Removal {
    /// Creates the state of a node that is not known to be removed.
    pub fn new(node_id: &NodeId) -> Self {
        let sentence = format!("node {node_id} was removed from swarm").into();
        Self { sentence, is_known: Arc::default(), not_found: Arc::default(), can_join: false }
    }

    /// Sets whether the node has an address and a token to join again. Such a node also counts as
    /// removed if its cluster has no record of it.
    pub fn with_can_join(self, can_join: bool) -> Self {
        Self { can_join, ..self }
    }

    /// Whether the cluster has no record of this node, as after the restore of an earlier backup.
    pub fn is_forgotten(&self) -> bool {
        self.not_found.load(Ordering::Relaxed) >= NOT_FOUND_MAX
    }

    /// Notes a successful registration, which proves that the cluster knows this node.
    pub(super) fn observe_registration(&self) {
        self.not_found.store(0, Ordering::Relaxed);
    }

    /// Reads the error with which a manager has ended or refused a session, and returns whether the node now counts
    /// as removed. Repeated "node not found" errors mean that the node is forgotten. If it cannot join again, it
    /// keeps its tasks and only tells the operator.
    pub(super) fn observe_session(&self, refusal: &str) -> bool {
        if !refusal.ends_with(&dispatcher::Error::NodeNotFound.to_string()) {
            return self.observe(refusal);
        }

        let count = self.not_found.fetch_add(1, Ordering::Relaxed) + 1;
        // The advice is logged when the node first counts as forgotten, and then at intervals.
        let needs_advice = !self.can_join && count % ADVICE_INTERVAL == NOT_FOUND_MAX;
        if needs_advice {
            tracing::error!(
                "the cluster has no record of this node, as after the restore of an earlier \
                 backup: restart swarmd with --join-addr and --join-token or, if it runs with \
                 --idle, run `swarmctl cluster leave` and join again. Both stop its tasks"
            );
        }

        // The node now counts as removed, which makes the daemon join again.
        if self.can_join && self.is_forgotten() {
            self.is_known.store(true, Ordering::Relaxed);
        }
        self.is_known()
    }

    /// Returns whether the text of an error says that this node was removed. That is final, because IDs are
    /// never reused.
    pub fn observe(&self, refusal: &str) -> bool {
        let is_removed = refusal.contains(&*self.sentence);
        self.is_known.fetch_or(is_removed, Ordering::Relaxed);
        is_removed
    }

    /// Returns whether a manager has reported the removal.
    pub fn is_known(&self) -> bool {
        self.is_known.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use actors_security::access::logic::{AccessDenied, CertificateRejected};

    use super::*;

    #[test]
    fn only_a_refusal_that_names_this_node_as_removed_counts() {
        let denied = |unfit: CertificateRejected| AccessDenied::Peer(unfit).to_string();
        for (refusal, expected) in [
            (denied(CertificateRejected::Removed("n1".into())), true),
            (denied(CertificateRejected::Removed("n2".into())), false),
            (denied(CertificateRejected::Removed("n11".into())), false),
            (denied(CertificateRejected::Unknown("n1".into())), false),
            (AccessDenied::Expired("n1".into()).to_string(), false),
            ("node not found".to_owned(), false),
            ("nothing listens on 10.0.0.1:4242".to_owned(), false),
        ] {
            let removal = Removal::new(&"n1".into());
            assert_eq!(removal.observe(&refusal), expected, "{refusal}");
            removal.observe("a later connection failure");
            assert_eq!(removal.is_known(), expected, "{refusal}");
        }
    }
}
