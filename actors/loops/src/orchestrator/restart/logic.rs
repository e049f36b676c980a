//! Which tasks are replaced, and when a replacement starts.
//!
//! The store contains everything that the decision needs: a task that waits for its start has the desired
//! state READY, its creation time, and the previous task of the same instance. A new leader therefore
//! continues the delays of the previous one.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use actors_placement::{pull::predecessor, singleton::is_live};
use actors_state::{
    reconciler::TransactionCapacity,
    store::{Changes, Error, ObjectChange, Transaction, View},
};
use prost_types::Timestamp;
use protocol::{
    docker_api::has_same_role,
    id::{NodeId, TaskId},
    objects::{Service, Task, TaskState},
    swarm::Sticky,
    wire::{TaskSpec, service_spec::Mode},
    workload::TaskRole,
};
use rand::Rng;

use super::{
    super::{
        instance::{Instance, tasks_beside},
        restart_backoff,
        restart_policy::{restart_delay, should_restart, stop_grace_period},
        task::{
            accepts_global_tasks, awaits_its_node, creation_order, is_current, is_down, is_drained,
            is_evicted, is_global, is_job, is_leaving, is_node_invalid, is_other_node,
            is_rejected_by_unfit_node, is_stopping, is_wanted, last_updated, started_state,
            starts_first, stops_in_turns, with_desired_state,
        },
        template::TaskTemplate,
        time,
    },
    release,
};
use crate::orchestrator::task::has_returned;

/// The wait for a task that still stops. No time ends it, only a change in the store: the task ends or is
/// deleted, or its node is down or deleted. Any limit would let two copies run at once.
pub(super) const UNTIL_STOPPED: Duration = Duration::MAX;

/// The decision on a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RestartDecision {
    /// The task stays as it is.
    Ignore(IgnoreReason),
    /// The task is over and gets a replacement.
    Replace,
    /// The task is over and gets no replacement: the restart policy allows none, another task has its
    /// place, or the node of a global task may not run another one.
    Finish,
}

/// Why a task stays as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IgnoreReason {
    /// The task or its service does not exist, the service is being deleted, or the task belongs to an
    /// earlier iteration of a job. Other loops delete the task.
    Gone,
    /// The task has a desired state above COMPLETE.
    Stopping,
    /// The task has completed its part of a job.
    Done,
    /// The task waits for its start. It is replaced only after that, because it could otherwise be replaced
    /// in a tight loop.
    NotStarted,
    /// The task has not ended, and its node can keep it.
    Alive,
    /// The task runs on a drained node until the updater replaces it.
    Leaving,
}

/// Decides whether a task has ended or lost its node, and whether it is replaced.
pub(crate) fn decide_restart(view: &View, id: &TaskId, now: &Timestamp) -> RestartDecision {
    let Some(task) = view.task(id) else { return RestartDecision::Ignore(IgnoreReason::Gone) };
    if !is_wanted(task) {
        return RestartDecision::Ignore(IgnoreReason::Stopping);
    }
    let service = view.service(&task.service_id).filter(|service| !service.pending_delete);
    let Some(service) = service.filter(|service| is_current(service, task)) else {
        return RestartDecision::Ignore(IgnoreReason::Gone);
    };
    if is_job(service) && task.status.state == TaskState::COMPLETE {
        return RestartDecision::Ignore(IgnoreReason::Done);
    }
    if task.desired_state < TaskState::RUNNING {
        return RestartDecision::Ignore(IgnoreReason::NotStarted);
    }

    let can_go_on = task.status.state <= TaskState::RUNNING
        && !is_node_invalid(view, &task.node_id)
        && !release::must_end(view, task);
    if can_go_on || awaits_its_node(view, task) {
        return RestartDecision::Ignore(IgnoreReason::Alive);
    }
    if is_leaving(task, service, view.node(&task.node_id))
        && time_to_leave(view, task, now) != Some(Duration::ZERO)
    {
        return RestartDecision::Ignore(IgnoreReason::Leaving);
    }

    if needs_successor(view, service, task) && should_restart(task, tasks_beside(view, task)) {
        RestartDecision::Replace
    } else {
        RestartDecision::Finish
    }
}

