//! The state on which the scheduler bases its decisions: the relevant part of the committed store,
//! and the assignments that are not committed yet.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Instant,
};

use actors_state::store::{Changes, ObjectChange, View, project_key, state_key};
use protocol::{
    id::{NodeId, TaskId, VolumeId},
    objects::{List, Service, Task, TaskState},
    swarm::{UnfinishedRestore, VolumeRecord},
    wire::{GenericResource, VolumeAttachment},
};

use super::{
    abandoned::AbandonedTasks,
    decision::{SchedulingDecision, SchedulingOutcome, UnusedVolume},
    engine_waits::EngineWaits,
    equivalence_class::EquivalenceClass,
    failures::Failures,
    load::LoadProgress,
    node_set::{Load, NodeSet, TaskUsage, counts, is_active},
    predecessors::Predecessors,
    queue::{SchedulingQueue, is_pending},
    side::encrypts_networks,
    volumes::Volumes,
};
use crate::pull::predecessor;

/// The state on which decisions are based. It is updated with each change and equals the result of
/// a complete scan of the store and the in-flight assignments (SCHED-5).
#[derive(Default)]
pub struct SchedulerState {
    pub(super) nodes: NodeSet,
    pub(super) queue: SchedulingQueue,
    pub(super) failures: Failures,
    pub(super) volumes: Volumes,
    /// Assignments that no committed view contains yet.
    pub(super) in_flight: BTreeMap<TaskId, InFlightAssignment>,
    /// Tasks that never had a node and are no longer needed.
    pub(super) unwanted: BTreeMap<TaskId, Arc<Task>>,
    /// Tasks with local volumes that have just ended. Their room is kept for their successors.
    pub(super) vacated: Vec<Arc<Task>>,
    pub(super) predecessors: Predecessors,
    pub(super) abandoned: AbandonedTasks,
    pub(super) engine_waits: EngineWaits,
    /// Volumes that may be published on nodes where no task uses them.
    pub(super) released: BTreeSet<VolumeId>,
    /// Whether a node, a volume or the spec of a service has changed, or a volume was released. All
    /// tasks are then due.
    pub(super) has_new_room: bool,
    /// Whether a node has got a task since the reasons of the waiting tasks were checked.
    pub(super) has_less_room: bool,
    /// The nodes whose tasks have released resources. Only the tasks that this affects are due.
    pub(super) freed: BTreeSet<NodeId>,
    pub(super) view: View,
    pub(super) load: LoadProgress,
    /// Whether tasks wait until the nodes were asked for their volumes. A state that only computes
    /// a plan does not wait, because no search is started for its tasks.
    pub(super) needs_searches: bool,
}

/// An assignment that is not committed yet.
#[derive(Debug)]
pub(super) struct InFlightAssignment {
    /// The version of the task on which the decision is based.
    pub(super) version: u64,
    pub(super) kind: Arc<EquivalenceClass>,
    pub(super) node: NodeId,
    pub(super) generic: List<GenericResource>,
    pub(super) volumes: List<VolumeAttachment>,
}

impl InFlightAssignment {
    /// Whether a committed task has this assignment and still uses it.
    fn is_kept(&self, task: &Task) -> bool {
        task.node_id == self.node
            && counts(task)
            && is_active(task)
            && task.assigned_generic_resources == self.generic
            && task.volumes == self.volumes
    }

    pub(super) fn usage(&self) -> TaskUsage<'_> {
        TaskUsage::for_class(&self.kind, &self.generic)
    }
}

impl SchedulerState {
    /// Returns the empty state for the scheduler of a leader. It lets a task with a new local volume wait
    /// until the nodes were asked for existing copies. The default state does not wait, because it only
    /// previews placements.
    pub fn of_leader() -> Self {
        Self { needs_searches: true, ..Self::default() }
    }

    /// Applies committed changes; `now` is the time of the failures among them.
    pub fn apply_changes(&mut self, view: View, changes: &Changes, now: Instant) {
        self.has_new_room |= !changes.nodes.is_empty() || !changes.volumes.is_empty();
        self.follow_settings_and_records(&view, changes);
        // After a rollback, superseded tasks are up to date again.
        self.has_new_room |= changes.services.values().any(has_other_spec);

        for (id, touched) in &changes.tasks {
            self.follow_task(&view, id, touched, now);
        }
        for (id, touched) in &changes.nodes {
            if !self.load.has_node(id) {
                // The node is not loaded yet.
                continue;
            }
            if touched.before.is_none() || touched.after.is_none() {
                self.predecessors.split_on(&mut self.nodes, id);
            }
            match &touched.after {
                Some(node) => {
                    if self.nodes.put(node.clone()) {
                        self.add_node_tasks(&view, id);
                    }
                }
                None => self.nodes.remove(id),
            }
        }
        for (id, touched) in &changes.volumes {
            match &touched.after {
                Some(volume) => self.volumes.put(volume.clone()),
                None => self.volumes.remove(id),
            }
            self.released.insert(id.clone());
        }

        self.engine_waits.forget_ended(&view);
        self.view = view;
        self.follow_vacated(changes);
        self.join_predecessors();
        if std::mem::take(&mut self.has_new_room) {
            self.queue.all_due();
            self.freed.clear();
        } else if !self.freed.is_empty() && !self.queue.has_tasks() {
            // The check reads all classes, and most changes free nothing.
            self.freed.clear();
        }
    }

