//! Writes a decision about canaries. Their tasks are examined again on the speculative state.

use std::sync::Arc;

use actors_state::{
    reconciler::TransactionCapacity,
    store::{Error, Transaction, View},
};
use prost_types::Timestamp;
use protocol::{
    id::TaskId,
    objects::{Service, Task, TaskState},
    swarm::{UpdateReason, canary_status::Phase, update_reason::Kind},
    wire::update_status::UpdateState,
    workload::{DecisionEvent, TaskRole},
};
use rand::Rng;

use super::{
    super::{
        apply::{newest, rolled_back, with_status, write_service, write_tasks},
        policy::is_paused,
    },
    STARTING, begin_phase, change_status, promote,
    survey::CanarySurvey,
};
use crate::orchestrator::{
    instance::Instance,
    task::with_desired_state,
    template::{TaskTemplate, as_successor},
};

/// The next write for the canaries of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CanaryStep {
    /// Stops the tasks that get no traffic any more, then forgets them.
    Retire,
    /// Creates the canaries that are missing.
    Create,
    /// Gives the traffic back to the tasks that stand by.
    SwitchBack,
    /// Changes only the status.
    Wait { is_ready: bool, message: String },
    /// Goes on to the next phase.
    Promote { reason: String },
    /// Withdraws the canaries and rolls back. The cause follows "update rolled back due to".
    Fail { cause: String },
}

/// Writes a step. Returns false if the transaction has no capacity for all of it.
pub(crate) fn apply(
    tx: &mut Transaction,
    service: &Arc<Service>,
    step: &CanaryStep,
    capacity: &mut TransactionCapacity,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<bool, Error> {
    let next = match step {
        CanaryStep::Retire => return retire(tx, service, capacity),
        CanaryStep::Create => return create_missing(tx, service, capacity, now, random),
        CanaryStep::Wait { is_ready, message } => waiting(service, *is_ready, message, now),
        CanaryStep::SwitchBack => switched_back(service, now),
        CanaryStep::Fail { cause } => failed(tx, service, cause, now),
        CanaryStep::Promote { reason } => {
            // A canary may have ended since the decision. The step is then dropped, and counts as done.
            if !CanarySurvey::of(tx, service).is_ready() {
                return Ok(true);
            }
            let mut promoted = Service::clone(service);
            promote(&mut promoted, reason, now);
            promoted
        }
    };
    write_service(tx, next, capacity)
}

/// Stops the tasks that a trial has left over, such as withdrawn canaries, then clears them from the
/// canary status. The status keeps traffic away from these tasks, so it must stay until all are told to
/// stop. Returns false if the transaction is full first.
fn retire(
    tx: &mut Transaction,
    service: &Service,
    capacity: &mut TransactionCapacity,
) -> Result<bool, Error> {
    let surplus: Vec<_> = CanarySurvey::of(tx, service).surplus.into_iter().cloned().collect();
    for task in surplus {
        let stopped = Vec::from_iter(with_desired_state(&task, TaskState::SHUTDOWN));
        if !write_tasks(tx, stopped, None, capacity)? {
            return Ok(false);
        }
    }

    let mut next = service.clone();
    change_status(&mut next, |status| {
        if service.is_on_trial() {
            // If the current update is listed, its canaries have failed. That entry stays, so that the
            // update gets no new canaries.
            status.withdrawn.retain(|iteration| *iteration == service.update_iteration);
        } else {
            *status = Default::default();
        }
    });
    write_service(tx, next, capacity)
}

/// Creates a canary in each slot that needs one. Returns false if the transaction is full first.
fn create_missing(
    tx: &mut Transaction,
    service: &Arc<Service>,
    capacity: &mut TransactionCapacity,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<bool, Error> {
    let slots = CanarySurvey::of(tx, service).missing;
    let template = TaskTemplate::for_role(tx, service, TaskRole::Canary, newest(tx, service), now);

    for slot in slots {
        let id = TaskId::random(random);
        let task = template.task(id, &Instance::Slot(slot), TaskState::READY, now);
        // The update iteration is what makes the task a canary.
        let canary = Task { update_iteration: service.update_iteration, ..as_successor(task) };
        if !write_tasks(tx, Vec::new(), Some(Arc::new(canary)), capacity)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the service with a new message on what its canaries wait for. If they all run (`is_ready`), the
/// message also becomes an event for users, because it then says what the promotion depends on.
fn waiting(service: &Service, is_ready: bool, message: &str, now: Timestamp) -> Service {
    let mut next = with_status(service, UpdateState::Updating, UpdateReason::other(message));
    change_status(&mut next, |status| status.is_ready = is_ready);

    if is_ready {
        next.record_decision(now.seconds, DecisionEvent::CanaryWaiting, message.to_owned());
    }
    next
}

/// Returns the service with its traffic back on the old tasks, and its trial at the beginning. A blue/green
/// update needs this when the canaries have all traffic but none of them runs, as after the loss of their
/// node.
fn switched_back(service: &Service, now: Timestamp) -> Service {
    let mut next = service.clone();
    begin_phase(&mut next, Phase::Testing, UpdateReason::other(STARTING), now);

    let detail = "no new task runs".to_owned();
    next.record_decision(now.seconds, DecisionEvent::CanarySwitchedBack, detail);
    next
}

/// The service after its canaries have failed: they are withdrawn, and the spec is rolled back.
fn failed(view: &View, service: &Service, cause: &str, now: Timestamp) -> Service {
    let reason = UpdateReason { detail: cause.to_owned(), ..Kind::RolledBack.into() };
    let mut next = rolled_back(view, service, reason, now);

    // If no rollback is possible, `rolled_back` pauses the update and leaves the failed spec in place.
    // The service then stays on trial, because only a trial keeps that spec from new regular tasks.
    let phase = if is_paused(&next) { Phase::Testing } else { Phase::None };
    change_status(&mut next, |status| {
        status.set_phase(phase);
        status.is_ready = false;
        status.withdrawn.push(service.update_iteration);
    });

    next.record_decision(now.seconds, DecisionEvent::CanaryFailed, cause.to_owned());
    next
}