/// Whether an ended `task` leaves a gap in its slot, or on its node for a global service. There is no
/// gap if another regular task (not a canary) has taken its place, if the node no longer accepts the
/// global service, or if the service is a job between two runs.
fn needs_successor(view: &View, service: &Service, task: &Task) -> bool {
    let is_taken = others(view, task).any(|other| {
        is_wanted(other)
            && is_current(service, other)
            && service.role_of(other) == TaskRole::Regular
    });
    let has_node = !is_global(service)
        || view.node(&task.node_id).is_some_and(|node| accepts_global_tasks(service, node));

    !is_taken && has_node && !service.is_between_runs()
}

/// How long a task may still run on its drained node, zero if the deadline has passed. `None`
/// without a deadline.
pub(super) fn time_to_leave(view: &View, task: &Task, now: &Timestamp) -> Option<Duration> {
    let node = view.node(&task.node_id).filter(|node| is_drained(node))?;
    node.spec.drain_deadline.as_ref().map(|deadline| time::elapsed(now, deadline))
}

/// The other tasks of the instance that a task belongs to.
fn others<'a>(view: &'a View, task: &'a Task) -> impl Iterator<Item = &'a Arc<Task>> {
    tasks_beside(view, task).into_iter().filter(|other| other.id != task.id)
}

/// Whether a task waits for its start.
pub(super) fn is_delayed(view: &View, task: &Task) -> bool {
    let service = view.service(&task.service_id);
    task.desired_state < TaskState::RUNNING
        && service.is_some_and(|service| is_current(service, task))
}

/// The delay of a replacement, apart from the wait for the previous task to stop. Zero if the reason for the
/// replacement is a new spec, a drained node, a move or a stall.
pub(super) fn delay(view: &View, task: &Task) -> Duration {
    // An update can start the new task before it stops the previous one.
    let before = others(view, task).max_by_key(|other| creation_order(other));
    // Without the previous task the reason is unknown. The replacement then waits as after a failure.
    let Some(before) = before else { return restart_delay(&task.spec) };
    // The mark has no effect on what follows the end of the task.
    let is_move = before.must_move && task.update_iteration != 0;
    if was_on_drained_node(view, before)
        || is_move
        || before.is_abandoned()
        || is_update(before, task)
    {
        Duration::ZERO
    } else {
        restart_backoff::delay_after(before, others(view, task))
    }
}

fn was_on_drained_node(view: &View, task: &Task) -> bool {
    view.node(&task.node_id).is_some_and(|node| is_drained(node))
}

/// Whether the replacement of a task is a restart: the task has ended by itself or was lost.
fn is_restart(view: &View, task: &Task) -> bool {
    if task.status.state > TaskState::RUNNING {
        !is_evicted(task) && !is_rejected_by_unfit_node(task)
    } else {
        !was_on_drained_node(view, task)
    }
}

/// Whether a task follows the previous one because of another spec, endpoint spec or iteration of a job. The
/// spec version is not enough, because it also changes with the number of replicas.
fn is_update(before: &Task, task: &Task) -> bool {
    let endpoint = |task: &Task| task.endpoint.as_ref().map(|endpoint| endpoint.spec.clone());
    let has_other_spec = before.spec_version != task.spec_version
        && (before.spec != task.spec
            || endpoint(before) != endpoint(task)
            || !has_same_role(Some(&before.service_annotations), Some(&task.service_annotations)));
    has_other_spec || before.job_iteration != task.job_iteration
}

/// When to examine a delayed task again, as time since this leader first saw it; `None` if its wait is over.
/// `delay` is the rest of its restart delay at that moment, and `waited` the time since.
pub(super) fn starts_after(
    view: &View,
    task: &Task,
    delay: Duration,
    waited: Duration,
) -> Option<Duration> {
    if waited < delay {
        return Some(delay);
    }
    if predecessor(view, task).is_some() {
        let is_alive =
            task.status.state <= TaskState::RUNNING && !is_node_invalid(view, &task.node_id);
        return is_alive.then_some(UNTIL_STOPPED);
    }
    let stopped = others(view, task).filter_map(|other| {
        if is_stopping(view, other) {
            return Some(UNTIL_STOPPED);
        }
        // Its node stops an evicted task, too, but the observed state stays REJECTED.
        let node = view.node(&other.node_id).filter(|node| is_evicted(other) && !is_down(node));
        node.map(|_| stop_grace_period(&other.spec).saturating_sub(time_between(other, task)))
    });
    stopped.max().filter(|stopped| waited < *stopped)
}

