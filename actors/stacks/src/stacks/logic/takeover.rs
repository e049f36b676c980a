//! Gives a service the routes that it takes over from services of other stacks, in one transaction.

use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::swarm::{RolloutStep, Stack};
use rollout::{plan::without_taken_routes, planner::Planner};

use super::{
    ending::{RolloutEnd, interference},
    rights::AuthorRights,
    service_write::{rewrite_service, spec_to_write},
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

/// Executes the first open takeover of a rollout. If the taker cannot get the routes, their holders keep them.
pub(super) fn take_routes(
    tx: &mut Transaction,
    stack: &mut Stack,
    planner: &Planner,
    now: Timestamp,
) -> Result<(), RolloutEnd> {
    if let Some(end) = interference(tx, stack, planner) {
        return Err(end);
    }
    let Some(position) = stack.steps.iter().position(awaits_routes) else { return Ok(()) };

    let name = stack.steps[position].name.clone();
    let failed = |error| RolloutEnd::Failed(format!("service {name}: {error}"));

    // The transaction is committed even after an error, to record the failure. So the writes are tried on a copy.
    write_all(&mut Transaction::begin(tx), &mut stack.clone(), position, planner, now)
        .map_err(failed)?;
    write_all(tx, stack, position, planner, now).map_err(failed)
}

fn write_all(
    tx: &mut Transaction,
    stack: &mut Stack,
    position: usize,
    planner: &Planner,
    now: Timestamp,
) -> Result<(), Error> {
    let before = View::clone(tx);
    let author = stack.revisions[0].author.clone().unwrap_or_default();
    let rights = AuthorRights::new(&before, &author);

    let step = stack.steps[position].clone();
    rights.check(planner, &step)?;
    release_routes(tx, &step, planner, &rights, now)?;
    stack.steps[position].takes_routes_from.clear();

    let Some(spec) = spec_to_write(tx, stack, planner, &step.name) else { return Ok(()) };
    let complete = ValidService::checked_before(spec);
    rewrite_service(tx, &mut stack.steps[position], &complete, UpdateKind::Completion, now)
}

/// Takes the routes of a step from their holders. The author must have the right to change these services too.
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