    /// Schedules the pending tasks for evaluation that depend on a changed setting of the cluster,
    /// or on a changed record of a local volume.
    fn follow_settings_and_records(&mut self, new_view: &View, changes: &Changes) {
        let has_cluster_changed = !changes.clusters.is_empty();
        // Encryption changes which nodes can run a task. `has_new_room` makes all pending tasks
        // due.
        if has_cluster_changed && encrypts_networks(new_view) != encrypts_networks(&self.view) {
            self.has_new_room = true;
        }

        // The cluster spec says whether tasks wait for their local volumes by default. A changed
        // record may end a wait: the nodes have reported their copies, or a move or export has
        // finished. `state_key` also matches the bindings and the records of copies.
        let is_record = |id| state_key::<VolumeRecord>(id).or(project_key(id)).is_some();
        if has_cluster_changed || changes.resources.keys().any(is_record) {
            self.queue.bound.all_due();
        }

        // Global tasks wait for a restore too. Their reason also changes when its hold ends, which is in a record.
        let has_marks = self.view.states::<UnfinishedRestore>("").next().is_some();
        self.has_new_room |= has_marks && changes.resources.keys().any(is_record);

        // After a restore of the managers, they also wait for the survey in the record of their project.
        let has_project_changed = changes.resources.keys().any(|id| project_key(id).is_some());
        self.has_new_room |= has_project_changed && new_view.is_after_restore();
    }

    /// Applies the change of one task.
    fn follow_task(
        &mut self,
        view: &View,
        id: &TaskId,
        touched: &ObjectChange<Task>,
        now: Instant,
    ) {
        let (before, after) = (touched.before.as_deref(), touched.after.as_ref());
        let is_here = self.load.has_task(id);
        if let (Some(before), Some(after)) = (before, after) {
            self.failures.record(before, after, now);
        }
        self.abandoned.follow(before, touched.after.as_deref());
        self.predecessors.split(&mut self.nodes, id);
        after.into_iter().for_each(|task| self.predecessors.note(task));
        if let Some(assignment) = self.in_flight.remove(id) {
            if is_here && after.is_some_and(|task| assignment.is_kept(task)) {
                return;
            }
            // The task did not get this assignment, or it will count when it is loaded.
            self.release(id, &assignment);
        } else if let Some(before) = before.filter(|_| is_here) {
            self.queue.remove(before);
            self.unwanted.remove(id);
        }
        if !is_here {
            return;
        }
        if let Some(after) = after {
            Self::enqueue(&mut self.queue, &mut self.unwanted, view, after);
        }
        if let (Some(before), Some(after)) = (before, after)
            && takes_the_same(before, after)
        {
            return;
        }
        let (before, after) =
            (before.filter(|task| counts(task)), after.filter(|task| counts(task)));
        if let Some(before) = before {
            self.has_new_room |= self.nodes.remove_share(&before.node_id, &TaskUsage::of(before));
            if self.volumes.release(id, &before.volumes) {
                self.released.extend(before.volumes.iter().map(|one| one.id.as_str().into()));
            }
        }
        if let Some(after) = after {
            self.nodes.add(&after.node_id, &TaskUsage::of(after));
            self.has_less_room = true;
            self.volumes.reserve_for(after);
        }
        if let Some(before) = before
            && after.is_none_or(|task| !is_active(task))
        {
            self.freed.insert(before.node_id.clone());
            // Other nodes may be able to use a volume now.
            self.has_new_room |= !before.volumes.is_empty();
        }
    }

    /// Pairs the new replacements with their running predecessors.
    pub(super) fn join_predecessors(&mut self) {
        if self.is_loaded() {
            self.predecessors.join(&self.view, &mut self.nodes, &mut self.freed);
        }
    }

    /// Counts the tasks and in-flight assignments of a new node.
    fn add_node_tasks(&mut self, view: &View, id: &NodeId) {
        let here = view.tasks_on_node(id).filter(|task| self.load.has_task(&task.id));
        for task in here.filter(|task| counts(task)) {
            self.nodes.add(id, &TaskUsage::of(task));
        }
        if self.load.counts_in_flight() {
            for assignment in self.in_flight.values().filter(|assignment| assignment.node == *id) {
                self.nodes.add(id, &assignment.usage());
            }
        }
    }

    pub(super) fn enqueue(
        queue: &mut SchedulingQueue,
        unwanted: &mut BTreeMap<TaskId, Arc<Task>>,
        view: &View,
        task: &Arc<Task>,
    ) {
        if is_unwanted(view, task) {
            unwanted.insert(task.id.clone(), task.clone());
            return;
        }
        queue.insert(view, task);
        // The error says that no node has room beside the running tasks.
        if let Some(old) = predecessor(view, task)
            && is_pending(task)
            && !task.status.err.is_empty()
        {
            queue.insert_substitute(task, &old.node_id);
        }
    }

