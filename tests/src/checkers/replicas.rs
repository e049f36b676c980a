//! Once the cluster has converged, every service has exactly the tasks that it asks for, on nodes
//! that satisfy its constraints, and the agents run these and no others.

use std::collections::BTreeSet;

use actors::{environment::Clock, store::View};
use protocol::{
    id::{NodeId, ServiceId, TaskId},
    objects::{Service, Task, TaskState, unix_nanos},
    wire::{node_spec::Availability, node_status::State, service_spec::Mode},
    workload::TaskRole,
};

use super::{agents, assignments::has_place, global_services, history, jobs, updates, volumes};
use crate::{
    cluster::Cluster,
    services::{
        accepts, ended_for_good, is_current, is_global, is_healthy, is_job, is_wanted, must_leave,
        others, satisfies,
    },
    workload::count,
};

/// How long after the deadline of a drain a task can still be on the node, in nanoseconds. The
/// leader stops it at the deadline, but may have just changed.
const DEADLINE_GRACE: i64 = 10_000_000_000;

/// What keeps the tasks from having converged, if the leader runs control loops.
pub fn unfit(cluster: &Cluster) -> Option<String> {
    unfit_except(cluster, &BTreeSet::new())
}

/// Returns what keeps tasks, rollouts or volumes from having converged. The `excused` services may
/// still change.
pub fn unfit_except(cluster: &Cluster, excused: &BTreeSet<ServiceId>) -> Option<String> {
    cluster.worker()?;
    let Some((store, _)) = cluster.leader() else { return Some("no member leads".to_owned()) };
    let view = store.view();

    let unfit = compare(&view, running(cluster), excused, now(cluster))
        .or_else(|| super::stacks::unfit(&view));
    if !excused.is_empty() {
        // The tasks of excused services can still attach and release volumes.
        return unfit;
    }
    unfit.or_else(|| volumes::unfit(cluster, &view))
}

/// Checks that the tasks have converged.
pub fn finish(cluster: &Cluster) {
    let Some(worker) = cluster.worker() else { return };
    let unfit = unfit(cluster);
    assert_eq!(unfit, None, "replicas: a quiet cluster does not run what it should");
    assert!(!worker.overlapped(), "replicas: two operations of one task were at work at once");
    cluster.counts.add("check: every service has its tasks", running(cluster).len() as u64);
    let limit = cluster.leader().and_then(|(store, _)| history::limit(&store.view()));
    cluster.counts.add(
        "check: a short history is kept",
        u64::from(
            limit.is_some_and(|limit| limit <= 2)
                && cluster.counts.of("seen: replacement started") > 2,
        ),
    );
}

/// The services of which a task waits until a node has room for it, or may stay on a node that it
/// has to leave. They can go on at any time, when a node returns, when an update makes room or
/// after a delay. So can a job that runs on a node which is not READY.
pub fn held_up(cluster: &Cluster) -> BTreeSet<ServiceId> {
    let Some((store, _)) = cluster.leader() else { return BTreeSet::new() };
    let (view, now) = (store.view(), now(cluster));
    let may_go_on =
        |service: &Service| is_held_up(&view, service, now) || may_end_unheard(&view, service);
    let held_up = view.services().filter(|service| may_go_on(service));
    held_up.map(|service| service.id.clone()).collect()
}

/// The global services and jobs, which get tasks whenever a node returns.
pub fn global_services(cluster: &Cluster) -> BTreeSet<ServiceId> {
    let Some((store, _)) = cluster.leader() else { return BTreeSet::new() };
    let view = store.view();
    view.services().filter(|service| is_global(service)).map(|service| service.id.clone()).collect()
}

/// The nodes that are READY.
pub fn ready_nodes(cluster: &Cluster) -> BTreeSet<NodeId> {
    let Some((store, _)) = cluster.leader() else { return BTreeSet::new() };
    let view = store.view();
    let ready = view.nodes().filter(|node| node.status.state() == State::Ready);
    ready.map(|node| node.id.clone()).collect()
}

