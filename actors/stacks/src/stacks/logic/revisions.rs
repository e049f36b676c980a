//! The history of a stack: which revisions it keeps, which have worked, to which one a rollback returns, and what
//! that rollback changes.
//!
//! Revisions are ordered newest first. A revision is *good* if its services have run with its specs. A *step* is what a
//! rollout does to one service.

use std::collections::BTreeSet;

use actors_loops::orchestrator::task::is_serving;
use actors_state::store::View;
use prost_types::Timestamp;
use protocol::{
    finding::Finding,
    objects::unix_nanos,
    remedy,
    swarm::{
        RolloutStep, Stack, StackContent, StackRevision, StackService, rollout_options::Wait,
        stack_revision::State,
    },
    wire::ServiceSpec,
};
use rollout::{
    convergence::Stage,
    health::{ServiceHealth, Severity},
    planner::goal,
};

use super::{
    content, observe,
    reruns::{is_rerun, release_id},
    restored_specs,
};
use crate::{control::Error, monitor::logic::summary::summarize_service};

/// How many revisions a stack keeps of admins, and how many of deployers.
const REVISIONS_MAX: usize = 10;

/// How long the tasks of a revision in progress must have run until it counts as good.
const STABLE_NANOS: i64 = 5_000_000_000;

/// How long the tasks of a revision that has failed must have run until it counts as good.
const RECOVERED_NANOS: i64 = 60_000_000_000;

/// Whether the services have run with the specs of a revision: its rollout has completed, or it was adopted, which
/// means recorded from services that were already running.
fn is_good(revision: &StackRevision) -> bool {
    matches!(revision.state(), State::Completed | State::Adopted)
}

/// Whether all services got the specs of a revision, and no failure is known. Unlike `is_good`, this includes a
/// revision whose rollout is still waiting for tasks, or was superseded meanwhile.
fn may_be_good(revision: &StackRevision) -> bool {
    revision.is_written && revision.state() != State::Failed
}

/// Whether a revision restores an earlier one. Numbers begin at 1, so 0 names no revision.
pub(super) fn is_rollback(revision: &StackRevision) -> bool {
    revision.restores != 0
}

/// Returns the revision that is being rolled out. Only the newest can be.
pub fn in_progress(stack: &Stack) -> Option<&StackRevision> {
    stack.revisions.first().filter(|newest| newest.state() == State::RollingOut)
}

/// Returns the number of the newest revision if its rollout has not completed, but all its services now run well. The
/// next deployment marks that revision as completed, which makes it a target for rollbacks.
pub(super) fn recovered(view: &View, stack: &Stack, now: Timestamp) -> Option<u64> {
    let newest = stack.revisions.first()?;
    if !newest.is_written || is_good(newest) {
        return None;
    }

    // A revision that has failed must prove itself for longer than a revision in progress.
    let period = if newest.state() == State::RollingOut { STABLE_NANOS } else { RECOVERED_NANOS };
    // This skips the services that the rollout removes or leaves alone.
    let mut awaited = stack.steps.iter().filter(|step| goal(step, Wait::All) > Stage::Written);
    let are_proven = awaited.all(|step| is_proven(view, step, period, now));
    are_proven.then_some(newest.number)
}

/// Whether the service of a step still has the spec of that step, and has been in a good condition for a period.
fn is_proven(view: &View, step: &RolloutStep, period_nanos: i64, now: Timestamp) -> bool {
    let Some(service) = observe::service(view, step) else { return false };
    if service.spec_version.unwrap_or_default() != step.spec_version {
        return false;
    }

    let is_good = ServiceHealth::of(&summarize_service(view, service)).severity >= Severity::Good;
    let mut serving = view.tasks_of_service(&service.id).filter(|task| is_serving(task));
    is_good
        && serving.all(|task| unix_nanos(&now).saturating_sub(task.ready_since()) >= period_nanos)
}

