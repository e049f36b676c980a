//! Describes failed deployments.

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

/// Advises of the projects whose last deployment has failed. That is no problem by itself, because the earlier version may
/// run, and because notifications report each failure as an event.
pub(super) fn advice(view: &View) -> Vec<Problem> {
    let mut found = Vec::new();

    for stack in view.all_states::<Stack>() {
        let mut revisions = stack.revisions.iter();
        let deployed =
            revisions.find(|revision| revision.kind() != RevisionKind::AutomaticRollback);

        if let Some(failed) = deployed.filter(|revision| revision.state() == State::Failed) {
            found.push(describe(&stack, failed, Severity::Advice));
        }
    }
    found
}

/// Returns the entry for a failed revision.
pub(crate) fn describe(stack: &Stack, revision: &StackRevision, severity: Severity) -> Problem {
    let name = &stack.name;
    let number = revision.number;

    let mut reason = format!("revision {number}: {}", visible_part(&revision.message));
    let mut remedy = format!("see why with {}, and deploy a correction", remedy::stack_tasks(name));

    let successor = stack.revisions.iter().find(|other| other.number == number + 1);
    if let Some(rollback) = successor.filter(|one| one.kind() == RevisionKind::AutomaticRollback) {
        let outcome = match rollback.state() {
            State::Completed => "rolled back",
            State::Failed => "failed to roll back",
            State::RollingOut | State::Superseded | State::Adopted => "rolling back",
        };
        reason += &format!("; {outcome} to revision {}", rollback.restores);
    } else {
        remedy += &format!("; {} returns to the last good revision", remedy::roll_back_stack(name));
    }

    let draft = Draft {
        cause: Cause::FailedDeployment,
        severity,
        condition: "deployment failed",
        reason,
        remedy,
    };
    draft.about(subject::project(name))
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
