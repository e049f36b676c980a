//! Renders reasons as sentences. Docker and the previous release read these texts, so they must not change.

use std::fmt::{self, Display, Formatter};

use crate::swarm::{NodeReason, RouteReason, UpdateReason, route_reason, update_reason::Kind};

/// What stands between the clauses of the sentence of an update.
pub(super) const SEPARATOR: &str = "; ";

/// The words before the ID of a task that has failed in an update.
pub(super) const FAILED_TASK: &str = "failure or early termination of task ";

pub(super) const NO_TASK: &str = "no task is running and healthy";

/// The words before the remedy for a lost chain.
pub(super) const LOST_CHAIN: &str = "its certificate has no intermediates, although an earlier one \
                                     had them, so clients may refuse it: ";

/// Returns how the sentence of an update begins.
pub(super) fn opening(kind: Kind) -> &'static str {
    match kind {
        Kind::Other => "",
        Kind::Updating => "update in progress",
        Kind::RollingBack => "rollback in progress",
        Kind::RollbackRequested => "manually requested rollback",
        Kind::UpdateCompleted => "update completed",
        Kind::RollbackCompleted => "rollback completed",
        Kind::PausedByUser => "paused by a user",
        Kind::UpdatePaused => "update paused due to ",
        Kind::RollbackPaused => "rollback paused due to ",
        Kind::RolledBack => "update rolled back due to ",
    }
}

/// Returns the clause about old tasks that stop before their successors start.
pub(super) fn stopped_first(count: u64) -> String {
    match count {
        1 => "1 task stops first: no room beside the old one".to_owned(),
        count => format!("{count} tasks stop first: no room beside the old ones"),
    }
}

impl UpdateReason {
    /// Returns the clauses that follow the main one.
    pub fn further_clauses(&self) -> Vec<String> {
        let mut clauses = self.remarks.clone();
        if self.stopped_first > 0 {
            clauses.push(stopped_first(self.stopped_first));
        }
        clauses
    }
}

impl Display for UpdateReason {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", opening(self.kind()), self.detail)?;
        if !self.failed_task_id.is_empty() {
            write!(f, "{FAILED_TASK}{}", self.failed_task_id)?;
        }
        for clause in self.further_clauses() {
            write!(f, "{SEPARATOR}{clause}")?;
        }
        Ok(())
    }
}

pub(super) fn of_node(reason: NodeReason) -> &'static str {
    match reason {
        NodeReason::Unspecified => "",
        NodeReason::NewLeader => {
            r#"Node moved to "unknown" state due to leadership change in cluster"#
        }
        NodeReason::Silent => "heartbeat failure",
        NodeReason::SilentInPartition => {
            "heartbeat failure; nothing is replaced while so many nodes are silent"
        }
        NodeReason::NeverReturned => r#"heartbeat failure for node in "unknown" state"#,
        NodeReason::Restored => "expected after the restore of a backup",
    }
}

impl Display for RouteReason {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.kind() {
            route_reason::Kind::Other => f.write_str(&self.detail),
            route_reason::Kind::NoTask => f.write_str(NO_TASK),
            route_reason::Kind::LostChain => write!(f, "{LOST_CHAIN}{}", self.detail),
        }
    }
}