/// The time of the leader in nanoseconds since 1970, if all clocks agree.
fn now(cluster: &Cluster) -> Option<i64> {
    let leader = cluster.leading().filter(|_| cluster.has_one_time())?;
    Some(unix_nanos(&leader.borrow().clock().now()))
}

fn running(cluster: &Cluster) -> Vec<TaskId> {
    agents::running(cluster).into_iter().map(|(task, _)| task).collect()
}

fn compare(
    view: &View,
    running: Vec<TaskId>,
    excused: &BTreeSet<ServiceId>,
    now: Option<i64>,
) -> Option<String> {
    let checked = view.services().filter(|service| !excused.contains(&service.id));
    let mut settled = checked.filter(|service| !is_held_up(view, service, now));
    let unfit = settled.find_map(|service| Some((&service.id, unfit_service(view, service)?)));
    if let Some((service, unfit)) = unfit {
        return Some(format!("{service}: {unfit}"));
    }
    let running: BTreeSet<_> = running.into_iter().collect();
    let is_meant = |task: &Task| is_wanted(task) && is_running(task);
    let is_wrong = |task: &Task| {
        is_meant(task) != running.contains(&task.id) && !excused.contains(&task.service_id)
    };
    let missing = view.tasks().find(|task| is_meant(task) && is_wrong(task));
    if let Some(task) = missing {
        return Some(format!("no node runs {}", describe(task)));
    }
    let surplus = running.iter().find(|id| view.task(id).is_none_or(|task| is_wrong(task)))?;
    let task = view.task(surplus).map_or("a deleted task".to_owned(), |task| describe(task));
    Some(format!("a node runs {surplus}, {task}"))
}

fn describe(task: &Task) -> String {
    let Task { id, service_id, slot, node_id, desired_state, status, .. } = task;
    format!(
        "{id} of {service_id}.{slot} on {node_id}, desired {desired_state}, {} ({})",
        status.state, status.err
    )
}

/// Whether a task of a service waits until a node has room for it or its only node returns, or may
/// stay on a node that it has to leave.
fn is_held_up(view: &View, service: &Service, now: Option<i64>) -> bool {
    let tasks = view.tasks_of_service(&service.id);
    let mut tasks = tasks.filter(|task| is_current(service, task) && is_wanted(task));
    tasks.any(|task| {
        let is_waiting = task.status.state < TaskState::ASSIGNED;
        let node = view.node(&task.node_id);
        // No checker waits for a job on a node that accepts no tasks.
        let is_left_alone = is_job(service)
            && task.status.state == TaskState::RUNNING
            && !node.is_some_and(|node| accepts(service, node));
        is_left_alone
            || awaits_only_node(view, service, task)
            || is_waiting && !has_place(view, task)
            || must_leave(view, service, task) && may_stay(view, task, now)
    })
}

/// Whether the node of a task is down but not drained, and the constraints of its replicated service allow no other.
fn awaits_only_node(view: &View, service: &Service, task: &Task) -> bool {
    let Some(own) = view.node(&task.node_id) else { return false };
    let is_awaited =
        own.status.state() == State::Down && own.spec.availability() != Availability::Drain;

    let spec = service.spec_for(TaskRole::Regular).spec;
    let is_constrained = spec.replicas().is_some() && !spec.constraints().is_empty();
    let mut allowed = view.nodes().filter(|node| satisfies(spec.task.as_ref(), node));

    is_awaited && is_constrained && allowed.all(|node| node.id == own.id)
}

/// Whether a task of a job runs on a node that is not READY. Its process ends by itself, and the
/// store learns that only when the agent has a session again.
fn may_end_unheard(view: &View, service: &Service) -> bool {
    let tasks = view.tasks_of_service(&service.id);
    let running = tasks.filter(|task| is_wanted(task) && is_running(task));
    let mut nodes = running.filter_map(|task| view.node(&task.node_id));
    is_job(service) && nodes.any(|node| node.status.state() != State::Ready)
}

