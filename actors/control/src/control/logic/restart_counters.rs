//! Records which values of a service's counter of forced updates come from `restart`, `start`, or a deployment
//! that restarts the service. Unlike other forced updates, these keep the containers of a project.

use actors_state::store::Transaction;
use protocol::{objects::Service, swarm::RestartCounters};
use rollout::NAMESPACE_LABEL;

use crate::control::Error;

fn counter(service: &Service) -> u64 {
    service.task_spec().map_or(0, |task| task.force_update)
}

fn project_of(service: &Service) -> &str {
    service.spec.label(NAMESPACE_LABEL).unwrap_or_default()
}

/// Records that a restart has changed a service from `before` to `after`.
pub fn record(tx: &mut Transaction, before: &Service, after: &Service) -> Result<(), Error> {
    let Some(mut record) = tx.project_data(project_of(after)) else { return Ok(()) };
    if counter(before) == counter(after) {
        return Ok(());
    }

    let first = match record.restarts.get(after.id.as_str()) {
        Some(earlier_restarts) if earlier_restarts.last == counter(before) => {
            earlier_restarts.first
        }
        Some(_) | None => counter(before),
    };
    record.restarts.insert(after.id.to_string(), RestartCounters { first, last: counter(after) });
    record.restarts.retain(|id, _| tx.service(&id.as_str().into()).is_some());

    Ok(tx.put_project_data(project_of(after), Some(&record))?)
}

/// Forgets the restarts of a service if an update raises its counter to a value that a restart has had. That happens
/// after a rollback, and would let `--force-recreate` keep the containers.
pub(super) fn forget_if_reused(
    tx: &mut Transaction,
    before: &Service,
    after: &Service,
) -> Result<(), Error> {
    if counter(after) <= counter(before) {
        return Ok(());
    }
    let Some(mut record) = tx.project_data(project_of(after)) else { return Ok(()) };

    match record.restarts.remove(after.id.as_str()) {
        Some(restarts) if counter(after) <= restarts.last => {
            Ok(tx.put_project_data(project_of(after), Some(&record))?)
        }
        Some(_) | None => Ok(()),
    }
}
