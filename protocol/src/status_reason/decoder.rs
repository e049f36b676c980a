//! Supplies the reason of a status that has only a sentence, because it comes from Docker, from release 0.6 or from
//! storage. No other code reads these sentences.

use super::sentences::{self, FAILED_TASK, LOST_CHAIN, NO_TASK, SEPARATOR};
use crate::swarm::{NodeReason, RouteReason, UpdateReason, update_reason::Kind};

/// The kinds whose sentences have a fixed beginning.
const UPDATE_KINDS: [Kind; 9] = [
    Kind::Updating,
    Kind::RollingBack,
    Kind::RollbackRequested,
    Kind::UpdateCompleted,
    Kind::RollbackCompleted,
    Kind::PausedByUser,
    Kind::UpdatePaused,
    Kind::RollbackPaused,
    Kind::RolledBack,
];

const NODE_REASONS: [NodeReason; 5] = [
    NodeReason::NewLeader,
    NodeReason::Silent,
    NodeReason::SilentInPartition,
    NodeReason::NeverReturned,
    NodeReason::Restored,
];

pub(super) fn update_reason(sentence: &str) -> UpdateReason {
    if let Some((beginning, last_clause)) = sentence.rsplit_once(SEPARATOR)
        && let Some(stopped_first) = stopped_first(last_clause)
    {
        return UpdateReason { stopped_first, ..main_reason(beginning) };
    }
    main_reason(sentence)
}

/// Returns the number of tasks that stop first, if the clause is about them.
fn stopped_first(clause: &str) -> Option<u64> {
    let (first_word, _) = clause.split_once(' ')?;
    let count: u64 = first_word.parse().ok()?;

    (count > 0 && clause == sentences::stopped_first(count)).then_some(count)
}

/// Decodes the sentence of an update without its clause about tasks that stop first.
fn main_reason(sentence: &str) -> UpdateReason {
    let mut clauses = sentence.split(SEPARATOR);
    let main_clause = clauses.next().unwrap_or_default();
    let remarks = clauses.map(str::to_owned).collect();

    for kind in UPDATE_KINDS {
        let Some(failure) = main_clause.strip_prefix(sentences::opening(kind)) else { continue };

        let mut reason = UpdateReason { remarks, ..UpdateReason::from(kind) };
        match failure.strip_prefix(FAILED_TASK) {
            Some(task_id) => reason.failed_task_id = task_id.to_owned(),
            None => reason.detail = failure.to_owned(),
        }
        return reason;
    }
    UpdateReason::other(sentence)
}

pub(super) fn node_reason(sentence: &str) -> NodeReason {
    let known = NODE_REASONS.into_iter().find(|reason| sentences::of_node(*reason) == sentence);
    known.unwrap_or(NodeReason::Unspecified)
}

pub(super) fn route_reason(sentence: &str) -> RouteReason {
    if sentence == NO_TASK {
        RouteReason::no_task()
    } else if let Some(remedy) = sentence.strip_prefix(LOST_CHAIN) {
        RouteReason::lost_chain(remedy.to_owned())
    } else {
        RouteReason::other(sentence.to_owned())
    }
}