/// Whether a task may stay on a node that it has to leave: until the deadline of the drain or,
/// without a deadline, because another one has failed beside it.
fn may_stay(view: &View, task: &Task, now: Option<i64>) -> bool {
    let deadline = view.node(&task.node_id).and_then(|node| node.spec.drain_deadline);
    if let Some(deadline) = deadline {
        return now.is_none_or(|now| now < unix_nanos(&deadline).saturating_add(DEADLINE_GRACE));
    }
    let ends = [TaskState::COMPLETE, TaskState::FAILED, TaskState::REJECTED];
    let mut others = others(view, task).into_iter();
    others.any(|other| other.update_iteration != 0 && ends.contains(&other.status.state))
}

fn unfit_service(view: &View, service: &Service) -> Option<String> {
    let unfit = match &service.spec.mode {
        Some(Mode::Replicated(_)) => unfit_replicated(view, service),
        Some(Mode::Global(_) | Mode::GlobalJob(_)) => global_services::unfit(view, service),
        Some(Mode::ReplicatedJob(job)) => jobs::unfit(view, service, job),
        None => None,
    };
    unfit
        .or_else(|| updates::unfit(view, service))
        .or_else(|| misplaced(view, service))
        .or_else(|| history::unfit(view, service))
}

/// A task that has to leave its node, or that runs on a healthy node which does not satisfy the
/// constraints of the service. Those of the task are enough if the update could not replace it.
fn misplaced(view: &View, service: &Service) -> Option<String> {
    let tasks = view.tasks_of_service(&service.id);
    let mut running = tasks.filter(|task| is_wanted(task) && is_running(task));
    let misplaced = running.find(|task| {
        if must_leave(view, service, task) {
            return true;
        }
        let is_kept = !updates::is_replaceable(view, service, task);
        let node = view.node(&task.node_id).filter(|node| is_healthy(node));
        node.is_some_and(|node| {
            let satisfies_own = is_kept && satisfies(Some(&task.spec), node);
            !satisfies_own && !satisfies(service.task_spec(), node)
        })
    })?;
    Some(format!("another node should run {}", describe(misplaced)))
}

fn unfit_replicated(view: &View, service: &Service) -> Option<String> {
    let tasks = view.tasks_of_service(&service.id);
    let live: Vec<_> = tasks.filter(|task| is_wanted(task)).collect();
    let run = live.iter().filter(|task| is_running(task)).count();
    let (live, over) = (live.len(), ended_for_good(view, service).len());
    let asked = count(service);
    ((run + over) as u64 != asked || live != run).then(|| {
        format!("{asked} tasks are asked for, {run} of {live} run, and {over} have ended for good")
    })
}

