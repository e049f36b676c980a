//! Finds failed deployments. They are events, and no problems: after a rollback, nothing needs attention.

use actors_state::store::View;
use protocol::swarm::{Problem, Stack, StackRevision, problem::Severity, stack_revision::State};

use crate::problem_list::logic::failed_deployments;

/// A deployment that began longer ago than this gets no notice, so the ledger can forget it.
const RECENT_SECONDS: i64 = 30 * 24 * 60 * 60;

/// The most failures that the ledger remembers.
const FAILURES_MAX: usize = 1_000;

pub(in crate::notifications) struct FailedRevision {
    /// It also tells the revision from one with the same number in an earlier stack of this name.
    pub(super) key: String,
    pub(super) problem: Problem,
}

/// Returns the newest failures, the oldest of them first.
pub(in crate::notifications) fn recent(view: &View, now: i64) -> Vec<FailedRevision> {
    let mut dated = Vec::new();

    for stack in view.all_states::<Stack>() {
        for revision in stack.revisions.iter().filter(|one| one.state() == State::Failed) {
            let began_at = revision.created_at.unwrap_or_default().seconds;
            if now - began_at < RECENT_SECONDS {
                dated.push((began_at, describe(&stack, revision)));
            }
        }
    }

    dated.sort_by_key(|(began_at, _)| *began_at);
    let surplus = dated.len().saturating_sub(FAILURES_MAX);
    dated.into_iter().skip(surplus).map(|(_, failure)| failure).collect()
}

fn describe(stack: &Stack, revision: &StackRevision) -> FailedRevision {
    FailedRevision {
        key: format!("{}/{}/{}", stack.name, revision.number, revision.id),
        problem: failed_deployments::describe(stack, revision, Severity::Bad),
    }
}