/// Adds a revision with the next number, which supersedes the one in progress. A full history loses a revision.
pub(super) fn push(stack: &mut Stack, revision: StackRevision) {
    if let Some(newest) = stack.revisions.first_mut()
        && newest.state() == State::RollingOut
    {
        newest.set_state(State::Superseded);
    }

    let number = stack.revisions.first().map_or(1, |newest| newest.number + 1);
    stack.revisions.insert(0, StackRevision { number, ..revision });

    if let Some(dropped) = number_to_drop(&stack.revisions) {
        stack.revisions.retain(|revision| revision.number != dropped);
    }
}

/// Returns the revision that makes room for the newest one, if the history is full. That is the oldest rerun of a
/// release that has another good revision, or else the oldest revision. The last good one always stays, because a
/// rollback needs it. The revisions of deployers count separately, so that they cannot displace those of admins.
fn number_to_drop(revisions: &[StackRevision]) -> Option<u64> {
    let (newest, earlier) = revisions.split_first()?;
    let has_same_role = |other: &&StackRevision| is_of_deployer(other) == is_of_deployer(newest);
    let earlier = Vec::from_iter(earlier.iter().filter(has_same_role));
    if earlier.len() < REVISIONS_MAX {
        return None;
    }

    let last_good = earlier.iter().find(|revision| is_good(revision)).map(|good| good.number);
    let mut oldest_first =
        earlier.iter().rev().filter(|revision| Some(revision.number) != last_good);

    let has_good_twin = |rerun: &StackRevision| {
        let mut others = earlier.iter().filter(|other| other.number != rerun.number);
        others.any(|other| is_good(other) && release_id(other) == release_id(rerun))
    };
    let spare = oldest_first.clone().find(|revision| is_rerun(revision) && has_good_twin(revision));
    spare.or_else(|| oldest_first.next()).map(|revision| revision.number)
}

pub(super) fn is_of_deployer(revision: &StackRevision) -> bool {
    revision.author.as_ref().is_some_and(|author| author.is_deployer)
}

/// Returns the revision that an operator has named by its number.
pub(super) fn numbered(stack: &Stack, number: u64) -> Result<&StackRevision, Error> {
    stack.revisions.iter().find(|revision| revision.number == number).ok_or_else(|| {
        let name = &stack.name;
        Error::NotFound(format!(
            "stack {name} has no revision {number}: {} lists them",
            remedy::stack_history(name)
        ))
    })
}

/// What a rollback changes.
pub(super) struct Restoration {
    /// The specs that the rollback writes.
    pub(super) services: Vec<StackService>,
    /// The services that the target does not have. The rollback removes them.
    pub(super) added_since: Vec<String>,
    /// What the target had, and the rollback cannot bring back.
    pub(super) findings: Vec<Finding>,
}

/// Returns what a rollback to `target` changes among the services that `may_change` accepts.
/// Jobs without a schedule stay as they are, because a write would run them again.
pub(super) fn restoration(
    view: &View,
    stack: &Stack,
    target: &StackRevision,
    may_change: impl Fn(&str) -> bool,
) -> Result<Restoration, Error> {
    let mut content = content::load(view, &stack.name, target)?;
    let mut findings = restored_specs::adapt(view, &mut content);
    findings.retain(|finding| may_change(&finding.subject));

    let present_names = stack.steps.iter().map(|step| step.name.clone());
    let mut added_since: BTreeSet<_> = present_names.filter(|name| may_change(name)).collect();
    for spec in content::specs(&content) {
        added_since.remove(spec.name());
    }

    content.services.retain(|service| {
        let Some(spec) = &service.spec else { return false };
        let would_run_again = spec.is_job() && !spec.has_schedule();
        !would_run_again && may_change(spec.name())
    });

    let added_since = Vec::from_iter(added_since);
    Ok(Restoration { services: content.services, added_since, findings })
}

