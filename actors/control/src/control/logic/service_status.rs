//! Counts the running, desired and completed tasks of services, for `ListServiceStatuses`.

use std::collections::BTreeSet;

use actors_loops::orchestrator::task::{awaits_its_node, is_current, is_job, is_wanted};
use actors_placement::lost;
use actors_state::store::View;
use protocol::{
    id::ServiceId,
    objects::TaskState,
    wire::{list_service_statuses_response::ServiceStatus, service_spec::Mode},
};

use super::explain::given_up;

/// Counts the tasks of a service. An unknown ID gives zeros.
pub fn count(view: &View, id: &str) -> ServiceStatus {
    let mut status = ServiceStatus { service_id: id.to_owned(), ..ServiceStatus::default() };
    let Some(service) = view.service(&ServiceId::from(id)) else { return status };
    let tasks = || view.tasks_of_service(&service.id).filter(|task| is_current(service, task));
    status.has_reachable_count = true;
    for task in tasks() {
        status.reachable_tasks += u64::from(lost::condition(view, task).is_serving());

        // A task that waits for its node keeps its last reported state.
        let is_running = task.is_running() && !awaits_its_node(view, task);
        status.running_tasks += u64::from(is_running);
        status.completed_tasks += u64::from(task.status.state == TaskState::COMPLETE);
    }

    status.desired_tasks = match &service.spec.mode {
        _ if service.is_between_runs() => 0,
        Some(Mode::Replicated(mode)) => mode.replicas,
        Some(Mode::ReplicatedJob(mode)) => mode.max_concurrent,
        Some(Mode::Global(_) | Mode::GlobalJob(_)) => {
            // A node also counts while its task waits for a restart, and if it gets none.
            let needed = tasks()
                .filter(|task| is_wanted(task) && !awaits_its_node(view, task))
                .chain(given_up(view, service));
            let open =
                needed.filter(|task| !is_job(service) || task.status.state != TaskState::COMPLETE);
            open.map(|task| &task.node_id).collect::<BTreeSet<_>>().len() as u64
        }
        None => 0,
    };
    status
}
