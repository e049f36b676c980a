//! Questions about tasks that all orchestrators ask, such as whether its node can keep a task.

use std::sync::Arc;

use actors_placement::{
    bindings::VolumeUser,
    singleton::{is_live, is_singleton},
    spec::satisfies_constraints,
};
use actors_state::store::{ObjectChange, View};
use protocol::{
    constraint::Constraint,
    id::{NodeId, TaskId},
    objects::{Node, Service, Task, TaskState},
    reason::StatusReason,
    wire::{node_spec::Availability, node_status, service_spec::Mode, update_config::UpdateOrder},
    workload::TaskRole,
};
use rollout::health::TaskCondition;

use super::time;

/// Whether a node may get new tasks of a global service or job.
pub(super) fn accepts_global_tasks(service: &Service, node: &Node) -> bool {
    let is_active = node.accepts_new_tasks() || injected_bug!(GlobalTaskOnDrainedNode);
    let spec = service.spec_for(TaskRole::Regular).spec.task.as_ref();
    is_active
        && !is_down(node)
        && !service.spec.is_stopped()
        && spec.is_none_or(|spec| satisfies_constraints(spec, node))
}

/// Whether a node may have other resources than before, or satisfy other constraints. These can
/// also name its role and its address.
pub(super) fn is_other_node(change: &ObjectChange<Node>) -> bool {
    change.is_creation_or_removal()
        || change
            .may_have_changed(|node| (&node.spec, &node.description, node.role, &node.status.addr))
}

/// Whether a node that was DOWN may get tasks again.
pub(super) fn has_returned(change: &ObjectChange<Node>) -> bool {
    change.after.as_ref().is_some_and(|node| !is_down(node)) && change.may_have_changed(is_down)
}

/// Whether a node cannot keep its tasks because it is deleted, DOWN or drained. False for a task without a
/// node.
pub(super) fn is_node_invalid(view: &View, id: &NodeId) -> bool {
    if id.is_empty() {
        return false;
    }
    view.node(id).is_none_or(|node| is_down(node) || is_drained(node))
}

/// Whether the dispatcher has marked a node DOWN.
pub(super) fn is_down(node: &Node) -> bool {
    node.status.state() == node_status::State::Down
}

/// Whether a node is drained.
pub(super) fn is_drained(node: &Node) -> bool {
    node.spec.availability() == Availability::Drain
}

/// Whether the updates of a service stop an old task only when the new one runs.
pub(super) fn starts_first(service: &Service) -> bool {
    service.spec.update.is_some_and(|update| update.order() == UpdateOrder::StartFirst)
}

/// Whether the update settings of a service stop old tasks first, and only some at a time. A service
/// without settings has no pace, unless it belongs to a project: then it has that of its updates, one task at a time.
pub(super) fn stops_in_turns(service: &Service) -> bool {
    match service.spec.update {
        Some(update) => !starts_first(service) && update.parallelism > 0,
        None => service.spec.is_of_project(),
    }
}

/// Whether a task runs on a drained node until the updater replaces it. The restart supervisor
/// stops all other tasks of a drained node at once.
pub(super) fn is_leaving(task: &Task, service: &Service, node: Option<&Arc<Node>>) -> bool {
    let Some(node) = node.filter(|node| is_drained(node) && !is_down(node)) else { return false };
    let is_final = task.spec.is_never_restarted();
    // A drain by Docker's client stops other services at once, as Docker does.
    let is_paced = node.spec.paced_drain || service.spec.is_of_project();
    let has_turn = is_paced && stops_in_turns(service) && !is_final;
    (starts_first(service) || has_turn)
        && replicas(service).is_some()
        && service.role_of(task) == TaskRole::Regular
        && task.status.state == TaskState::RUNNING
}

/// Whether a task is still stopping. A task on a node that is down is given up, unless it is a
/// singleton, which must never run twice. A task that the scheduler has not assigned has no
/// process, even if its node is preset.
pub fn is_stopping(view: &View, task: &Task) -> bool {
    let node = view.node(&task.node_id);
    !is_wanted(task)
        && (TaskState::ASSIGNED..=TaskState::RUNNING).contains(&task.status.state)
        && node.is_some_and(|node| !is_down(node) || is_singleton(view, task))
}

