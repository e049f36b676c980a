//! The transactions of single steps. They do what the calls of the control API do, and can be repeated.

use std::sync::Arc;

use actors_state::store::{Transaction, View};
use project_plan::{Fault, edited_spec, finished_stages};
use prost_types::Timestamp;
use protocol::{
    objects::Service,
    release::ClientProgram,
    swarm::{
        CommandStep, ProjectCommand,
        command_step::{Action, RemovedKind},
    },
};

use super::rights::CommandRights;
use crate::{
    control::{
        Error,
        logic::{
            config, network, restart_counters, secret,
            service::{self, UpdateKind},
        },
        validate::ValidService,
    },
    stacks::logic::{data_record, submit::forget},
};

/// Records the restarts of the stage that begins. One write for each would make the time grow with the square of the services.
pub(crate) fn record_restarts(tx: &mut Transaction, command: &ProjectCommand) -> Result<(), Error> {
    let stage = command.stages.get(finished_stages(command));

    let mut restarts = Vec::new();
    for step in stage.iter().flat_map(|stage| &stage.steps) {
        if let Some(Action::Start(start)) = &step.action
            && let Some(counter) = start.force_update
            && let Some(service) = tx.service(&step.id.as_str().into())
        {
            restarts.push((service.clone(), counter));
        }
    }

    let restarts = restarts.iter().map(|(service, counter)| (&**service, *counter));
    restart_counters::record_all(tx, &command.project, restarts)
}

/// Stops, starts or restarts the service of a step. Returns the version of its spec.
pub(crate) fn change_service(
    tx: &mut Transaction,
    command: &ProjectCommand,
    step: &CommandStep,
    now: Timestamp,
) -> Result<u64, Error> {
    let before = service::get(tx, &step.id)?.clone();
    let spec = edited_spec(step, &before.spec).map_err(Error::invalid)?;

    if spec != *before.spec {
        CommandRights::new(tx, command).check_step(step)?;

        let valid = ValidService::try_from(Some(spec))?.with_settings(
            tx,
            &step.id,
            ClientProgram::Swarmctl,
        )?;
        service::update(tx, &step.id, before.meta.version, &valid, UpdateKind::Restart, now)?;

        // Something may have changed the counter or the record since the stage began.
        let after = service::get(tx, &step.id)?.clone();
        restart_counters::record(tx, &before, &after)?;
    }
    Ok(service::get(tx, &step.id)?.spec_version.unwrap_or_default())
}

/// Removes the object of a step.
pub(crate) fn remove(
    tx: &mut Transaction,
    command: &ProjectCommand,
    kind: RemovedKind,
    step: &CommandStep,
) -> Result<(), Error> {
    CommandRights::new(tx, command).check_step(step)?;

    match kind {
        RemovedKind::Service => data_record::remove_service(tx, &step.id),
        RemovedKind::Revisions => Ok(forget(tx, &step.name)?),
        RemovedKind::Secret => secret::remove(tx, &step.id),
        RemovedKind::Config => config::remove(tx, &step.id),
        RemovedKind::Network => network::remove(tx, &step.id),
    }
}

/// Fails while a network is in use. Tasks soon release it, but a service of another project does not.
pub(crate) fn check_network_released(view: &View, id: &str) -> Result<(), Fault> {
    let uses_network = |service: &&Arc<Service>| {
        network::networks(&service.spec).iter().any(|attachment| attachment.target == id)
    };
    if let Some(user) = view.services().find(uses_network) {
        let user = user.name();
        return Err(Fault::Refused(format!(
            "service {user} uses it; remove that service, and try again"
        )));
    }

    match network::check_unused(view, id) {
        Ok(()) => Ok(()),
        Err(Error::NotFound(text)) => Err(Fault::Gone(text)),
        Err(error) => Err(Fault::Busy(error.to_string())),
    }
}
