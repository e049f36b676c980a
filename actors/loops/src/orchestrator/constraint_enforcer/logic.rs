//! Which tasks their node can no longer run, and which stalled tasks may leave it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use actors_placement::{
    pull::only_pulls,
    singleton::is_singleton,
    spec::satisfies_constraints,
    stall::{awaits_release, plan_release},
};
use actors_state::{
    reconciler::TransactionCapacity,
    store::{Changes, Error, ObjectChange, Transaction, View},
};
use prost_types::Timestamp;
use protocol::{
    id::{NodeId, TaskId},
    objects::{Node, Service, Task, TaskState, TaskStatus},
    reason::{Sentence, StatusReason},
    wire::{
        GenericResource, Placement, TaskSpec, generic_resource::Resource, node_spec::Availability,
    },
};

use super::super::{
    task::{is_other_node, is_wanted},
    time,
};

const ERROR: &str = "assigned node no longer meets constraints";

/// The engine label that tells why a node cannot use its engine, and how the text begins if the
/// engine does not answer.
const ENGINE: &str = "swarm.engine";
const UNREACHABLE: &str = "unreachable";

/// A kind of resource. A node offers an amount of it, and its tasks reserve parts of that.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ResourceKind<'r> {
    NanoCpus,
    MemoryBytes,
    /// A generic resource that is counted.
    Counted(&'r str),
    /// One of the named generic resources of a kind.
    Named(&'r str, &'r str),
}

/// The tasks that a node can no longer run.
#[derive(Debug, Default)]
pub(super) struct MisplacedTasks<'v> {
    /// Those whose constraints it does not satisfy.
    pub(super) disallowed: Vec<&'v Arc<Task>>,
    /// Those for which the tasks before them leave too few resources.
    pub(super) crowded_out: Vec<&'v Arc<Task>>,
}

/// The nodes that may no longer be able to run all of their tasks.
pub(super) fn affected_nodes(view: &View, changes: &Changes) -> BTreeSet<NodeId> {
    let nodes = changes.nodes.iter().filter(|(_, node)| is_other_node(node)).map(|(id, _)| id);
    let tasks = changes.tasks.values();
    let tasks = tasks.filter_map(|task| task.before.as_ref().zip(task.after.as_ref()));
    let assigned = tasks.filter(|(before, after)| {
        before.status.state < TaskState::ASSIGNED && after.status.state >= TaskState::ASSIGNED
    });
    // The scheduler may assign a task just before it receives a change of the node. The node is
    // then newer than the pending task that the scheduler has read.
    let assigned = assigned.filter(|(before, after)| {
        let node = view.node(&after.node_id);
        node.is_some_and(|node| node.meta.version > before.meta.version)
    });
    // Only the former constraints of its service may have allowed a task. If the service returns
    // to the spec of that task, the updater does not replace it.
    let services = changes.services.iter().filter(|(_, service)| has_other_placement(service));
    let of_services = services.flat_map(|(id, _)| view.tasks_of_service(id));
    let changed = changes.tasks.values().filter_map(|task| task.after.as_ref());
    let stalled = changed.filter(|task| task.is_stalled());
    let tasks = assigned.map(|(_, after)| after).chain(of_services).chain(stalled);
    nodes.chain(tasks.map(|task| &task.node_id)).cloned().collect()
}

fn has_other_placement(change: &ObjectChange<Service>) -> bool {
    change.may_have_changed(|service| service.task_spec().map(|spec| &spec.placement))
}

/// The tasks on a node that it can no longer run. Each task needs what the tasks before it leave,
/// except one that only pulls its image: it may have the room of the task that it replaces.
pub(super) fn misplaced<'v>(view: &'v View, id: &NodeId) -> MisplacedTasks<'v> {
    let mut misplaced = MisplacedTasks::default();
    let node = view.node(id).filter(|node| node.spec.availability() == Availability::Active);
    let Some(node) = node else { return misplaced };
    let offered = node.description.as_ref().and_then(|known| known.resources.as_ref());
    let offered = offered
        .into_iter()
        .flat_map(|offered| amounts(offered.nano_cpus, offered.memory_bytes, &offered.generic));
    let mut free: BTreeMap<_, _> = offered.collect();
    let has_node =
        |task: &Task| (TaskState::ASSIGNED..=TaskState::RUNNING).contains(&task.status.state);
    for task in view.tasks_on_node(id).filter(|task| has_node(task) && is_wanted(task)) {
        if !is_allowed(view, task, node) {
            misplaced.disallowed.push(task);
        } else if !only_pulls(task) && !reserve(&mut free, task) {
            misplaced.crowded_out.push(task);
        }
    }
    misplaced
}

/// Whether a node satisfies the constraints of a task: its own, or the current ones of its service.
/// If it satisfies only its own, the task is outdated, and the updater replaces it at its own pace.
fn is_allowed(view: &View, task: &Task, node: &Node) -> bool {
    let service = view.service(&task.service_id).and_then(|service| service.task_spec());
    satisfies(&task.spec, node) || service.is_some_and(|spec| satisfies(spec, node))
}

