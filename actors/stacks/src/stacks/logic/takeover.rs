//! Gives services the routes that they take over from services of other stacks, in one transaction.

use actors_state::store::{Transaction, View};
use project_plan::revision::without_taken_routes;
use prost_types::Timestamp;
use protocol::{
    swarm::{RolloutStep, Stack},
    wire::ServiceSpec,
};
use rollout::planner::Planner;

use super::{
    ending::{RolloutEnd, interference},
    rights::AuthorRights,
    service_write::rewrite_service,
};
use crate::control::{
    Error,
    logic::service::{self, UpdateKind},
    validate::ValidService,
};

/// Whether a step has yet to take its routes.
pub(super) fn awaits_routes(step: &RolloutStep) -> bool {
    !step.takes_routes_from.is_empty()
}

/// Whether every step has made all its writes. A client that does not wait for tasks still waits for this.
pub(super) fn are_all_written(steps: &[RolloutStep]) -> bool {
    steps.iter().all(|step| step.is_done && !awaits_routes(step))
}

/// Executes all takeovers of a rollout. If any taker cannot get its routes, all holders keep theirs.
pub(super) fn take_routes(
    tx: &mut Transaction,
    stack: &mut Stack,
    planner: &Planner,
    now: Timestamp,
) -> Result<(), RolloutEnd> {
    if let Some(end) = interference(tx, stack, planner) {
        return Err(end);
    }

    // The transaction is committed even after an error, to record the failure. So the writes are tried on a copy.
    write_all(&mut Transaction::begin(tx), &mut stack.clone(), planner, now)?;
    write_all(tx, stack, planner, now)
}

fn write_all(
    tx: &mut Transaction,
    stack: &mut Stack,
    planner: &Planner,
    now: Timestamp,
) -> Result<(), RolloutEnd> {
    let before = View::clone(tx);
    let author = stack.revisions[0].author.clone().unwrap_or_default();
    let rights = AuthorRights::new(&before, &author);

    for step in stack.steps.iter_mut().filter(|step| awaits_routes(step)) {
        let outcome = write_one(tx, step, planner, &rights, now);
        outcome.map_err(|error| RolloutEnd::Failed(format!("service {}: {error}", step.name)))?;
    }

    stack.revisions[0].is_written = are_all_written(&stack.steps);
    Ok(())
}

/// Adds only the routes to the present spec of a taker, because an operator may have scaled it meanwhile.
fn write_one(
    tx: &mut Transaction,
    step: &mut RolloutStep,
    planner: &Planner,
    rights: &AuthorRights<'_>,
    now: Timestamp,
) -> Result<(), Error> {
    let mut spec = ServiceSpec::clone(&service::get(tx, &step.service_id)?.spec);
    if spec.replicas_max() == Some(0) {
        let text = "it was stopped, so it has not taken its routes over: deploy again";
        return Err(Error::FailedPrecondition(text.to_owned()));
    }

    let planned = planner.spec(&step.name).ok_or_else(Error::incomplete)?;
    spec.set_routes_only(planned.http.clone());
    rights.check_spec(&step.name, Some(&spec))?;

    release_routes(tx, step, planner, rights, now)?;
    step.takes_routes_from.clear();
    rewrite_service(tx, step, &ValidService::checked_before(spec), UpdateKind::Completion, now)
}

/// Removes the HTTP routes that the service of `step` (the taker) takes over from the services that have them now
/// (the holders). It does not give the routes to the taker. Skips a holder that no longer exists or no longer has
/// these routes, and does nothing if the taker has no planned spec.
///
/// Fails if the author may not change a holder, or if its update is refused.
pub(super) fn release_routes(
    tx: &mut Transaction,
    step: &RolloutStep,
    planner: &Planner,
    rights: &AuthorRights<'_>,
    now: Timestamp,
) -> Result<(), Error> {
    let Some(taker) = planner.spec(&step.name) else { return Ok(()) };

    for name in &step.takes_routes_from {
        let Some(holder) = tx.service_named(name).cloned() else { continue };

        let spec = without_taken_routes(&holder.spec, taker);
        if spec == *holder.spec {
            continue;
        }

        rights.check_spec(name, Some(&spec))?;
        let valid = ValidService::checked_before(spec);
        service::update(
            tx,
            holder.id.as_str(),
            holder.meta.version,
            &valid,
            UpdateKind::Update,
            now,
        )?;
    }
    Ok(())
}
