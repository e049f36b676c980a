//! Writes the services of a rollout that are due, as many as fit into one transaction.
//!
//! A *step* is what a rollout does to one service. An *operation* is one write for a step: its action, or an early
//! release of ports that another service needs.

use actors_loops::orchestrator::replacement;
use actors_state::store::{CHANGES_PER_TRANSACTION, TRANSACTION_BYTES_MAX, Transaction, View};
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    id::ServiceId,
    swarm::{ReplaceCause, RolloutStep, Stack, StackRevision, rollout_step::Action},
    wire::{self, ServiceSpec},
};
use rand::RngCore;
use rollout::{
    health::{ReplicaCondition, has_failed_update, replica_conditions},
    plan::without_routes_of,
    planner::{Operation, Planner, is_change, revives},
};

use super::{
    ending::{RolloutEnd, interference},
    observe, revisions,
    rights::AuthorRights,
};
use crate::control::{
    Error,
    logic::{
        service::{self, UpdateKind},
        updates,
    },
    validate::ValidService,
};

/// The largest estimated size of a transaction. It leaves room for what the estimate misses.
const BYTES_MAX: usize = TRANSACTION_BYTES_MAX / 4 * 3;

/// How many services one transaction writes. Its last change is the stack itself.
const SERVICE_WRITES_MAX: usize = CHANGES_PER_TRANSACTION - 1;

/// Whether the stack still fits into the transaction that has written its services.
pub(super) enum RoomForStack {
    Enough,
    /// A single large service has filled the transaction.
    TooLittle,
}

/// What a rollout does to one service.
pub(super) enum ServiceWrite {
    /// Creates or updates the service.
    Put(ValidService),
    Remove,
}

/// Writes the due operations in their order while they fit, and records the progress in `stack`. Returns whether the
/// caller can still store `stack` in the same transaction. An error ends the rollout: another client has changed a
/// service, or a write is refused.
pub(super) fn advance(
    tx: &mut Transaction,
    stack: &mut Stack,
    planner: &Planner,
    due: &[Operation],
    now: Timestamp,
    random: &mut impl RngCore,
) -> Result<RoomForStack, RolloutEnd> {
    if let Some(end) = interference(tx, stack, planner) {
        return Err(end);
    }

    let revision = stack.revisions[0].clone();
    // The rights borrow a copy of the view, because the loop changes the transaction.
    let before = View::clone(tx);
    let rights = AuthorRights::new(&before, &revision.author.clone().unwrap_or_default());
    let mut bytes = stack.encoded_len();

    for &operation in due {
        let step = stack.steps[operation.position()].clone();
        let is_alone = needs_own_transaction(&step);
        let is_full = tx.len() >= SERVICE_WRITES_MAX || (is_alone && !tx.is_empty());
        if is_full || lacks_port(tx, stack, planner, operation) {
            break;
        }

        let failed = |error| RolloutEnd::Failed(format!("service {}: {error}", step.name));
        if is_change(&step) {
            rights.check(planner, &step).map_err(failed)?;
        }

        if let Some(write) = ServiceWrite::needed(tx, stack, planner, operation) {
            let write_bytes = write.estimated_bytes(tx, &step);
            if !has_room(tx, bytes + write_bytes) {
                break;
            }
            bytes += write_bytes;

            if let ServiceWrite::Put(valid) = &write {
                check_networks(tx, valid.spec()).map_err(failed)?;
            }
            write.apply(tx, &step, &revision, now, random).map_err(failed)?;
        }

        if let Operation::Apply(_) = operation {
            hand_over_routes(tx, stack, planner, &rights, &step.successor, now).map_err(failed)?;
            if !revive(tx, &step, now, random).map_err(failed)? {
                break;
            }
        }

        record_progress(tx, &mut stack.steps[operation.position()], operation);
        if is_alone {
            break;
        }
    }

    stack.revisions[0].is_written = stack.steps.iter().all(|step| step.is_done);
    Ok(if has_room(tx, bytes) { RoomForStack::Enough } else { RoomForStack::TooLittle })
}

/// Whether a step writes more than its own spec, so that its size is not estimated.
fn needs_own_transaction(step: &RolloutStep) -> bool {
    revives(step) || !step.successor.is_empty()
}

/// Starts what has ended or failed in a service, and leaves its other tasks. Returns whether nothing is left for a
/// further transaction.
fn revive(
    tx: &mut Transaction,
    step: &RolloutStep,
    now: Timestamp,
    random: &mut impl RngCore,
) -> Result<bool, Error> {
    let Some(service) = observe::service(tx, step).cloned() else { return Ok(true) };

    if step.cause() == ReplaceCause::ResumedUpdate
        && has_failed_update(&service::to_response(&service))
    {
        updates::resume(tx, &step.service_id, now)?;
    }
    if step.cause() != ReplaceCause::EndedReplicas {
        return Ok(true);
    }

    let seen = observe::snapshot(tx, &service);
    let mut ended = Vec::new();
    for replica in replica_conditions(&seen.service, &seen.tasks) {
        if let ReplicaCondition::Ended(id) = replica {
            ended.extend(tx.task(&id.into()).cloned());
        }
    }

    // A replacement can write the old and the new task, each with a spec. Half of the room is left to the stack.
    let fitting = (BYTES_MAX / 4 / service.spec.encoded_len()).clamp(1, SERVICE_WRITES_MAX / 2 - 1);
    for task in ended.iter().take(fitting) {
        replacement::replace(tx, task, now, random)?;
    }
    Ok(ended.len() <= fitting)
}

