//! Changes the specs of a service that follows its data.

use actors_loops::orchestrator::{replacement::replace, task::is_wanted};
use actors_placement::project_specs::with_facts;
use actors_state::store::{Error, Transaction};
use prost_types::Timestamp;
use protocol::{
    objects::{Service, TaskState},
    wire::{ServiceSpec, service_spec::Mode},
};
use rand::Rng;

/// Changes the present spec and all to which it can be rolled back, and replaces the tasks. This is no update of the
/// service, which would run a job again, start canaries, and make the old node the target of a rollback.
///
/// `change` gets each spec with its facts. Missing ones are lifted, so the caller stores the changed record afterwards.
pub(super) fn rewrite(
    tx: &mut Transaction,
    stored: &Service,
    change: impl Fn(&mut ServiceSpec),
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<(), Error> {
    let mut service = with_facts(tx, stored).unwrap_or_else(|| stored.clone());
    service.edit_all_specs(change);

    // The scheduler assumes that the tasks of one version have the same constraints.
    //
    // A service that this transaction has written already has the version of this transaction. The next update gives that
    // version to its spec, and would then take the present tasks for its own.
    service.spec_version = Some(service.meta.version.min(tx.index()));
    service.mark_current_stable();
    tx.update(service)?;

    if matches!(stored.spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_))) {
        return Ok(());
    }
    for task in Vec::from_iter(tx.tasks_of_service(&stored.id).cloned()) {
        if is_wanted(&task) && task.status.state <= TaskState::RUNNING {
            replace(tx, &task, now, random)?;
        }
    }
    Ok(())
}
