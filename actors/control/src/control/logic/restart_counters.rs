//! Records which values of a service's counter of forced updates come from `restart`, `start`, or a deployment
//! that restarts the service. Unlike other forced updates, these keep the containers of a project.

use actors_placement::kept_container::recorded_restarts;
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
    record_all(tx, project_of(after), [(before, counter(after))])
}

/// Records that restarts raise the counters of some services of a project, each to the value beside it. This may precede the
/// restarts, so that the record is written once for all: `forget_if_reused` covers a restart that never happens.
pub fn record_all<'s>(
    tx: &mut Transaction,
    project: &str,
    restarts: impl IntoIterator<Item = (&'s Service, u64)>,
) -> Result<(), Error> {
    let mut changed = Vec::new();
    for (service, new_counter) in restarts {
        let recorded = recorded_restarts(tx, project, service);

        if let Some(range) = range_with_restart(recorded, counter(service), new_counter) {
            changed.push((service.id.to_string(), range));
        }
    }
    if changed.is_empty() {
        return Ok(());
    }

    let Some(mut record) = tx.project_data(project) else { return Ok(()) };
    record.restarts.extend(changed);
    record.restarts.retain(|id, _| tx.service(&id.as_str().into()).is_some());
    Ok(tx.put_project_data(project, Some(&record))?)
}

/// Returns the range to record for a restart from `old_counter` to `new_counter`; `None` if there is nothing new to record.
fn range_with_restart(
    recorded: Option<RestartCounters>,
    old_counter: u64,
    new_counter: u64,
) -> Option<RestartCounters> {
    if new_counter <= old_counter {
        return None;
    }

    match recorded {
        Some(range) if range.first <= old_counter && range.last == new_counter => None,
        Some(range) if range.last == old_counter => {
            Some(RestartCounters { last: new_counter, ..range })
        }
        Some(_) | None => Some(RestartCounters { first: old_counter, last: new_counter }),
    }
}

/// Forgets the restarts of a service if an update raises its counter to a value that a restart has had. That happens
/// after a rollback, and would let `--force-recreate` keep the containers.
pub(super) fn forget_if_reused(
    tx: &mut Transaction,
    before: &Service,
    after: &Service,
) -> Result<(), Error> {
    let project = project_of(after);
    let is_raised = counter(after) > counter(before);
    let has_had_counter = |restarts: RestartCounters| counter(after) <= restarts.last;
    if !is_raised || !recorded_restarts(tx, project, after).is_some_and(has_had_counter) {
        return Ok(());
    }

    let Some(mut record) = tx.project_data(project) else { return Ok(()) };
    record.restarts.remove(after.id.as_str());
    Ok(tx.put_project_data(project, Some(&record))?)
}