/// Gives the service `successor` the routes that a removal in this transaction has freed. An empty name finds none.
fn hand_over_routes(
    tx: &mut Transaction,
    stack: &mut Stack,
    planner: &Planner,
    rights: &AuthorRights<'_>,
    successor: &str,
    now: Timestamp,
) -> Result<(), Error> {
    let Some(spec) = spec_to_write(tx, stack, planner, successor) else { return Ok(()) };
    let Some(step) = stack.steps.iter_mut().find(|step| step.name == successor) else {
        return Ok(());
    };
    rights.check(planner, step)?;
    if injected_bug!(HandoverLeftToClient) {
        return Ok(());
    }

    rewrite_service(tx, step, &ValidService::checked_before(spec), now)
}

/// Returns the planned spec of a service, without the routes that its predecessors still have. `None` if the service
/// has that spec.
fn spec_to_write(view: &View, stack: &Stack, planner: &Planner, name: &str) -> Option<ServiceSpec> {
    let running = view.service_named(name).map(|service| &*service.spec);
    let mut spec = planner.change(name, running)?;

    let removals = stack.steps.iter().filter(|step| step.successor == name);
    for predecessor in removals.filter_map(|step| observe::service(view, step)) {
        without_routes_of(&mut spec, &predecessor.spec);
    }
    (running != Some(&spec)).then_some(spec)
}

/// Changes the service of a step outside that step's own write. The step records the new version, so that the change
/// does not look like that of another client.
pub(super) fn rewrite_service(
    tx: &mut Transaction,
    step: &mut RolloutStep,
    valid: &ValidService,
    now: Timestamp,
) -> Result<(), Error> {
    let version = service::get(tx, &step.service_id)?.meta.version;
    service::update(tx, &step.service_id, version, valid, UpdateKind::Update, now)?;

    step.spec_version = service::get(tx, &step.service_id)?.spec_version.unwrap_or_default();
    Ok(())
}

/// Whether a transaction may grow to this size. An empty transaction always may, or a service above the limit would
/// never be written.
fn has_room(tx: &Transaction, total_bytes: usize) -> bool {
    total_bytes <= BYTES_MAX || tx.is_empty()
}

/// Marks an operation as done. The step remembers its service as it is now, so that later changes by other clients can
/// be recognized.
fn record_progress(view: &View, step: &mut RolloutStep, operation: Operation) {
    if let Some(service) = view.service_named(&step.name) {
        step.service_id = service.id.to_string();
        step.spec_version = service.spec_version.unwrap_or_default();
    }

    match operation {
        Operation::Apply(_) => step.is_done = true,
        Operation::ReleasePorts(_) => step.has_released_ports = true,
    }
}

/// Whether an operation must wait until the allocator has taken a port from another service. The allocator frees a port
/// only after the update of its old owner. A release of ports never waits.
pub(super) fn lacks_port(
    view: &View,
    stack: &Stack,
    planner: &Planner,
    operation: Operation,
) -> bool {
    let Operation::Apply(position) = operation else { return false };
    let step = &stack.steps[position];

    let mut holders = step.takes_ports_from.iter().filter_map(|name| view.service_named(name));
    holders.any(|holder| planner.lacks_port(&step.name, &service::to_response(holder)))
}

/// Refuses a spec that names a network which does not exist. The control API would accept that spec, and its tasks
/// would wait for the network.
pub(super) fn check_networks(view: &View, spec: &ServiceSpec) -> Result<(), Error> {
    for attachment in spec.task.iter().flat_map(|task| &task.networks) {
        if view.network(&attachment.target.as_str().into()).is_none() {
            return Err(Error::not_found("network", &attachment.target));
        }
    }
    Ok(())
}

impl ServiceWrite {
    /// Returns the write for an operation, or `None` if the service is already as it should be.
    fn needed(view: &View, stack: &Stack, planner: &Planner, operation: Operation) -> Option<Self> {
        let step = &stack.steps[operation.position()];
        if !is_change(step) {
            return None;
        }

        let running = view.service_named(&step.name).map(|service| &*service.spec);
        let new_spec = match operation {
            Operation::Apply(_) => spec_to_write(view, stack, planner, &step.name),
            Operation::ReleasePorts(_) => {
                running.and_then(|spec| planner.without_moved_ports(spec))
            }
        };
        if let Some(spec) = new_spec {
            return Some(Self::Put(ValidService::checked_before(spec)));
        }

        let needs_removal =
            step.action() == Action::Remove && observe::service(view, step).is_some();
        needs_removal.then_some(Self::Remove)
    }

    /// Estimates what this write adds to a transaction. The old spec counts twice, because it also
    /// goes into the history of the service.
    fn estimated_bytes(&self, view: &View, step: &RolloutStep) -> usize {
        let old_bytes = match view.service_named(&step.name) {
            Some(stored) => {
                wire::Service::from(&**stored).encoded_len() + stored.spec.encoded_len()
            }
            None => 0,
        };

        match self {
            Self::Put(valid) => old_bytes + valid.spec().encoded_len(),
            Self::Remove => old_bytes,
        }
    }

    /// Creates, updates or removes the service of a step, as the calls of the control API do.
    pub(super) fn apply(
        self,
        tx: &mut Transaction,
        step: &RolloutStep,
        revision: &StackRevision,
        now: Timestamp,
        random: &mut impl RngCore,
    ) -> Result<(), Error> {
        let mut valid = match self {
            Self::Put(valid) => valid,
            Self::Remove => return service::remove(tx, &step.service_id),
        };
        // A spec that a rollback restores goes to all tasks, without canaries.
        valid.is_restored = revisions::is_rollback(revision);

        match observe::service(tx, step).map(|stored| stored.meta.version) {
            None => service::create(tx, ServiceId::random(random), &valid, now),
            Some(version) => {
                service::update(tx, &step.service_id, version, &valid, UpdateKind::Update, now)
            }
        }
    }
}
