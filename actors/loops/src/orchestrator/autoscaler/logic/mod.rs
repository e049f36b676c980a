//! What the autoscaler measures in a round, and what it writes afterwards.

pub(super) mod history;
pub(super) mod load;

use std::{collections::BTreeSet, sync::Arc};

use actors_state::{
    reconciler::TransactionCapacity,
    store::{Error, Transaction, View},
};
use protocol::{
    id::{NodeId, ServiceId},
    objects::Service,
    workload::{Autoscale, DecisionEvent},
};

use self::history::ScalingStep;
use crate::orchestrator::{task::is_wanted, updater::write_service};

/// An autoscaled service that takes part in a round of measurements.
pub(super) struct AwakeService {
    pub(super) service: Arc<Service>,
    pub(super) rules: Autoscale,
}

impl AwakeService {
    /// Looks up a service and its rules for autoscaling. Returns `None` if the service is gone, is not
    /// autoscaled, or sleeps with zero replicas. A sleeping service has no load to measure; the route
    /// broker wakes it for a request.
    pub(super) fn find(view: &View, id: &ServiceId) -> Option<Self> {
        let service = view.service(id)?;
        if service.spec.is_asleep() {
            return None;
        }
        Some(Self { service: service.clone(), rules: service.spec.autoscale_rules()? })
    }
}

/// The replicas of a service; `None` if it is gone or not autoscaled.
pub(super) fn autoscaled_replicas(view: &View, id: &ServiceId) -> Option<u64> {
    let spec = &view.service(id)?.spec;
    if spec.is_autoscaled() { spec.replicas() } else { None }
}

/// The nodes to ask for their usage: those with a task that has a target of processors or memory.
pub(super) fn nodes_to_measure(view: &View, services: &[AwakeService]) -> BTreeSet<NodeId> {
    services
        .iter()
        .filter(|awake| awake.rules.cpu.is_some() || awake.rules.memory.is_some())
        .flat_map(|awake| view.tasks_of_service(&awake.service.id))
        .filter(|task| is_wanted(task) && !task.node_id.is_empty())
        .map(|task| task.node_id.clone())
        .collect()
}

/// A step that waits for its transaction.
#[derive(Clone, Debug)]
pub(super) struct PlannedScaling {
    /// The version that the service had in the store when it was measured.
    pub(super) measured_version: u64,
    pub(super) step: ScalingStep,
}

/// Writes a step, unless the service has changed since its measurement: the next round then decides
/// again. Returns false if the transaction has no capacity for the step.
pub(super) fn apply(
    tx: &mut Transaction,
    id: &ServiceId,
    planned: &PlannedScaling,
    capacity: &mut TransactionCapacity,
    now: i64,
) -> Result<bool, Error> {
    // An obsolete step counts as done (`true`), so that it is not tried again.
    let Some(stored) = tx.service(id) else { return Ok(true) };
    if stored.meta.version != planned.measured_version {
        return Ok(true);
    }

    let mut service = Service::clone(stored);
    match &planned.step {
        ScalingStep::Scale { replicas, reason } => service.autoscale(*replicas, now, reason),
        ScalingStep::Limited { reason } => {
            service.record_decision(now, DecisionEvent::AutoscaleLimited, reason.clone());
        }
    }
    write_service(tx, service, capacity)
}
