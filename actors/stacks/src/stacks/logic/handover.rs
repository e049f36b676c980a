//! Removes a service and gives its routes to its successor, in one transaction.

use actors_state::store::Transaction;
use prost_types::Timestamp;
use protocol::swarm::{RolloutStep, Stack};
use rollout::planner::Planner;

use super::{
    data_record, observe,
    rights::AuthorRights,
    service_write::{rewrite_service, spec_to_write},
};
use crate::control::{Error, logic::service::UpdateKind, validate::ValidService};

/// Executes a removal that names a successor. If the successor cannot get the routes, the old service keeps them.
pub(super) fn hand_over(
    tx: &mut Transaction,
    stack: &mut Stack,
    planner: &Planner,
    rights: &AuthorRights<'_>,
    removal: &RolloutStep,
    now: Timestamp,
) -> Result<(), Error> {
    rights.check_spec(&removal.successor, planner.spec(&removal.successor))?;

    // The transaction is committed even after an error, to record the failure. So both writes are tried on a copy.
    write_both(&mut Transaction::begin(tx), &mut stack.clone(), planner, removal, now)?;
    write_both(tx, stack, planner, removal, now)
}

fn write_both(
    tx: &mut Transaction,
    stack: &mut Stack,
    planner: &Planner,
    removal: &RolloutStep,
    now: Timestamp,
) -> Result<(), Error> {
    if observe::service(tx, removal).is_some() {
        data_record::remove_service(tx, &removal.service_id)?;
    }
    if injected_bug!(HandoverLeftToClient) {
        return Ok(());
    }

    let successor = &removal.successor;
    let Some(spec) = spec_to_write(tx, stack, planner, successor) else { return Ok(()) };
    let Some(step) = stack.steps.iter_mut().find(|step| step.name == *successor) else {
        return Ok(());
    };

    rewrite_service(tx, step, &ValidService::checked_before(spec), UpdateKind::Completion, now)
}