/// The time from the end of a task to the creation of a later one.
fn time_between(ended: &Task, created: &Task) -> Duration {
    let created = created.meta.created_at.as_ref().map_or(i128::MAX, time::nanos);
    let nanos = created.saturating_sub(last_updated(ended)).max(0);
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// The tasks that may have ended, lost their node or become ready to start.
pub(super) fn affected_tasks(view: &View, changes: &Changes) -> BTreeSet<TaskId> {
    let tasks = changes.tasks.values().filter(|change| {
        let had_started = change.before.as_deref().is_none_or(should_run);
        !had_started || !change.after.as_ref().is_some_and(|task| is_alive(view, task))
    });
    let tasks = tasks.filter_map(ObjectChange::latest);

    // After a change of leader, all nodes change twice without any effect on their tasks.
    let may_affect_tasks = |id: &NodeId| {
        changes.nodes.get(id).is_some_and(|change| {
            is_node_invalid(view, id)
                || change.is_creation_or_removal()
                || change.may_have_changed(|node| is_down(node) || is_drained(node))
                || change.after.as_ref().is_some_and(|node| node.is_engine_down())
        })
    };
    let on_nodes = changes
        .nodes
        .keys()
        .filter(|id| may_affect_tasks(id))
        .flat_map(|node| view.tasks_on_node(node));
    let on_nodes = on_nodes.filter(|task| !is_alive(view, task));

    // After a change of settings or of other nodes, tasks may have to leave drained or lost nodes at once.
    let nodes = affects_leaving(changes).then(|| view.nodes());
    let invalid = nodes
        .into_iter()
        .flatten()
        .filter(|node| is_drained(node) || is_down(node) || node.is_engine_down());
    let staying = invalid
        .flat_map(|node| view.tasks_on_node(&node.id))
        .filter(|task| is_wanted(task) || is_live(task));
    let on_nodes = on_nodes.chain(staying);

    // All tasks on such a node are examined anyway.
    let is_covered = |instance: &Instance| match instance {
        Instance::Slot(_) => false,
        Instance::Node(node) => may_affect_tasks(node),
    };
    let mut touched = BTreeSet::new();
    for task in tasks.chain(on_nodes) {
        touched.insert(task.id.clone());
        let instance = left_instance(view, task).filter(|instance| !is_covered(instance));
        let tasks = instance.map(|instance| instance.tasks(view, &task.service_id));
        let waiting = tasks.into_iter().flatten().filter(|other| is_delayed(view, other));
        touched.extend(waiting.map(|other| other.id.clone()));
    }
    touched
}

fn should_run(task: &Task) -> bool {
    is_wanted(task) && task.desired_state >= TaskState::RUNNING
}

/// Whether a task runs or is on its way there, so that this loop has no work with it. Most tasks are.
fn is_alive(view: &View, task: &Task) -> bool {
    should_run(task)
        && task.status.state <= TaskState::RUNNING
        && !is_node_invalid(view, &task.node_id)
        && !release::must_end(view, task)
}

/// Whether the tasks on drained or lost nodes must be examined again, although neither they nor their nodes have changed:
/// a setting may decide otherwise when they leave, or another node may satisfy their constraints by now.
fn affects_leaving(changes: &Changes) -> bool {
    let mut services = changes.services.values();
    let mut clusters = changes.clusters.values();

    services.any(|change| change.may_have_changed(LeavingSettings::of))
        || clusters.any(|change| change.may_have_changed(|cluster| cluster.spec.require_volumes))
        || changes.nodes.values().any(|node| is_other_node(node) || has_returned(node))
}

/// The settings of a service that decide when its tasks leave drained or lost nodes.
#[derive(PartialEq)]
struct LeavingSettings<'s> {
    constraints: &'s [String],
    starts_first: bool,
    stops_in_turns: bool,
    sticky: Option<Sticky>,
    is_singleton: bool,
    /// The mode matters only with local volumes, whose binding depends on the number of replicas.
    mode_with_volumes: Option<Mode>,
}