    /// Queues the task of a decision again that was not written.
    pub fn requeue(&mut self, decision: &SchedulingDecision) {
        let id = &decision.task.id;
        let version = decision.task.meta.version;
        match &decision.outcome {
            SchedulingOutcome::Assigned { .. } => {
                // Another change of the task has been applied already, or arrives later.
                if self.in_flight.get(id).is_none_or(|assignment| assignment.version != version) {
                    return;
                }
                let assignment = self.in_flight.remove(id).expect("just seen");
                self.release(id, &assignment);
            }
            SchedulingOutcome::Pending { .. } | SchedulingOutcome::Shutdown => {}
        }
        let view = self.view.clone();
        let is_free = self.load.has_task(id) && !self.in_flight.contains_key(id);
        if let Some(task) = view.task(id).filter(|_| is_free) {
            self.queue.remove(task);
            Self::enqueue(&mut self.queue, &mut self.unwanted, &view, task);
        }
    }

    fn release(&mut self, id: &TaskId, assignment: &InFlightAssignment) {
        if !self.load.counts_in_flight() {
            return;
        }
        self.has_new_room |= self.nodes.remove_share(&assignment.node, &assignment.usage());
        self.has_new_room |= self.volumes.release(id, &assignment.volumes);
        self.freed.insert(assignment.node.clone());
    }

    /// Queues volumes again that were not unpublished.
    pub fn requeue_volumes(&mut self, unused: Vec<UnusedVolume>) {
        self.released.extend(unused.into_iter().map(|unused| unused.volume));
    }

    /// Removes expired failures.
    pub fn forget_old_failures(&mut self, now: Instant) {
        // The ranks of these nodes may still contain the removed failures.
        for node in self.failures.expire(now) {
            if let Some(index) = self.nodes.index_of(&node) {
                self.nodes.mark_changed(index);
            }
        }
    }

    /// Whether there is nothing to decide.
    pub fn is_idle(&self) -> bool {
        let has_nothing = self.unwanted.is_empty() && self.released.is_empty();
        let is_decided = !self.has_new_room && self.freed.is_empty() && self.queue.is_idle();
        let may_have_stale_reason = || self.has_less_room && self.queue.has_waiting_class();
        has_nothing && is_decided && self.is_loaded() && !may_have_stale_reason()
    }

    /// Panics if the state differs from a complete scan of the store.
    pub fn verify(&self) {
        if !self.is_loaded() {
            return;
        }
        let (mut fresh, mut volumes) = (build_node_set(&self.view), Volumes::of(&self.view));
        for (id, assignment) in &self.in_flight {
            fresh.add(&assignment.node, &assignment.usage());
            volumes.reserve(id, &assignment.node, &assignment.kind, &assignment.volumes);
        }
        self.predecessors.subtract_overlaps(&mut fresh);
        assert_eq!(self.volumes, volumes, "volumes have the users that the store says");
        let loads = |places: &NodeSet| -> BTreeMap<NodeId, Load> {
            places.all().map(|place| (place.node.id.clone(), place.load.clone())).collect()
        };
        assert_eq!(loads(&self.nodes), loads(&fresh), "nodes have what the store says");
    }
}

/// All nodes of a store, with the usage of their tasks.
pub(super) fn build_node_set(view: &View) -> NodeSet {
    let mut places = NodeSet::default();
    for node in view.nodes() {
        places.put(node.clone());
    }
    for task in view.tasks().filter(|task| counts(task)) {
        places.add(&task.node_id, &TaskUsage::of(task));
    }
    places
}

/// Whether an existing service has another spec than before.
fn has_other_spec(ObjectChange { before, after, .. }: &ObjectChange<Service>) -> bool {
    let services = before.as_ref().zip(after.as_ref());
    services.is_some_and(|(before, after)| before.spec_version != after.spec_version)
}

/// Whether a task uses exactly the same resources as before.
fn takes_the_same(before: &Task, after: &Task) -> bool {
    counts(before) == counts(after)
        && (!counts(after)
            || (before.node_id == after.node_id
                && is_active(before) == is_active(after)
                && before.assigned_generic_resources == after.assigned_generic_resources
                && before.volumes == after.volumes
                && before.endpoint == after.endpoint
                && before.networks == after.networks
                && (Arc::ptr_eq(&before.spec, &after.spec) || before.spec == after.spec)))
}

/// Whether a pending task without a node is no longer needed, because its service has a newer spec.
fn is_unwanted(view: &View, task: &Task) -> bool {
    task.node_id.is_empty()
        && task.status.state == TaskState::PENDING
        && task.desired_state >= TaskState::SHUTDOWN
        && view.service(&task.service_id).is_some_and(|service| {
            service.spec_version.zip(task.spec_version).is_some_and(|(new, own)| new > own)
        })
}
