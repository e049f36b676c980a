//! Writes the services of a rollout that are due, as many as fit into one transaction.
//!
//! A *step* is what a rollout does to one service. An *operation* is one write for a step: its action, or an early
//! release of ports that another service needs.

use actors_state::store::{CHANGES_PER_TRANSACTION, TRANSACTION_BYTES_MAX, Transaction, View};
use prost::Message;
use prost_types::Timestamp;
use protocol::swarm::{ReplaceCause, RolloutStep, Stack, StackRevision};
use rand::Rng;
use rollout::planner::{Operation, Planner, is_change, revives};

use super::{
    ending::{RolloutEnd, interference},
    handover::hand_over,
    revival::{Revival, revive},
    rights::AuthorRights,
    service_write::{ServiceWrite, check_networks},
    takeover::are_all_written,
};
use crate::control::{Error, logic::service};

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

/// Performs the `due` operations of a rollout in their order, and records the progress in `stack`. An operation
/// creates, updates or removes one service, or frees its ports for another. Stops early when the transaction is full,
/// or at a service whose port is not free yet; a later call continues there.
///
/// Returns whether the caller can still store `stack` in the same transaction. An error ends the rollout: another
/// client has changed a service, or a write is refused.
pub(super) fn advance(
    tx: &mut Transaction,
    stack: &mut Stack,
    planner: &Planner,
    due: &[Operation],
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<RoomForStack, RolloutEnd> {
    if let Some(end) = interference(tx, stack, planner) {
        return Err(end);
    }

    // The first revision is the newest, which is being rolled out.
    let revision = stack.revisions[0].clone();
    // The rights borrow a copy of the view, because the loop changes the transaction.
    let before = View::clone(tx);
    let rights = AuthorRights::new(&before, &revision.author.clone().unwrap_or_default());
    let mut batch = Batch { planner, revision, rights, now, bytes: stack.encoded_len() };

    for &operation in due {
        let step = stack.steps[operation.position()].clone();
        // Some steps write an unknown amount, such as many tasks, so they share their transaction with no other step.
        let is_alone = needs_own_transaction(&step);
        let is_full = tx.len() >= SERVICE_WRITES_MAX || (is_alone && !tx.is_empty());
        if is_full || lacks_port(tx, stack, planner, operation) {
            break;
        }

        let failed = |error| RolloutEnd::Failed(format!("service {}: {error}", step.name));
        let progress = batch.perform(tx, stack, &step, operation, random).map_err(failed)?;
        if progress == Progress::NeedsNextTransaction {
            break;
        }

        record_progress(tx, &mut stack.steps[operation.position()], operation);
        if is_alone {
            break;
        }
    }

    stack.revisions[0].is_written = are_all_written(&stack.steps);
    Ok(if has_room(tx, batch.bytes) { RoomForStack::Enough } else { RoomForStack::TooLittle })
}

/// How far an operation has come in this transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Done,
    NeedsNextTransaction,
}

/// What the operations of one transaction share.
struct Batch<'b> {
    planner: &'b Planner,
    revision: StackRevision,
    rights: AuthorRights<'b>,
    now: Timestamp,
    /// The estimated size of the transaction so far, including the stack.
    bytes: usize,
}

impl Batch<'_> {
    /// Performs one operation on the service of `step`: writes or removes the service, or only frees ports that
    /// another service needs. Afterwards, if the step asks for that, it "revives" the service: resumes its failed
    /// update or replaces its ended replicas.
    ///
    /// Returns `NeedsNextTransaction` if the write, or the rest of the revival, does not fit into `tx`. The caller
    /// then repeats the operation. Fails if the author may not change the service, or if the write is refused.
    fn perform(
        &mut self,
        tx: &mut Transaction,
        stack: &mut Stack,
        step: &RolloutStep,
        operation: Operation,
        random: &mut impl Rng,
    ) -> Result<Progress, Error> {
        if is_change(step) {
            self.rights.check(self.planner, step)?;
        }

        let is_apply = matches!(operation, Operation::Apply(_));
        // A successor is the service that takes over the HTTP routes of a service that this rollout removes.
        let passes_routes_to_successor = is_apply && !step.successor.is_empty();
        if passes_routes_to_successor {
            hand_over(tx, stack, self.planner, &self.rights, step, self.now)?;
        } else if let Some(write) = ServiceWrite::needed(tx, stack, self.planner, operation) {
            if !self.reserve(tx, write.estimated_bytes(tx, step)) {
                return Ok(Progress::NeedsNextTransaction);
            }

            if let ServiceWrite::Put(valid) = &write {
                check_networks(tx, valid.spec())?;
            }
            write.apply(tx, step, stack.chores.as_ref(), &self.revision, self.now, random)?;
        }

        let only_releases_ports = !is_apply;
        if only_releases_ports {
            return Ok(Progress::Done);
        }
        match revive(tx, step, &self.revision, self.now, random)? {
            Revival::Finished => Ok(Progress::Done),
            Revival::Unfinished => Ok(Progress::NeedsNextTransaction),
        }
    }

    /// Counts a write of this size. Returns false if it does not fit.
    fn reserve(&mut self, tx: &Transaction, bytes: usize) -> bool {
        let fits = has_room(tx, self.bytes + bytes);
        if fits {
            self.bytes += bytes;
        }
        fits
    }
}

/// Whether a step writes more than its own spec, so that its size is not estimated.
fn needs_own_transaction(step: &RolloutStep) -> bool {
    revives(step) || !step.successor.is_empty() || step.cause() == ReplaceCause::RenewedVolumes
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