impl<'s> LeavingSettings<'s> {
    /// Extracts the settings that decide when tasks leave drained or lost nodes, to compare them before
    /// and after a change of the service.
    fn of(service: &'s Service) -> Self {
        let spec = service.task_spec();
        let has_local_volumes = spec.is_some_and(TaskSpec::may_have_local_volumes)
            || service.spec.binds_image_volumes();

        Self {
            constraints: service.spec_for(TaskRole::Regular).spec.constraints(),
            starts_first: starts_first(service),
            stops_in_turns: stops_in_turns(service),
            sticky: spec.map(TaskSpec::sticky),
            is_singleton: spec.is_some_and(TaskSpec::is_singleton),
            mode_with_volumes: if has_local_volumes { service.spec.mode } else { None },
        }
    }
}

/// The instance in which another task may wait for this one. Nothing waits in a deleted service. Its
/// mode is unknown, and the tasks of a global service all have slot 0.
pub(super) fn left_instance(view: &View, task: &Task) -> Option<Instance> {
    let has_left = !is_wanted(task) || view.task(&task.id).is_none();
    let service = view.service(&task.service_id).filter(|_| has_left);
    service.map(|service| Instance::of(service, task))
}

/// Stops and replaces a task if necessary. Returns false if the transaction has no capacity for it.
pub(super) fn apply(
    tx: &mut Transaction,
    id: &TaskId,
    capacity: &mut TransactionCapacity,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<bool, Error> {
    let verdict = decide_restart(tx, id, &now);
    let Some(task) = tx.task(id) else { return Ok(true) };
    let service = tx.service(&task.service_id);
    let ended = match verdict {
        RestartDecision::Ignore(_) => None,
        RestartDecision::Replace | RestartDecision::Finish => stopped(tx, task),
    };
    let next = service.filter(|_| verdict == RestartDecision::Replace).map(|service| {
        let template = TaskTemplate::new(tx, service, Some(task), now);
        let instance = Instance::of(service, task);
        let new = template.task(TaskId::random(random), &instance, TaskState::READY, now);
        // The restarts of each spec version are counted.
        let is_restart = is_restart(tx, task) && task.spec_version == new.spec_version;
        Arc::new(Task { first_attempt: new.first_attempt && !is_restart, ..new })
    });
    let written = ended.iter().chain(&next).map(AsRef::as_ref);
    if ended.is_none() {
        return Ok(true);
    }
    if !capacity.reserve(written) {
        return Ok(false);
    }
    ended.into_iter().try_for_each(|task| tx.update(task))?;
    next.into_iter().try_for_each(|task| tx.create(task))?;
    Ok(true)
}

/// Returns a task with the desired state SHUTDOWN. A released one tells its successor which node to avoid.
fn stopped(view: &View, task: &Task) -> Option<Arc<Task>> {
    let mut stopped = with_desired_state(task, TaskState::SHUTDOWN)?;
    if release::needs_other_node(view, task) {
        Arc::make_mut(&mut stopped).release(std::slice::from_ref(&task.node_id));
    }
    Some(stopped)
}

/// Starts a task whose delay has also elapsed in the speculative state. One that has failed to pull its image
/// stops instead, and the updater decides on another attempt. Returns false if the transaction has no
/// capacity for it.
pub(super) fn start(
    tx: &mut Transaction,
    id: &TaskId,
    delay: Duration,
    waited: Duration,
    capacity: &mut TransactionCapacity,
) -> Result<bool, Error> {
    let task = tx.task(id).filter(|task| is_delayed(tx, task));
    let Some(started) = task
        .filter(|task| starts_after(tx, task, delay, waited).is_none())
        .and_then(|task| match predecessor(tx, task) {
            Some(_) => with_desired_state(task, TaskState::SHUTDOWN),
            None => with_desired_state(task, started_state(tx.service(&task.service_id)?)),
        })
    else {
        return Ok(true);
    };
    if !capacity.reserve([started.as_ref()]) {
        return Ok(false);
    }
    tx.update(started)?;
    Ok(true)
}