fn is_running(task: &Task) -> bool {
    task.status.state == TaskState::RUNNING
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use prost_types::Timestamp;
    use protocol::{
        objects::{Node, Object},
        wire::{
            GlobalJob, GlobalService, NodeStatus, Placement, ReplicatedService,
            node_spec::Availability,
        },
    };

    use super::*;
    use crate::replay::testing::{node, service, task, view};

    const RUNNING: TaskState = TaskState::RUNNING;

    fn check(replicas: u64, tasks: &[&str], running: &[&str]) -> Option<String> {
        let tasks = (1..).zip(tasks).map(|(slot, id)| task(id, slot, RUNNING, RUNNING));
        let service = Object::from(service(Mode::Replicated(ReplicatedService { replicas }), 0));
        compare_all(&view([service].into_iter().chain(tasks.map(Object::from))), running)
    }

    fn compare_all(store: &View, running: &[&str]) -> Option<String> {
        let running = running.iter().map(|id| TaskId::from(*id)).collect();
        compare(store, running, &BTreeSet::new(), None)
    }

    #[test]
    fn only_the_exact_set_of_tasks_is_accepted() {
        assert_eq!(check(2, &["a", "b"], &["b", "a"]), None);
        assert!(check(2, &["a"], &["a"]).is_some());
        assert!(check(1, &["a", "b"], &["a", "b"]).is_some());
        assert!(check(1, &["a"], &["a", "b"]).is_some());
        assert!(check(1, &["a"], &[]).is_some());
    }

    #[test]
    fn tasks_run_where_the_constraints_are_satisfied() {
        let is_fit = |constraint: &str| {
            let mode = Mode::Replicated(ReplicatedService { replicas: 1 });
            let placement =
                Placement { constraints: vec![constraint.to_owned()], ..Default::default() };
            let mut service = service(mode, 0);
            let spec = Arc::make_mut(&mut service.spec).task.get_or_insert_default();
            spec.placement = Some(placement);
            let running = Task { spec: Arc::new(spec.clone()), ..task("a", 1, RUNNING, RUNNING) };
            let store = view([Object::from(node()), service.into(), running.into()]);
            compare_all(&store, &["a"]).is_none()
        };
        assert!(is_fit("node.id == n"));
        assert!(!is_fit("node.id == other"));
    }

    #[test]
    fn service_may_wait_for_room_but_not_beside_it() {
        let is_fit = |nodes: Option<Object>| {
            let waiting = Task { node_id: "".into(), ..task("a", 1, RUNNING, TaskState::PENDING) };
            let service = service(Mode::Replicated(ReplicatedService { replicas: 1 }), 0);
            let objects = [Object::from(service), waiting.into()];
            compare_all(&view(objects.into_iter().chain(nodes)), &[]).is_none()
        };
        assert!(is_fit(None));
        assert!(!is_fit(Some(node().into())));
    }

    #[test]
    fn only_other_services_are_checked_beside_an_excused_one() {
        let is_fit = |excused: &str| {
            let service = service(Mode::Replicated(ReplicatedService { replicas: 2 }), 0);
            let store = view([Object::from(service), task("a", 1, RUNNING, RUNNING).into()]);
            compare(&store, Vec::new(), &BTreeSet::from([excused.into()]), None).is_none()
        };
        assert!(is_fit("s"));
        assert!(!is_fit("other"));
    }

    #[test]
    fn only_a_job_on_a_node_that_is_not_ready_may_end_unheard() {
        let may_end = |mode, state: State| {
            let status = NodeStatus { state: state.into(), ..Default::default() };
            let node = Node { status, ..node() };
            let running = task("a", 0, RUNNING, RUNNING);
            let store = view([Object::from(node), service(mode, 0).into(), running.into()]);
            may_end_unheard(&store, store.service(&"s".into()).unwrap())
        };
        assert!(may_end(Mode::GlobalJob(GlobalJob {}), State::Unknown));
        assert!(!may_end(Mode::GlobalJob(GlobalJob {}), State::Ready));
        assert!(!may_end(Mode::Global(GlobalService {}), State::Unknown));
    }

    /// Seconds are counted from the deadline.
    #[test]
    fn task_leaves_a_drained_node_at_the_deadline() {
        let is_fit = |seconds: i64| {
            let mut node = node();
            let spec = Arc::make_mut(&mut node.spec);
            spec.set_availability(Availability::Drain);
            spec.drain_deadline = Some(Timestamp::default());
            let service = service(Mode::Replicated(ReplicatedService { replicas: 1 }), 0);
            let running = task("a", 1, RUNNING, RUNNING);
            let store = view([Object::from(node), service.into(), running.into()]);
            let now = Some(seconds * 1_000_000_000);
            compare(&store, vec!["a".into()], &BTreeSet::new(), now).is_none()
        };
        assert!(is_fit(-5) && is_fit(5));
        assert!(!is_fit(15));
    }
}
