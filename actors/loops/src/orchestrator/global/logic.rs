//! Which nodes lack a task of a global service or job, and which may not run one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use actors_placement::spec::satisfies_constraints;
use actors_state::store::{Changes, ObjectChange, View};
use protocol::{
    id::{NodeId, ServiceId},
    objects::{Node, Service, Task, TaskState},
    wire::node_status::State,
    workload::TaskRole,
};

use super::super::{
    instance::Instance,
    job::logic::{
        InstanceUse, affects_use, completed, is_superfluous,
        planned::{InstanceChange, PlannedInstance, new_state},
        usage,
    },
    task::{
        accepts_global_tasks, is_down, is_drained, is_global, is_job, is_other_node,
        with_desired_state,
    },
};
use crate::orchestrator::task::awaits_its_node;

/// The key of the work queue. Planned changes come first, so that they are written before more are
/// planned.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GlobalKey {
    /// A node that needs a change for one service.
    Planned(PlannedInstance),
    /// A node that may need changes for any service.
    Node(NodeId),
}

/// The IDs of all global services and jobs. A scan in portions finds those that exist at the start,
/// and store events report the others. A change of a node therefore reads no other services.
#[derive(Debug, Default)]
pub(super) struct GlobalServices {
    ids: BTreeSet<ServiceId>,
    /// The last service that the scan has read.
    last: Option<ServiceId>,
    is_complete: bool,
}

impl GlobalServices {
    /// Adds or removes a service that has changed.
    pub(super) fn update(&mut self, view: &View, id: &ServiceId) {
        if view.service(id).is_some_and(|service| is_global(service)) {
            self.ids.insert(id.clone());
        } else {
            self.ids.remove(id);
        }
    }

    /// Continues the scan, and returns whether it has read all services.
    pub(super) fn scan(&mut self, view: &View, reads_left: &mut usize) -> bool {
        while !self.is_complete && *reads_left > 0 {
            *reads_left -= 1;
            self.last = view.service_after(self.last.as_ref());
            match self.last.clone() {
                Some(id) => self.update(view, &id),
                None => self.is_complete = true,
            }
        }
        self.is_complete
    }

    /// The services that need a change on a node.
    pub(super) fn plan(
        &self,
        view: &View,
        node: &NodeId,
        reads_left: &mut usize,
    ) -> Vec<PlannedInstance> {
        let mut planned = Vec::new();
        if self.ids.is_empty() {
            return planned;
        }
        let mut tasks = BTreeMap::<_, Vec<_>>::new();
        for task in view.tasks_on_node(node) {
            *reads_left = reads_left.saturating_sub(1);
            tasks.entry(&task.service_id).or_default().push(task);
        }
        for id in &self.ids {
            *reads_left = reads_left.saturating_sub(1);
            let service = view.service(id).filter(|service| !service.pending_delete);
            let Some(service) = service else { continue };
            let tasks = tasks.remove(id).unwrap_or_default();
            if !decide_on(view, service, node, &tasks).is_empty() {
                planned.push(PlannedInstance::filled(service, Instance::Node(node.clone())));
            }
        }
        planned
    }
}

/// The nodes that a change may affect.
pub(super) fn affected_nodes(view: &View, changes: &Changes) -> BTreeSet<NodeId> {
    let nodes = changes.nodes.iter().filter(|(_, change)| affects_tasks(change));
    let tasks = changes.tasks.values().filter(|change| affects_use(change));
    let tasks = tasks.filter_map(ObjectChange::latest);
    let tasks = tasks.filter(|task| {
        let service = view.service(&task.service_id);
        !task.node_id.is_empty() && service.is_some_and(|service| is_global(service))
    });
    nodes.map(|(id, _)| id).chain(tasks.map(|task| &task.node_id)).cloned().collect()
}

/// Whether a change of a node may affect its tasks. Heartbeats and most statuses do not.
fn affects_tasks(change: &ObjectChange<Node>) -> bool {
    is_other_node(change) || change.may_have_changed(|node| node.status.state)
}

/// Whether a change may affect all nodes: a global service is new, or its spec or iteration has
/// changed.
pub(super) fn affects_all_nodes(changes: &Changes) -> bool {
    changes.services.values().any(|change| {
        change.after.as_deref().is_some_and(is_global)
            && (change.before.is_none()
                || change.may_have_changed(|service| (&service.spec, service.job_status)))
    })
}

/// Whether a node may keep its tasks of a global service.
fn may_run(service: &Service, node: &Node) -> bool {
    let spec = service.spec_for(TaskRole::Regular).spec.task.as_ref();
    !is_down(node) && !is_drained(node) && spec.is_none_or(|spec| satisfies_constraints(spec, node))
}

/// Whether a node may get a new task of a global service. Jobs only start where a task can run at
/// once.
fn accepts(service: &Service, node: &Node) -> bool {
    accepts_global_tasks(service, node) && (!is_job(service) || node.status.state() == State::Ready)
}

/// What a global service needs on a node.
pub fn decide(view: &View, service: &Service, instance: &Instance) -> InstanceChange {
    match instance {
        Instance::Node(node) => decide_on(view, service, node, &instance.tasks(view, &service.id)),
        // A global service has no slots.
        Instance::Slot(_) => InstanceChange::default(),
    }
}

/// The same with all tasks that the service has on the node.
fn decide_on(
    view: &View,
    service: &Service,
    node: &NodeId,
    tasks: &[&Arc<Task>],
) -> InstanceChange {
    let node = view.node(node);
    let may_run = node.is_some_and(|node| may_run(service, node));
    let completed = completed(service, tasks);
    let stopped = tasks.iter().filter_map(|task| {
        let is_completed = completed.is_some_and(|completed| completed.id == task.id);
        if is_superfluous(service, completed, task) {
            with_desired_state(task, TaskState::REMOVE)
        } else if service.spec.is_stopped() {
            task.stopped_with_service().map(Arc::new)
        } else if may_run
            || is_completed
            || (task.restarts().is_some() && awaits_its_node(view, task))
        {
            None
        } else {
            with_desired_state(task, TaskState::SHUTDOWN)
        }
    });
    let is_free = node.is_some_and(|node| accepts(service, node))
        && usage(service, tasks) == InstanceUse::Free;
    InstanceChange {
        stopped: stopped.collect(),
        missing: is_free.then(|| new_state(view, service, tasks)),
    }
}