/// Whether a task waits for its lost node instead of being replaced, because the task requires the
/// local volumes on that node, or no other node could run it. Draining the node ends the wait.
pub fn awaits_its_node(view: &View, task: &Task) -> bool {
    let is_on_down_node = is_wanted(task)
        && is_live(task)
        && view.node(&task.node_id).is_some_and(|node| is_down(node) && !is_drained(node));
    let requires_volumes = || VolumeUser::of(view, task).is_some_and(|user| user.is_required);

    let keeps_container = || task.restarts().is_some() && !has_other_node(view, task);

    is_on_down_node && (requires_volumes() || has_only_its_node(view, task) || keeps_container())
}

/// Whether the successor of a task could run on another node now.
pub(super) fn has_other_node(view: &View, task: &Task) -> bool {
    if !task.has_slot() || VolumeUser::of(view, task).is_some_and(|user| user.is_required) {
        return false;
    }

    let spec = view
        .service(&task.service_id)
        .and_then(|service| service.task_spec())
        .unwrap_or(&task.spec);
    let mut others = view
        .nodes()
        .filter(|node| node.id != task.node_id && !is_down(node) && !node.is_engine_down());
    others.any(|node| node.accepts_new_tasks() && satisfies_constraints(spec, node))
}

/// Whether the constraints of a replicated service allow no other node than that of its task. A replacement could
/// only wait for the same node, and would then restart a process that may have run all along.
fn has_only_its_node(view: &View, task: &Task) -> bool {
    let Some(service) = view.service(&task.service_id) else { return false };
    let is_regular_replica =
        replicas(service).is_some() && service.role_of(task) == TaskRole::Regular;
    let of_replacement = service.spec_for(TaskRole::Regular).spec;
    let constraints = Constraint::parse_all(of_replacement.constraints()).unwrap_or_default();
    if !is_regular_replica || constraints.is_empty() {
        return false;
    }

    let mut allowed =
        view.nodes().filter(|node| constraints.iter().all(|constraint| constraint.matches(node)));
    allowed.next().is_some_and(|first| first.id == task.node_id) && allowed.next().is_none()
}

/// Whether a task was rejected although it had run. Agents reject tasks only before their start, so this
/// was the constraint enforcer. Docker's managers do not store `running_since`, so a container in
/// the status also shows that the task ran.
pub(super) fn is_evicted(task: &Task) -> bool {
    let status = &task.status;
    let had_process = status.container.is_some() && task.status.message.is(StatusReason::Evicted);
    status.state == TaskState::REJECTED && (task.running_since != 0 || had_process)
}

/// Whether a node has rejected a task before its start because of its own disk, or has abandoned it
/// for lack of progress. That is no failure of the task, and no attempt.
pub(super) fn is_rejected_by_unfit_node(task: &Task) -> bool {
    task.status.message.is(StatusReason::DiskFailed) || task.is_abandoned()
}

/// Whether a task should run, complete, or wait for its start.
pub fn is_wanted(task: &Task) -> bool {
    task.desired_state <= TaskState::COMPLETE
}

/// Whether a service runs one task per node, once or for good.
pub fn is_global(service: &Service) -> bool {
    matches!(service.spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)))
}

/// Whether the tasks of a service run until they complete.
pub fn is_job(service: &Service) -> bool {
    matches!(service.spec.mode, Some(Mode::ReplicatedJob(_) | Mode::GlobalJob(_)))
}

/// The current iteration of a job. Each update of the job begins another one.
pub fn job_iteration(service: &Service) -> u64 {
    let iteration = service.job_status.and_then(|status| status.job_iteration);
    iteration.map_or(0, |version| version.index)
}

/// Whether a task belongs to the current iteration of a job. The tasks of other services always do.
pub fn is_current(service: &Service, task: &Task) -> bool {
    !is_job(service) || task.job_iteration.as_deref() == Some(&job_iteration(service))
}

/// The desired state of a task of the service that may start.
pub fn started_state(service: &Service) -> TaskState {
    if is_job(service) { TaskState::COMPLETE } else { TaskState::RUNNING }
}

/// The number of replicas of a service; `None` if it is not replicated.
pub(super) fn replicas(service: &Service) -> Option<u64> {
    service.spec.replicas()
}

/// When the leader recorded the status of a task, else when the node observed it. A status without a time
/// is the oldest.
pub(super) fn last_updated(task: &Task) -> i128 {
    let time = task.status.applied_at.as_ref().or(task.status.timestamp.as_ref());
    time.map_or(i128::MIN, time::nanos)
}