/// Whether `run` has added a placeholder in a revision, and a return to it would stop a service that has been deployed
/// since. A release that only carries the placeholder of an earlier run along does not count.
fn is_left_by_run(view: &View, stack: &Stack, revision: &StackRevision) -> bool {
    let load = |revision: &StackRevision| content::load(view, &stack.name, revision);
    let Ok(own) = load(revision) else { return false };
    let placeholders = placeholder_names(&own);

    let is_deployed =
        |name: &str| view.service_named(name).is_some_and(|service| !service.spec.is_placeholder());
    if !placeholders.iter().copied().any(is_deployed) {
        return false;
    }

    let mut earlier = stack.revisions.iter().filter(|other| other.number < revision.number);
    let last_release = earlier.find(|other| release_id(other) != release_id(revision));
    let before = last_release.and_then(|release| load(release).ok()).unwrap_or_default();

    placeholders.len() == own.services.len() || !placeholders.is_subset(&placeholder_names(&before))
}

fn placeholder_names(stored: &StackContent) -> BTreeSet<&str> {
    content::specs(stored).filter(|spec| spec.is_placeholder()).map(ServiceSpec::name).collect()
}

/// Returns the revisions among which a rollback chooses by itself, newest first.
fn possible_targets<'s>(view: &View, stack: &'s Stack) -> impl Iterator<Item = &'s StackRevision> {
    stack.revisions.iter().skip(1).filter(move |revision| !is_left_by_run(view, stack, revision))
}

/// Returns the target of `stack rollback`: the latest revision that was written without a failure, and whose specs
/// differ from those of the newest revision.
pub(super) fn manual_rollback_target<'s>(
    view: &View,
    stack: &'s Stack,
) -> Option<&'s StackRevision> {
    let newest = stack.revisions.first()?;
    possible_targets(view, stack)
        .find(|revision| release_id(revision) != release_id(newest) && may_be_good(revision))
}

/// Returns the latest revision before the newest that was written without a failure.
pub(super) fn last_that_may_be_good<'s>(
    view: &View,
    stack: &'s Stack,
) -> Option<&'s StackRevision> {
    possible_targets(view, stack).find(|revision| may_be_good(revision))
}

/// Returns the target of an automatic rollback: the last good revision, or else the last that has
/// not failed. The error says why no rollback would help.
pub(super) fn automatic_rollback_target<'s>(
    view: &View,
    stack: &'s Stack,
) -> Result<&'s StackRevision, &'static str> {
    let newest = &stack.revisions[0];

    let last_good = possible_targets(view, stack).find(|revision| is_good(revision));
    let target = last_good
        .or_else(|| last_that_may_be_good(view, stack))
        .ok_or("no earlier revision has worked")?;

    if release_id(target) == release_id(newest) {
        return Err("the last good revision has the same specs");
    }
    Ok(target)
}

/// Whether a new revision would only repeat the newest one, with the same outcome. Such a revision is not stored, so
/// that repeated deployments do not push older revisions out of the history.
pub(super) fn is_repetition(stack: &Stack, new: &StackRevision) -> bool {
    let Some(newest) = stack.revisions.first() else { return false };
    if is_rollback(new) || newest.content_id != new.content_id {
        return false;
    }

    // The newest rollout may still fail. A new revision with another timeout or rollback option could then end
    // differently.
    let failure_options = |revision: &StackRevision| {
        revision.options.map(|options| (options.rollback_on_failure, options.timeout_seconds))
    };
    let will_end_alike = may_be_good(newest) && failure_options(newest) == failure_options(new);
    is_good(newest) || will_end_alike
}

/// Lets a new revision use the stored parts of another, so that equal specs are stored once.
pub(super) fn share_content(stored: &StackRevision, new: &mut StackRevision) {
    new.content_id.clone_from(&stored.content_id);
    new.content_bytes = stored.content_bytes;
    new.commit.clone_from(&stored.commit);
    new.images.clone_from(&stored.images);
}
