//! Selects and orders the tasks that a table shows.

use std::{cmp::Reverse, sync::Arc};

use actors_loops::orchestrator::{instance::tasks_beside, task::creation_order};
use actors_state::store::View;
use protocol::{
    id::TaskId,
    objects::{Task, TaskState},
    swarm::{
        GetUsageRequest, GetUsageResponse, ListTaskSummariesRequest, ListTaskSummariesResponse,
        NodeUsage, TaskSummary, TaskUsage, get_usage_request::Order,
    },
};

use super::{
    is_active, is_lost, page::sorted_page, restarts::RestartCounts, shortened, summary::node_name,
};

/// From this number of tasks, reading all of the cluster in order is faster than looking each one
/// up.
const LOOKUPS_MAX: usize = 20_000;

/// Returns the tasks of a service on a node, in any order. `None` selects all services or nodes.
fn select<'v>(
    view: &'v View,
    service_id: Option<&'v str>,
    node_id: Option<&str>,
) -> impl Iterator<Item = &'v Arc<Task>> {
    let of_service = |id: &str| view.tasks_of_service(&id.into());
    let has_few_tasks = |id: &str| of_service(id).nth(LOOKUPS_MAX).is_none();

    let candidates: Box<dyn Iterator<Item = _>> = match (node_id, service_id) {
        (Some(node_id), _) => Box::new(view.tasks_on_node(&node_id.into())),
        (None, Some(service_id)) if has_few_tasks(service_id) => Box::new(of_service(service_id)),
        // For a large service too, reading all tasks in order is faster than looking up each of its tasks.
        (None, _) => Box::new(view.tasks()),
    };
    candidates.filter(move |task| service_id.is_none_or(|id| task.service_id.as_str() == id))
}

/// Reads an ID that a request filters by. An empty ID means no filter.
fn id_filter(id: &str) -> Option<&str> {
    if id.is_empty() { None } else { Some(id) }
}

/// The place of a task in a listing. Variants and fields are compared in their order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ListingOrder<'t, C> {
    /// Tasks that do not run yet come before those that run.
    Active { is_running: bool, service: Option<&'t String>, slot: u64, id: &'t TaskId },
    /// Ended tasks come last, the newest first.
    Ended { creation: Reverse<C> },
}

/// Returns the key by which the listing for a request sorts a task.
fn listing_order<'t>(task: &'t Task, request: &ListTaskSummariesRequest) -> impl Ord + use<'t> {
    if !is_active(task) {
        return ListingOrder::Ended { creation: Reverse(creation_order(task)) };
    }

    // In the listing of one service, all tasks have the same service name, so the key omits it to sort faster.
    let has_all_services = request.service_id.is_empty();
    ListingOrder::Active {
        is_running: task.is_running(),
        service: has_all_services.then_some(&task.service_annotations.name),
        slot: task.slot,
        id: &task.id,
    }
}

/// Answers `ListTaskSummaries` with one page of tasks for each named node, or one for the cluster.
pub fn list(
    view: &View,
    restarts: &RestartCounts,
    request: &ListTaskSummariesRequest,
) -> ListTaskSummariesResponse {
    let start = request.offset as usize;
    let end = request.offset.saturating_add(request.limit.into()) as usize;

    let mut response = ListTaskSummariesResponse::default();
    let mut add_page = |node_id: Option<&str>| {
        let tasks = select(view, id_filter(&request.service_id), node_id)
            .filter(|task| request.with_history || is_active(task));
        let page = sorted_page(tasks.map(|task| (listing_order(task, request), task)), start..end);

        response.total += page.total;
        response.tasks.extend(page.items.into_iter().map(|task| summarize(view, restarts, task)));
    };

    if request.node_ids.is_empty() {
        add_page(None);
    }
    for node_id in &request.node_ids {
        add_page(id_filter(node_id));
    }
    response
}

/// Returns the tasks whose CPU and memory usage a request asks for. Only active tasks of services are measured.
pub fn metered(view: &View, request: &GetUsageRequest) -> Vec<Arc<Task>> {
    select(view, id_filter(&request.service_id), id_filter(&request.node_id))
        .filter(|task| is_active(task) && !task.service_id.is_empty())
        .cloned()
        .collect()
}

/// Answers `GetUsage` with the tasks that use the most, without the warnings.
pub fn rank(
    view: &View,
    restarts: &RestartCounts,
    request: &GetUsageRequest,
    tasks: Vec<Arc<Task>>,
    usage: NodeUsage,
) -> GetUsageResponse {
    let sample = |task: &Task| usage.tasks.get(task.id.as_str()).copied();
    let ranked = tasks.iter().enumerate().map(|(position, task)| {
        let sample = sample(task).unwrap_or_default();
        let value = match request.order() {
            Order::Cpu => sample.nano_cpus,
            Order::Memory => sample.memory_bytes,
            Order::Restarts => restarts.of_task(view, task),
        };
        // Memory breaks ties, and then the position, because `sorted_page` returns equal keys in any order.
        let key = (Reverse(value), Reverse(sample.memory_bytes), position);
        (key, task)
    });
    let page = sorted_page(ranked, 0..request.limit as usize);

    let omitted = (tasks.len() as u64).saturating_sub(request.limit.into());
    let tasks = page
        .items
        .into_iter()
        .map(|task| TaskUsage { task: Some(summarize(view, restarts, task)), usage: sample(task) })
        .collect();
    GetUsageResponse { tasks, omitted, history: usage.history, warnings: Vec::new() }
}

fn summarize(view: &View, restarts: &RestartCounts, task: &Task) -> TaskSummary {
    let node =
        shortened(view.node(&task.node_id).map_or(task.node_id.as_str(), |it| node_name(it)));
    let service = task.service_annotations.name.clone();
    TaskSummary {
        id: task.id.to_string(),
        name: match (service.is_empty(), task.has_slot()) {
            (true, _) => task.id.to_string(),
            (false, true) => format!("{service}.{}", task.slot),
            (false, false) => format!("{service}.{node}"),
        },
        service,
        node_id: task.node_id.to_string(),
        node,
        state: task.status.state.number(),
        desired_state: task.desired_state.number(),
        error: shortened(&task.status.err),
        recorded_error_reason: task.status.err.recorded_reason(),
        since: task.status.timestamp,
        restarts: restarts.of_task(view, task),
        is_lost: is_lost(view, task),
        is_unhealthy: task.is_unhealthy(),
        is_being_stopped_by_node: task.is_being_stopped_by_node(),
        follows_failure: is_starting_after_failure(view, task),
    }
}

/// Whether a task does not run yet, and replaces a task that has failed or was rejected.
fn is_starting_after_failure(view: &View, task: &Task) -> bool {
    let is_starting = is_active(task) && task.status.state < TaskState::RUNNING;
    if !is_starting {
        return false;
    }

    let previous = tasks_beside(view, task)
        .into_iter()
        .filter(|other| other.id != task.id && !other.service_id.is_empty())
        .max_by_key(|other| creation_order(other));
    previous.is_some_and(|previous| {
        [TaskState::FAILED, TaskState::REJECTED].contains(&previous.status.state)
    })
}
