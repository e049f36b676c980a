//! Creates, updates or removes one service for a rollout.

use std::sync::Arc;

use actors_state::store::{Transaction, View};
use project_plan::revision::without_routes_of;
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    objects::Service,
    swarm::{RolloutChores, RolloutStep, Stack, StackRevision, rollout_step::Action},
    wire::{self, ServiceSpec},
};
use rand::Rng;
use rollout::{
    plan::is_restart,
    planner::{Operation, Planner, is_change},
};

use super::{data_record, observe, reserved_ids, revisions};
use crate::control::{
    Error,
    logic::{
        restart_counters,
        service::{self, UpdateKind},
    },
    validate::ValidService,
};

/// What a rollout does to one service.
pub(super) enum ServiceWrite {
    /// Creates or updates the service.
    Put(ValidService),
    Remove,
}

impl ServiceWrite {
    /// Returns the write for an operation, or `None` if the service is already as it should be.
    pub(super) fn needed(
        view: &View,
        stack: &Stack,
        planner: &Planner,
        operation: Operation,
    ) -> Option<Self> {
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
    pub(super) fn estimated_bytes(&self, view: &View, step: &RolloutStep) -> usize {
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

    /// Creates, updates or removes the service of a step, as the calls of the control API do, and fails where they
    /// would. `revision` is the deployment or rollback to which the step belongs.
    pub(super) fn apply(
        self,
        tx: &mut Transaction,
        step: &RolloutStep,
        chores: Option<&RolloutChores>,
        revision: &StackRevision,
        now: Timestamp,
        random: &mut impl Rng,
    ) -> Result<(), Error> {
        let mut valid = match self {
            Self::Put(valid) => valid,
            Self::Remove => return data_record::remove_service(tx, &step.service_id),
        };
        // A rollback updates all tasks, and does not first try its spec on a few canary tasks.
        valid.is_restored = revisions::is_rollback(revision);

        // A `pre_start` hook can share volumes that are named after the ID of its service, and is written before that
        // service exists. So the hook reserves the ID, and the creation of the service takes it.
        reserved_ids::reserve_for_hook(tx, valid.spec(), random)?;

        let Some(before) = observe::service(tx, step).cloned() else {
            let id = reserved_ids::take(tx, valid.spec(), random)?;
            return service::create(tx, id, &valid, now);
        };
        let kind = if is_restart(step.cause()) { UpdateKind::Restart } else { UpdateKind::Update };
        service::update(tx, &step.service_id, before.meta.version, &valid, kind, now)?;

        if chores.is_some_and(|chores| stops_service(chores, &step.name)) {
            undo_stop_in_previous_spec(tx, &step.service_id)?;
        }

        // Recording the update as a restart lets the new tasks take over the containers of the old ones.
        if kind == UpdateKind::Restart {
            let after = service::get(tx, &step.service_id)?.clone();
            restart_counters::record(tx, &before, &after)?;
        }
        Ok(())
    }
}

/// Whether a rollout stops a service before it writes any.
fn stops_service(chores: &RolloutChores, name: &str) -> bool {
    chores.renewals.iter().any(|renewal| renewal.service == name && !renewal.keeps_running)
}

/// Gives the previous spec of a service the present number of replicas. It has none after the stop for
/// `--renew-anon-volumes` or for hooks, so a rollback would stop the service again.
fn undo_stop_in_previous_spec(tx: &mut Transaction, id: &str) -> Result<(), Error> {
    let mut stored = Service::clone(service::get(tx, id)?);

    if let Some(previous) = &mut stored.previous_spec {
        Arc::make_mut(previous).mode = stored.spec.mode;
    }
    Ok(tx.update(stored)?)
}

/// Returns the planned spec of a service, without the routes that it has yet to take over. `None` if the service
/// has that spec.
pub(super) fn spec_to_write(
    view: &View,
    stack: &Stack,
    planner: &Planner,
    name: &str,
) -> Option<ServiceSpec> {
    let running = view.service_named(name).map(|service| &*service.spec);
    let mut spec = planner.change(name, running)?;

    let removals = stack.steps.iter().filter(|step| step.successor == name);
    for predecessor in removals.filter_map(|step| observe::service(view, step)) {
        without_routes_of(&mut spec, &predecessor.spec);
    }

    let own_step = stack.steps.iter().find(|step| step.name == name);
    let holder_names = own_step.into_iter().flat_map(|step| &step.takes_routes_from);
    for holder in holder_names.filter_map(|holder| view.service_named(holder)) {
        without_routes_of(&mut spec, &holder.spec);
    }

    let is_written = running.is_some_and(|running| running.is_equivalent_to(&spec));
    (!is_written).then_some(spec)
}

/// Changes the service of a step outside that step's own write. The step records the new version, so that the change
/// does not look like that of another client.
pub(super) fn rewrite_service(
    tx: &mut Transaction,
    step: &mut RolloutStep,
    valid: &ValidService,
    kind: UpdateKind,
    now: Timestamp,
) -> Result<(), Error> {
    let version = service::get(tx, &step.service_id)?.meta.version;
    service::update(tx, &step.service_id, version, valid, kind, now)?;

    step.spec_version = service::get(tx, &step.service_id)?.spec_version.unwrap_or_default();
    Ok(())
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