/// Whether a node satisfies the constraints of a spec. Without an answer of its engine, it may not
/// know the labels of that engine, so constraints on these do not count.
fn satisfies(spec: &TaskSpec, node: &Node) -> bool {
    let engine = node.description.as_ref().and_then(|known| known.engine.as_ref());
    let status = engine.and_then(|engine| engine.labels.get(ENGINE));
    if !status.is_some_and(|status| status.starts_with(UNREACHABLE)) {
        return satisfies_constraints(spec, node);
    }
    let constraints = spec.placement.iter().flat_map(|placement| &placement.constraints);
    let is_on_engine =
        |text: &str| text.trim_start().to_ascii_lowercase().starts_with("engine.labels.");
    let constraints = constraints.filter(|text| !is_on_engine(text)).cloned().collect();
    let placement = Some(Placement { constraints, ..Placement::default() });
    satisfies_constraints(&TaskSpec { placement, ..TaskSpec::default() }, node)
}

/// Takes the reservations of a task from the free resources. If they do not fit, it takes nothing
/// and returns false.
fn reserve<'v>(free: &mut BTreeMap<ResourceKind<'v>, i64>, task: &'v Task) -> bool {
    let asked = task.spec.resources.as_ref().and_then(|asked| asked.reservations.as_ref());
    let (nano_cpus, memory_bytes) =
        asked.map_or((0, 0), |asked| (asked.nano_cpus, asked.memory_bytes));
    let reserved: Vec<_> =
        amounts(nano_cpus, memory_bytes, &task.assigned_generic_resources).collect();
    let fits = reserved
        .iter()
        .all(|(kind, amount)| *amount <= free.get(kind).copied().unwrap_or_default());
    for (kind, amount) in reserved.into_iter().filter(|_| fits) {
        let left = free.entry(kind).or_default();
        *left = left.saturating_sub(amount);
    }
    fits
}

fn amounts(
    nano_cpus: i64,
    memory_bytes: i64,
    generic: &[GenericResource],
) -> impl Iterator<Item = (ResourceKind<'_>, i64)> {
    let generic = generic.iter().filter_map(|generic| {
        Some(match generic.resource.as_ref()? {
            Resource::DiscreteResourceSpec(counted) => {
                (ResourceKind::Counted(&counted.kind), counted.value)
            }
            Resource::NamedResourceSpec(named) => {
                (ResourceKind::Named(&named.kind, &named.value), 1)
            }
        })
    });
    [(ResourceKind::NanoCpus, nano_cpus), (ResourceKind::MemoryBytes, memory_bytes)]
        .into_iter()
        .chain(generic)
}

/// Rejects the tasks that their node can no longer run; those that it lacks resources for only if
/// `is_shortage_lasting`. Returns false if the transaction has no capacity for all of them.
pub(super) fn reject(
    tx: &mut Transaction,
    node: &NodeId,
    is_shortage_lasting: bool,
    now: Timestamp,
    capacity: &mut TransactionCapacity,
) -> Result<bool, Error> {
    let MisplacedTasks { disallowed, crowded_out } = misplaced(tx, node);
    let crowded_out = crowded_out.into_iter().filter(|_| is_shortage_lasting);
    let misplaced: Vec<_> = disallowed.into_iter().chain(crowded_out).cloned().collect();

    for task in misplaced {
        // A singleton is only told to stop: its successor must wait until the node reports the end.
        let task = if is_singleton(tx, &task) {
            Task { desired_state: TaskState::SHUTDOWN, ..Task::clone(&task) }
        } else {
            rejected(&task, now)
        };
        if !capacity.reserve([&task]) {
            return Ok(false);
        }
        tx.update(task)?;
    }
    Ok(true)
}

/// The stalled tasks of a node that another node can run, each with the nodes that its successor avoids.
pub(super) type PlannedReleases = BTreeMap<TaskId, Vec<NodeId>>;

/// Whether a node has a stalled task that would leave if another node could run it.
pub(super) fn has_stalled_tasks(view: &View, node: &NodeId) -> bool {
    view.tasks_on_node(node).any(|task| awaits_release(view, task))
}

/// Looks for other nodes for the stalled tasks of a node. This may read all nodes, so it is done outside transactions.
pub(super) fn plan_releases(view: &View, node: &NodeId, now: Timestamp) -> PlannedReleases {
    let mut releases = PlannedReleases::new();
    for task in view.tasks_on_node(node).filter(|task| awaits_release(view, task)) {
        let age = time::elapsed(&task.meta.created_at.unwrap_or(now), &now);
        if let Some(tried_nodes) = plan_release(view, task, age) {
            releases.insert(task.id.clone(), tried_nodes);
        }
    }
    releases
}

/// Releases those of the tasks that are still stalled. Returns false if the transaction has no capacity for all.
pub(super) fn release(
    tx: &mut Transaction,
    releases: &PlannedReleases,
    capacity: &mut TransactionCapacity,
) -> Result<bool, Error> {
    for (id, tried_nodes) in releases {
        let Some(task) = tx.task(id).filter(|task| awaits_release(tx, task)) else { continue };
        let mut task = Task::clone(task);
        task.release(tried_nodes);

        if !capacity.reserve([&task]) {
            return Ok(false);
        }
        tx.update(task)?;
    }
    Ok(true)
}

fn rejected(task: &Task, now: Timestamp) -> Task {
    let status = TaskStatus {
        state: TaskState::REJECTED,
        message: Sentence::of(StatusReason::Evicted),
        err: ERROR.into(),
        timestamp: Some(now),
        applied_at: Some(now),
        ..task.status.clone()
    };
    Task { status, ..task.clone() }
}
