//! What a drain would do to the tasks of a node.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    swarm::{DrainedTask, PlanDrainRequest, PlanDrainResponse, drained_task::Action},
    wire::{
        ListServicesRequest, Service, Task, TaskState, list_services_request, list_tasks_request,
        restart_policy::RestartCondition, update_config::UpdateOrder, update_status::UpdateState,
    },
};
use tonic::Code;

use crate::{
    connect::Client,
    error::Error,
    object::{
        mode::{is_global, is_job},
        task::{is_running, service_name, state, states},
    },
};

impl Client {
    /// Returns what a drain does to the tasks and the data of a node. An immediate one has a deadline of 0.
    pub async fn plan_drain(
        &mut self,
        node_id: &str,
        immediate: bool,
    ) -> Result<PlanDrainResponse, Error> {
        match self
            .advisor
            .plan_drain(PlanDrainRequest { node_id: node_id.to_owned(), immediate })
            .await
        {
            Ok(plan) => Ok(plan.into_inner()),
            Err(status) if status.code() == Code::Unimplemented => {
                let tasks = estimate(self, node_id, immediate).await?;
                Ok(PlanDrainResponse { tasks, warnings: Vec::new() })
            }
            Err(status) => Err(status.into()),
        }
    }
}

/// The plan for Docker, which has no call for it.
async fn estimate(
    client: &mut Client,
    node_id: &str,
    is_immediate: bool,
) -> Result<Vec<DrainedTask>, Error> {
    let desired_states = states(|state| state <= TaskState::Complete);
    let node_ids = vec![node_id.to_owned()];
    let filters = list_tasks_request::Filters { node_ids, desired_states, ..Default::default() };
    let mut tasks = client.tasks(filters).await?;
    tasks.retain(|task| state(task) <= TaskState::Running);
    tasks.sort_by_key(|task| (service_name(task).to_owned(), task.slot));
    let services = services(client, &tasks).await?;
    let planned = tasks.iter().filter_map(|task| {
        let (action, reason) = effect(task, services.get(&task.service_id)?, is_immediate);
        Some(DrainedTask {
            volume_warning: String::new(),
            task_id: task.id.clone(),
            service: service_name(task).to_owned(),
            slot: task.slot,
            action: action.into(),
            reason: reason.to_owned(),
        })
    });
    Ok(planned.collect())
}

/// Returns the services of some tasks by ID.
pub async fn services(
    client: &mut Client,
    tasks: &[Task],
) -> Result<BTreeMap<String, Service>, Error> {
    let ids: BTreeSet<_> = tasks.iter().map(|task| task.service_id.clone()).collect();
    let id_prefixes: Vec<_> = ids.into_iter().filter(|id| !id.is_empty()).collect();
    // Without an ID, the filter would match every service.
    if id_prefixes.is_empty() {
        return Ok(BTreeMap::new());
    }
    let filters = Some(list_services_request::Filters { id_prefixes, ..Default::default() });
    let found = client.control.list_services(ListServicesRequest { filters }).await?.into_inner();
    Ok(found.services.into_iter().map(|service| (service.id.clone(), service)).collect())
}

/// What a drain does to a task, and why. An immediate one waits for no other task. This repeats the
/// decision of managers that cannot be asked.
pub fn effect(task: &Task, service: &Service, is_immediate: bool) -> (Action, &'static str) {
    let update = service.spec.as_ref().and_then(|spec| spec.update);
    let has_pace = update.is_some_and(|update| update.parallelism > 0);
    let may_stay = is_running(task) && !is_job(service) && !is_immediate;
    let restart = task.spec.as_ref().and_then(|spec| spec.restart);
    let is_final = restart.is_some_and(|restart| restart.condition() == RestartCondition::None);
    if is_global(service) {
        (Action::Stop, "the service runs only on nodes that accept tasks")
    } else if starts_first(service) && may_stay {
        match is_held(task, service) {
            true => (Action::Keep, "the update of the service is paused"),
            false => (Action::Move, "the task stops when another one runs elsewhere"),
        }
    } else if is_final {
        (Action::Stop, "the restart condition is none")
    } else if has_pace && may_stay {
        (
            Action::Replace,
            "the task stops in its turn, and another one starts elsewhere if a node has room",
        )
    } else {
        (
            Action::Replace,
            "the task stops at once, and another one starts elsewhere if a node has room",
        )
    }
}

fn starts_first(service: &Service) -> bool {
    let update = service.spec.as_ref().and_then(|spec| spec.update);
    update.is_some_and(|update| update.order() == UpdateOrder::StartFirst)
}

/// Whether a task stays until the paused update of its service continues.
pub fn is_held(task: &Task, service: &Service) -> bool {
    let state = service.update_status.as_ref().map(|status| status.state());
    let is_paused = matches!(state, Some(UpdateState::Paused | UpdateState::RollbackPaused));
    starts_first(service) && is_paused && task.spec_version != service.spec_version
}
