//! Prepares the revision for a rollback that an operator asks for.

use actors_state::store::View;
use project_plan::revision::Plan;
use prost_types::Timestamp;
use protocol::{
    remedy,
    swarm::{RevisionAuthor, RevisionKind, RollbackStackRequest, Stack, StackRevision},
};

use super::{Submission, is_stored};
use crate::{
    control::Error,
    stacks::logic::{cluster_snapshot, data_record, read, revisions},
};

/// The number by which a request asks for the last revision that has worked.
const PREVIOUS_REVISION: u64 = 0;

impl Submission {
    /// Prepares a revision that restores the specs of an earlier one, and removes the services that were added since.
    /// For a request that is stored already, returns a submission that stores nothing.
    ///
    /// Fails if there is no such revision, or if the rollback has a "harm" that the request does not accept: a
    /// dangerous consequence, such as a service that loses its data.
    pub fn rollback(
        view: &View,
        request: RollbackStackRequest,
        author: RevisionAuthor,
        now: Timestamp,
    ) -> Result<Self, Error> {
        let stack = read::existing(view, &request.name)?;
        let mut submission = Self::new(view, &stack, request.ticket, author, now)?;
        // The client has repeated a request that is stored already. `commit` will ignore it, so no target is looked up,
        // which could fail by now.
        if is_stored(&stack, &submission.ticket) {
            return Ok(submission);
        }

        let target = requested_target(view, &stack, request.revision)?;
        let every_service = |_name: &str| true;
        let restoration = revisions::restoration(view, &stack, target, every_service)?;
        let specs = restoration.services.iter().filter_map(|service| service.spec.as_ref());
        data_record::check_upgraded(view, &stack.name, specs)?;

        let cluster = cluster_snapshot::take(view, &request.name, now);
        submission.plan = Plan::of_rollback(
            restoration.services,
            restoration.added_since,
            request.leaving_services,
            request.options,
            &cluster,
        );
        submission.plan.renew_outdated_volumes(&cluster);
        submission.plan.findings.extend(restoration.findings);

        submission.plan.check_harms(request.accepted).map_err(Error::FailedPrecondition)?;

        // `own_volumes` lists the volumes that the project has created. A rollback only mounts volumes that were used
        // before, so the stored list replaces the planned one.
        submission.plan.data.record.own_volumes = cluster.data.record.own_volumes;
        submission.check_data_limits(view)?;

        submission.revision.set_kind(RevisionKind::Rollback);
        submission.revision.options = request.options;
        submission.revision.restores = target.number;
        revisions::share_content(target, &mut submission.revision);
        Ok(submission)
    }
}

/// Returns the revision that the number in a rollback request stands for.
fn requested_target<'s>(
    view: &View,
    stack: &'s Stack,
    number: u64,
) -> Result<&'s StackRevision, Error> {
    if number != PREVIOUS_REVISION {
        return revisions::numbered(stack, number);
    }

    revisions::manual_rollback_target(view, stack)
        .ok_or_else(|| Error::FailedPrecondition(describe_missing_target(view, stack)))
}

/// Says why a rollback finds no revision by itself.
fn describe_missing_target(view: &View, stack: &Stack) -> String {
    let name = &stack.name;

    match revisions::last_that_may_be_good(view, stack) {
        Some(StackRevision { number, .. }) => format!(
            "revision {number} of stack {name} has the same specs as the newest one, and no revision \
             with other specs has worked: to write these specs again, add --to {number}"
        ),
        None => format!(
            "no earlier revision of stack {name} has worked: name one of {} with --to",
            remedy::stack_history(name)
        ),
    }
}
