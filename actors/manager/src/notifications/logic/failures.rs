//! Finds failed deployments. They are events, and no problems: after a rollback, nothing needs attention.

use actors_state::store::View;
use problems::{Draft, subject};
use protocol::{
    reason::without_cause,
    remedy,
    swarm::{
        Problem, RevisionKind, Stack, StackRevision,
        problem::{Cause, Severity},
        stack_revision::State,
    },
};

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
    let name = &stack.name;
    let StackRevision { number, id, .. } = revision;

    let mut reason = format!("revision {number}: {}", visible_part(&revision.message));
    let mut remedy = format!("see why with {}, and deploy a correction", remedy::stack_tasks(name));

    let successor = stack.revisions.iter().find(|other| other.number == number + 1);
    if let Some(rollback) = successor.filter(|one| one.kind() == RevisionKind::AutomaticRollback) {
        reason += &format!("; rolling back to revision {}", rollback.restores);
    } else {
        remedy += &format!("; {} returns to the last good revision", remedy::roll_back_stack(name));
    }

    let draft = Draft {
        cause: Cause::FailedDeployment,
        severity: Severity::Bad,
        condition: "deployment failed",
        reason,
        remedy,
    };
    FailedRevision {
        key: format!("{name}/{number}/{id}"),
        problem: draft.about(subject::project(name)),
    }
}

/// Cuts the message of a revision where viewers see it end in the error of a task. Most messages begin with a service, as in
/// `service web: task: non-zero exit (1); …`, and that colon introduces no details yet.
fn visible_part(message: &str) -> String {
    let of_service = message.strip_prefix("service ").and_then(|rest| rest.split_once(": "));

    let visible = match of_service {
        Some((name, error)) if !name.contains(' ') => {
            format!("service {name}: {}", visible_error(error))
        }
        Some(_) | None => without_cause(message).to_owned(),
    };

    // The message can end with a remedy, which the notice has too.
    visible.split("; `").next().unwrap_or_default().to_owned()
}

/// Cuts the error of a service. It can begin with its task, as in `task ID in slot 1: no suitable node`, and that colon
/// introduces no details either.
fn visible_error(error: &str) -> String {
    match error.split_once(": ") {
        Some((task, task_error)) if names_task(task) => {
            format!("{task}: {}", without_cause(task_error))
        }
        Some(_) | None => without_cause(error).to_owned(),
    }
}

fn names_task(text: &str) -> bool {
    let words = Vec::from_iter(text.split(' '));

    matches!(words[..], ["task", _, "in", "slot", _] | ["task", _, "on", "node", _])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_of_a_task_keeps_the_summary_of_its_error() {
        let unplaced =
            "service web: task t1 in slot 1: no suitable node (insufficient resources on 3 nodes)";
        assert_eq!(visible_part(unplaced), unplaced);

        let with_details = "service web: task t1 on node n1: hook failed: password";
        assert_eq!(visible_part(with_details), "service web: task t1 on node n1: hook failed");
    }

    #[test]
    fn details_in_the_end_of_a_task_stay_hidden() {
        let message = "service web: task t1 in slot 1 has ended (hook failed: password) and does not come back";

        assert!(!visible_part(message).contains("password"));
    }
}
