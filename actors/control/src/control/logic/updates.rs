//! The updates of services: pauses and resumes them, promotes their canaries, and shows the specs that they have
//! replaced.

use actors_loops::orchestrator::{
    task::is_job,
    updater::{
        are_canaries_ready, end_trial, is_in_progress, next_iteration, outdated, promote_canaries,
    },
};
use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    objects::Service,
    swarm::{HistoryResponse, PromoteRequest, update_reason::Kind},
    wire::{UpdateStatus, update_status::UpdateState},
};

use super::service;
use crate::control::{Error, validate::SERVICE_HISTORY_MAX};

/// How many earlier specs of a service are kept unless the cluster says otherwise.
const SPECS_DEFAULT: u32 = 10;

/// Returns the earlier specs of a service.
pub fn earlier_specs(view: &View, id: &str) -> Result<HistoryResponse, Error> {
    let service = service::get(view, id)?;
    Ok(HistoryResponse { specs: service.history.iter().map(Into::into).collect() })
}

/// How many earlier specs of a service the cluster keeps.
pub(super) fn specs_max(view: &View) -> usize {
    let settings = view.default_cluster().and_then(|cluster| cluster.spec.orchestration.as_ref());
    let count = settings.and_then(|settings| settings.service_history).unwrap_or(SPECS_DEFAULT);
    count.min(SERVICE_HISTORY_MAX) as usize
}

/// Checks that a service has an update, or outdated tasks that the updater is about to replace. A
/// service that was only scaled has neither. All its tasks are read, so this comes before the
/// transaction of [`pause`].
pub fn check_update(view: &View, id: &str) -> Result<(), Error> {
    let service = service::get(view, id)?;
    let has_update =
        service.update_status.is_some() || outdated(view, &service.id).next().is_some();
    if has_update { Ok(()) } else { Err(not_updated(id)) }
}

/// Pauses the update or the rollback of a service. A paused one stays as it is.
pub fn pause(transaction: &mut Transaction, id: &str, now: Timestamp) -> Result<(), Error> {
    let mut service = Service::clone(service::get(transaction, id)?);
    if is_job(&service) {
        return Err(not_updated(id));
    }
    let status = service.update_status.take().unwrap_or_default();
    let state = match status.state() {
        UpdateState::Updating => UpdateState::Paused,
        // The updater has not replaced any task yet.
        UpdateState::Unknown if service.previous_spec.is_some() => UpdateState::Paused,
        UpdateState::RollbackStarted => UpdateState::RollbackPaused,
        UpdateState::Paused | UpdateState::RollbackPaused => return Ok(()),
        UpdateState::Unknown | UpdateState::Completed | UpdateState::RollbackCompleted => {
            return Err(not_updated(id));
        }
    };
    let started_at = status.started_at.or(Some(now));
    service.update_status = Some(UpdateStatus::new(state, Kind::PausedByUser.into(), started_at));
    Ok(transaction.update(service)?)
}

fn not_updated(id: &str) -> Error {
    Error::FailedPrecondition(format!("service {id} is not being updated"))
}

/// Continues the paused update or rollback of a service.
pub fn resume(transaction: &mut Transaction, id: &str, now: Timestamp) -> Result<(), Error> {
    let mut service = Service::clone(service::get(transaction, id)?);
    let status = service.update_status.take().unwrap_or_default();
    let (state, kind) = match status.state() {
        UpdateState::Paused => (UpdateState::Updating, Kind::Updating),
        UpdateState::RollbackPaused => (UpdateState::RollbackStarted, Kind::RollingBack),
        UpdateState::Unknown
        | UpdateState::Updating
        | UpdateState::Completed
        | UpdateState::RollbackStarted
        | UpdateState::RollbackCompleted => {
            return Err(Error::FailedPrecondition(format!(
                "the update of service {id} is not paused"
            )));
        }
    };
    if !status.is_paused_by_user() {
        // The updater counts the failures of one iteration, so it would pause again at once. The next
        // iteration begins without failures. Tasks that are up to date stay, because the spec has the
        // same version. A user's pause has no failure to forget: the iteration goes on, and tasks that
        // are still starting count towards the parallelism.
        service.update_iteration = next_iteration(&service);
    }
    // The pause does not count towards the progress deadline.
    service.update_status = Some(UpdateStatus::new(state, kind.into(), Some(now)));
    Ok(transaction.update(service)?)
}

/// Answers `swarmctl service promote`: accepts the canaries, which are the tasks that try the new spec, so that the
/// update goes on to all tasks.
pub fn promote(
    transaction: &mut Transaction,
    request: &PromoteRequest,
    now: Timestamp,
) -> Result<(), Error> {
    let mut service = Service::clone(service::get(transaction, &request.service_id)?);
    let refuse =
        |why: &str| Err(Error::FailedPrecondition(format!("service {} {why}", service.name())));

    if !service.is_on_trial() {
        return refuse(
            "has no canaries: `swarmctl service explain` shows what became of the last ones",
        );
    }
    if service.spec_version.unwrap_or_default() != request.spec_version {
        return refuse("has been changed meanwhile: look at its canaries again");
    }
    if !is_in_progress(&service) {
        return refuse("has a paused update: resume it first");
    }

    let reason = "by an operator";
    if are_canaries_ready(transaction, &service) {
        promote_canaries(&mut service, reason, now);
    } else if request.force {
        // Canaries that do not run cannot take over the traffic, so an ordinary update follows.
        end_trial(&mut service, reason, now);
    } else {
        return refuse("has canaries that do not run: wait, or use --force");
    }
    Ok(transaction.update(service)?)
}
