//! How a rollout ends, and the automatic rollback that can follow a failure.
//!
//! A *step* is what a rollout does to one service.

use std::collections::BTreeSet;

use actors_state::store::View;
use project_plan::revision::Plan;
use prost_types::Timestamp;
use protocol::swarm::{
    RevisionKind, RolloutOptions, RolloutStep, Stack, StackRevision, rollout_step::Action,
    stack_revision::State,
};
use rollout::planner::{Planner, is_change};

use super::{
    chores, cluster_snapshot, kept_volumes, observe, restored_specs,
    revisions::{self, Restoration},
};

/// The longest message of a revision. It can quote the error of a task.
const MESSAGE_CHARS_MAX: usize = 2_000;

/// The outcome of a rollout, with the reason if it has not completed.
pub enum RolloutEnd {
    Completed,
    Failed(String),
    Superseded(String),
}

/// Returns how a rollout must end if another client, such as `docker stack rm`, has removed or changed one of its
/// services. Continuing would undo the work of that client.
pub(super) fn interference(view: &View, stack: &Stack, planner: &Planner) -> Option<RolloutEnd> {
    for step in stack.steps.iter().filter(|step| step.action() != Action::Leave) {
        let name = &step.name;
        if observe::is_removed(view, step) {
            let message = format!("service {name} was removed during the rollout");
            return Some(RolloutEnd::Failed(message));
        }
        if would_overwrite_other_client(view, stack, planner, step) {
            let message = format!("another client has changed service {name} during the rollout");
            return Some(RolloutEnd::Superseded(message));
        }
    }
    None
}

/// Whether a step is yet to write a service to which another client has given a different spec.
fn would_overwrite_other_client(
    view: &View,
    stack: &Stack,
    planner: &Planner,
    step: &RolloutStep,
) -> bool {
    if !observe::is_rewritten(view, step) {
        return false;
    }

    // A service is written a second time if it takes routes over, from a removed service or from another stack.
    let is_successor =
        stack.steps.iter().any(|other| !other.is_done && other.successor == step.name);
    let gets_second_write = is_successor || !step.takes_routes_from.is_empty();
    let will_write = gets_second_write || (!step.is_done && is_change(step));
    if !will_write {
        return false;
    }

    let running = view.service_named(&step.name).map(|service| &*service.spec);
    planner.change(&step.name, running).is_some()
}

/// Records the outcome in the newest revision, and rolls a failure back if its options ask for
/// that.
pub fn finish(view: &View, stack: &mut Stack, end: RolloutEnd, now: Timestamp) {
    let (state, message) = match end {
        RolloutEnd::Completed => (State::Completed, String::new()),
        RolloutEnd::Failed(message) => (State::Failed, message),
        RolloutEnd::Superseded(message) => (State::Superseded, message),
    };
    let newest = &mut stack.revisions[0];
    newest.set_state(state);
    newest.message = message.chars().take(MESSAGE_CHARS_MAX).collect();

    let needs_rollback =
        state == State::Failed && newest.options.unwrap_or_default().rollback_on_failure;
    chores::wind_up(stack, state);
    if needs_rollback && let Err(why) = roll_back(view, stack, now) {
        stack.revisions[0].message += &format!("; not rolled back, because {why}");
    }
}

/// Begins the automatic rollback of the newest revision, which has failed: adds a revision with the last specs that
/// have worked, and replaces the steps of `stack` by those that lead there. The new revision has the ID and the
/// author of the failed one, so it has no more rights than that author.
///
/// Returns the reason, and leaves `stack` unchanged, if another client has changed one of the services meanwhile, or
/// if no earlier revision can be restored.
fn roll_back(view: &View, stack: &mut Stack, now: Timestamp) -> Result<(), String> {
    // A rollback must not undo the work of another client.
    for step in &stack.steps {
        if observe::is_removed(view, step) || observe::is_rewritten(view, step) {
            return Err(format!("another client has changed service {}", step.name));
        }
    }

    let target = revisions::automatic_rollback_target(view, stack)?;
    let (plan, kept_volumes) = plan_back_to(view, stack, target, now)?;
    let steps = plan.steps(&observe::running(view, &stack.name));

    let failed = &stack.revisions[0];
    let mut rollback = StackRevision {
        id: failed.id.clone(),
        author: failed.author.clone(),
        options: Some(RolloutOptions::default()),
        is_written: steps.iter().all(|step| step.is_done),
        created_at: Some(now),
        restores: target.number,
        kept_volumes,
        kind: RevisionKind::AutomaticRollback.into(),
        ..Default::default()
    };
    revisions::share_content(target, &mut rollback);

    revisions::push(stack, rollback);
    stack.steps = steps;
    chores::add_findings(stack, plan.findings);
    Ok(())
}

/// Plans an automatic rollback. It spares the services that the failed revision has
/// left alone, because those may have been changed by hand. Also returns the volumes that it keeps.
fn plan_back_to(
    view: &View,
    stack: &Stack,
    target: &StackRevision,
    now: Timestamp,
) -> Result<(Plan, Vec<String>), String> {
    let deployed: BTreeSet<_> = stack
        .steps
        .iter()
        .filter(|step| step.action() != Action::Leave)
        .map(|step| step.name.as_str())
        .collect();

    let Restoration { mut services, added_since, findings } =
        revisions::restoration(view, stack, target, |name| deployed.contains(name))
            .map_err(|error| error.to_string())?;
    let volumes = kept_volumes::choose(view, &services);
    let failed = &stack.revisions[0];
    let kept = restored_specs::keep_safe(view, &stack.name, failed, &volumes, &mut services);

    let cluster = cluster_snapshot::take(view, &stack.name, now);
    let mut plan = Plan::of_rollback(services, added_since, Vec::new(), None, &cluster);
    plan.findings.extend(findings);
    plan.findings.extend(kept);
    Ok((plan, volumes))
}