/// The order in which tasks were created, although the clocks of leaders differ. Tasks from before
/// an upgrade may have no index and are the oldest.
pub fn creation_order(task: &Task) -> (u64, Option<i128>, &TaskId) {
    (task.created_index, task.meta.created_at.as_ref().map(time::nanos), &task.id)
}

/// The task with a higher desired state; `None` if it already has that state or a higher one. Managers
/// never lower a desired state.
pub(super) fn with_desired_state(task: &Task, to: TaskState) -> Option<Arc<Task>> {
    (task.desired_state < to).then(|| Arc::new(Task { desired_state: to, ..task.clone() }))
}

/// Whether a task serves, by the last report of its node.
pub fn is_serving(task: &Task) -> bool {
    TaskCondition::of_stored(task).is_serving()
}

/// Whether a task gets connections, by the last report of its node. Its other ports do even if a route does not work.
pub fn takes_connections(task: &Task) -> bool {
    task.is_running() && TaskCondition::of_stored(task).is_alive()
}

#[cfg(test)]
mod tests {
    use protocol::wire::{TaskSpec, node_status::State};

    use super::{
        super::testing::{
            GLOBAL, GLOBAL_JOB, JOB, constrained, node, service, service_in, starting_first, tasks,
            tasks_of,
        },
        *,
    };

    #[test]
    fn global_tasks_need_an_active_node_that_satisfies_the_constraints() {
        let cases = [
            (State::Ready, Availability::Active, "node.id == n1", true),
            (State::Unknown, Availability::Active, "node.id == n1", true),
            (State::Down, Availability::Active, "node.id == n1", false),
            (State::Ready, Availability::Pause, "node.id == n1", false),
            (State::Ready, Availability::Drain, "node.id == n1", false),
            (State::Ready, Availability::Active, "node.id != n1", false),
        ];
        for (state, availability, constraint, expected) in cases {
            let (service, node) =
                (service_in(GLOBAL, &constrained(constraint)), node("n1", state, availability));
            let row = format!("{state:?}, {availability:?}, {constraint}");
            assert_eq!(accepts_global_tasks(&service, &node), expected, "{row}");
        }
    }

    #[test]
    fn replicas_of_a_project_leave_a_drained_node_in_turns_without_update_settings() {
        let mut of_project = service(2, &TaskSpec::default());
        Arc::make_mut(&mut of_project.spec).edit_facts(|facts| facts.project = "shop".into());
        let task = &tasks("1:running", &TaskSpec::default())[0];
        let drained = Arc::new(node("n", State::Ready, Availability::Drain));

        assert!(is_leaving(task, &of_project, Some(&drained)));
    }

    #[test]
    fn running_tasks_of_replicated_start_first_services_may_stay_on_a_drained_node() {
        let any = TaskSpec::default();
        let replicated = service(1, &any);
        let check = |service: &Service, observed: &str, node: &Node, expected: bool| {
            let task = &tasks(&format!("1:{observed}"), &any)[0];
            let found = is_leaving(task, service, Some(&Arc::new(node.clone())));
            assert_eq!(found, expected, "{observed} on {node:?}, {:?}", service.spec);
        };
        let drained = node("n", State::Ready, Availability::Drain);
        check(&starting_first(replicated.clone()), "running", &drained, true);
        check(&starting_first(replicated.clone()), "starting", &drained, false);
        check(&starting_first(replicated.clone()), "failed", &drained, false);
        check(&replicated, "running", &drained, false);
        for mode in [GLOBAL, JOB, GLOBAL_JOB] {
            check(&starting_first(service_in(mode, &any)), "running", &drained, false);
        }
        for (state, availability) in [
            (State::Down, Availability::Drain),
            (State::Ready, Availability::Active),
            (State::Ready, Availability::Pause),
        ] {
            let node = node("n", state, availability);
            check(&starting_first(replicated.clone()), "running", &node, false);
        }
    }

    #[test]
    fn only_tasks_of_the_current_iteration_of_a_job_are_current() {
        let are_current = |mode| {
            let service = service_in(mode, &TaskSpec::default());
            let tasks = tasks_of(&service, "0:complete 0#1:complete 0:running");
            tasks.iter().map(|task| is_current(&service, task)).collect::<Vec<_>>()
        };
        assert_eq!(are_current(JOB), [true, false, true]);
        assert_eq!(are_current(GLOBAL_JOB), [true, false, true]);
        assert_eq!(are_current(GLOBAL), [true, true, true]);
    }
}
