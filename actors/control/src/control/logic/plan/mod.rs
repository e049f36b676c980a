//! Plans a create or an update of a service: applies it to a copy of a view, with the same checks,
//! and finds a node for every new task with the scheduler. Writes nothing.

mod changes;
pub mod drain;
mod drained_data;
pub mod node_change;
mod placement;

use std::collections::BTreeMap;

use actors_loops::orchestrator::{
    instance::Instance,
    task::{is_current, is_wanted},
};
use actors_state::store::{Transaction, View};
use protocol::{
    id::ServiceId,
    objects::Service,
    release::ClientProgram,
    swarm::{PlanRequest, PlanResponse, PlannedTask, planned_task::Action},
};
use rand::Rng;

use self::{
    changes::changes,
    placement::{PlannedPlace, placed},
};
use super::{
    service::{self, UpdateKind},
    task_payloads,
};
use crate::control::{
    Error,
    validate::{self, ValidService},
};

pub use actors_runtime::environment::PlanTime;

/// The maximum number of tasks in a plan. The decisions for further tasks would be similar.
const PLANNED_MAX: usize = 1000;

/// Returns the changes that the request would make to the tasks of the service.
pub fn answer(
    view: &View,
    request: PlanRequest,
    now: PlanTime,
    random: &mut impl Rng,
) -> Result<PlanResponse, Error> {
    let mut tx = Transaction::begin(view);
    let id = write_spec(&mut tx, request, now, random)?;
    let wished = tx.seal(view.index() + 1, now.wall).view;
    let service = service::get(&wished, id.as_str())?;

    let all = changes(&wished, service);
    let planned: Vec<_> = all.iter().take(PLANNED_MAX).collect();
    let places = placed(&wished, service, &planned, now, random)?;
    let tasks: Vec<_> = planned
        .into_iter()
        .map(|(instance, action)| to_response(&wished, service, instance, *action, &places))
        .collect();

    let kept = wished.tasks_of_service(&id).filter(|task| {
        let is_changed = || all.contains_key(&Instance::of(service, task));
        is_wanted(task) && is_current(service, task) && !is_changed()
    });
    let left_out = (all.len() - tasks.len()) as u64;
    let notes = super::workloads::notes(service);
    Ok(PlanResponse { kept: kept.count() as u64, tasks, left_out, notes, findings: Vec::new() })
}

/// Writes the spec of a dry run into `tx`, which is never committed, with the checks of the real call. A request
/// without a service ID creates a service. Returns the ID. Only `swarmctl` plans, so the client knows all settings.
fn write_spec(
    tx: &mut Transaction,
    request: PlanRequest,
    now: PlanTime,
    random: &mut impl Rng,
) -> Result<ServiceId, Error> {
    let PlanRequest { spec, service_id, service_version } = request;

    if service_id.is_empty() {
        let valid =
            ValidService::try_from(spec)?.admitted(tx, &service_id, ClientProgram::Swarmctl)?;
        let id = ServiceId::random(random);
        task_payloads::check(tx, id.as_str(), &valid)?;
        service::create(tx, id.clone(), &valid, now.wall)?;
        return Ok(id);
    }

    let version = validate::version(&service_id, service_version)?;
    let valid = ValidService::try_from(spec)?.admitted(tx, &service_id, ClientProgram::Swarmctl)?;
    task_payloads::check(tx, &service_id, &valid)?;
    service::update(tx, &service_id, version, &valid, UpdateKind::Update, now.wall)?;
    Ok(ServiceId::from(&*service_id))
}

/// Describes one change. `view` still has the old tasks as they are.
fn to_response(
    view: &View,
    service: &Service,
    instance: &Instance,
    action: Action,
    places: &BTreeMap<&Instance, PlannedPlace>,
) -> PlannedTask {
    let (node_id, reason) = match places.get(instance) {
        Some(place) => place.clone(),
        None if action != Action::Stop => (String::new(), "it would not be placed".to_owned()),
        None => {
            let old = instance.tasks(view, &service.id).into_iter().find(|task| is_wanted(task));
            (old.map_or_else(String::new, |task| task.node_id.as_str().to_owned()), String::new())
        }
    };
    let (slot, instance_node_id) = match instance {
        Instance::Slot(slot) => (*slot, String::new()),
        Instance::Node(node_id) => (0, node_id.as_str().to_owned()),
    };
    PlannedTask { slot, action: action.into(), node_id, reason, instance_node_id }
}
