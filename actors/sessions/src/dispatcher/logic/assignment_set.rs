//! The assignment stream of one node: all of its tasks at first, with the secrets, configs and
//! volumes that they need, then changes. The rules are in `docs/internals/design/dispatcher.md`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use actors_placement::{
    bindings::{copies, hook_volumes, image_volumes},
    group::awaited_ports,
    kept_container::job_predecessor,
    lasting,
    linked_sources::linked_sources,
    permit::permit,
    provenance::provenance,
};
use actors_state::store::View;
use protocol::{
    id::{NodeId, TaskId, VolumeId},
    objects::{Task, TaskState},
    reason::StatusReason,
    swarm::{ComposeService, KeptVolumes, RestartPermit, TaskProvenance},
    wire::{
        self, assignment::Item, assignment_change::AssignmentAction, assignments_message::Type,
    },
};

use super::{
    payload_users::{PayloadUsers, item},
    volume_set::VolumeSet,
};

/// The most tasks whose changes one message contains.
const TASKS_MAX: usize = 100;
/// Once a message contains this much of secrets and configs, it contains no further task.
const PAYLOAD_BYTES_MAX: usize = 4 << 20;

/// The state of one assignment stream.
#[derive(Debug)]
pub(crate) struct AssignmentSet {
    node: NodeId,
    /// The tasks that the node has received, each as it was sent or in a later version that need not be
    /// sent.
    sent_tasks: BTreeMap<TaskId, Arc<Task>>,
    /// What was sent beside these tasks. Most tasks have no entry.
    sent_additions: BTreeMap<TaskId, TaskAdditions>,
    /// The secrets and configs that these tasks need.
    payload_users: PayloadUsers,
    /// The tasks that may have changed since the last message.
    changed: BTreeSet<TaskId>,
    volumes: VolumeSet,
    /// The number of messages that were sent, which is also the number of the last one.
    sent: u64,
}

impl AssignmentSet {
    /// Creates a stream that has sent no message yet.
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            node,
            sent_tasks: BTreeMap::new(),
            sent_additions: BTreeMap::new(),
            payload_users: PayloadUsers::default(),
            changed: BTreeSet::new(),
            volumes: VolumeSet::default(),
            sent: 0,
        }
    }

    /// Records that a task of the node may have changed.
    pub(crate) fn touch(&mut self, task: TaskId) {
        self.changed.insert(task);
    }

    /// Records a new version of a task. Most only repeat what the node has reported, and need no turn in the
    /// delivery queue.
    pub(crate) fn follow(&mut self, task: &Arc<Task>) {
        // The end of a task frees its secrets and configs.
        let is_live = |task: &Task| task.status.state <= TaskState::RUNNING;

        match self.sent_tasks.get_mut(&task.id) {
            Some(known)
                if is_live(known) && is_live(task) && is_unchanged_for_node(known, task) =>
            {
                known.clone_from(task);
            }
            Some(_) | None => self.touch(task.id.clone()),
        }
    }

    /// Records that a volume of the node may have changed.
    pub(crate) fn touch_volume(&mut self, volume: VolumeId) {
        self.volumes.touch(volume);
    }

    /// Records that every task and volume of the node may have changed.
    pub(crate) fn touch_all(&mut self, view: &View) {
        self.changed.extend(self.sent_tasks.keys().cloned());
        self.changed.extend(view.tasks_on_node(&self.node).map(|task| task.id.clone()));
        self.volumes.touch_all(view, &self.node);
    }

    /// Whether there may be a next message.
    pub(crate) fn is_due(&self) -> bool {
        self.sent == 0 || !self.changed.is_empty() || self.volumes.has_changes()
    }

    /// The number of tasks that the next incremental message compares.
    pub(crate) fn due_tasks(&self) -> usize {
        self.changed.len().min(TASKS_MAX)
    }

    /// Returns the next message, or `None` if no change concerns the node.
    pub(crate) fn next(&mut self, view: &View) -> Option<wire::AssignmentsMessage> {
        let (kind, changes) = if self.sent == 0 {
            self.touch_all(view);
            (Type::Complete, self.take_changes(view, usize::MAX, usize::MAX))
        } else {
            (Type::Incremental, self.take_changes(view, TASKS_MAX, PAYLOAD_BYTES_MAX))
        };
        if kind == Type::Incremental && changes.is_empty() {
            return None;
        }
        let applies_to = if self.sent == 0 { String::new() } else { self.sent.to_string() };
        self.sent += 1;
        Some(wire::AssignmentsMessage {
            r#type: kind.into(),
            applies_to,
            results_in: self.sent.to_string(),
            changes,
            log_index: view.index(),
        })
    }

    /// Records the additions that a task has now. Returns whether the node has other ones.
    fn replace_additions(&mut self, id: &TaskId, additions: Option<TaskAdditions>) -> bool {
        let sent = match &additions {
            Some(additions) => self.sent_additions.insert(id.clone(), additions.clone()),
            None => self.sent_additions.remove(id),
        };
        sent != additions
    }

    /// Returns the changes of at most `tasks_max` tasks, after those of their secrets and configs.
    /// No task follows the one with which these reach `bytes_max`.
    fn take_changes(
        &mut self,
        view: &View,
        tasks_max: usize,
        bytes_max: usize,
    ) -> Vec<wire::AssignmentChange> {
        let (mut payloads, mut tasks, mut bytes) = (BTreeMap::new(), Vec::new(), 0);
        for _ in 0..tasks_max {
            if bytes >= bytes_max {
                break;
            }
            let Some(id) = self.changed.pop_first() else { break };
            let task =
                view.task(&id).filter(|task| task.node_id == self.node && is_assigned(view, task));
            let known = match task {
                Some(task) => self.sent_tasks.insert(id.clone(), task.clone()),
                None => self.sent_tasks.remove(&id),
            };
            let after: Option<&Task> = task.map(AsRef::as_ref);
            bytes += self.payload_users.replace(known.as_deref(), after, &mut payloads, view);
            let has_new_additions =
                self.replace_additions(&id, after.and_then(|task| TaskAdditions::of(view, task)));
            match (known, task) {
                (Some(known), Some(task))
                    if !has_new_additions && is_unchanged_for_node(&known, task) => {}
                (_, Some(task)) => tasks.push((id, Some(task))),
                (Some(_), None) => tasks.push((id, None)),
                (None, None) => {}
            }
        }
        let users = &mut self.payload_users;
        let volumes = self.volumes.take_changes(view, &self.node, users, &mut payloads).into_iter();
        let volumes = volumes.map(|(action, volume)| change(action, Item::Volume(volume)));
        let payloads = payloads.into_iter().filter_map(|(payload, action)| {
            item(view, &payload, action).map(|item| change(action, item))
        });
        // Changes are large, so they are created in their final list.
        let tasks = tasks.into_iter().map(|(id, task)| {
            task.map_or_else(
                || removal(&id),
                |task| update(view, task, self.sent_additions.get(&id)),
            )
        });
        payloads.chain(volumes).chain(tasks).collect()
    }
}

/// What an assignment has beside the stored task. It follows the service, and can change while the task runs.
#[derive(Clone, Debug, Default, PartialEq)]
struct TaskAdditions {
    permit: Option<RestartPermit>,
    compose_settings: Option<Box<ComposeService>>,
    kept_volumes: Option<KeptVolumes>,
    provenance: Option<Box<TaskProvenance>>,
    linked_sources: BTreeMap<String, String>,
    job_predecessor: Option<TaskId>,
    awaited_ports: Vec<u32>,
}

impl TaskAdditions {
    /// Returns `None` for a task without any.
    fn of(view: &View, task: &Task) -> Option<Self> {
        let service = view.service(&task.service_id)?;

        // The node needs this until it removes the container.
        let kept_volumes = image_volumes::for_assignment(view, task);
        let mut additions = Self { kept_volumes, ..Self::default() };

        if task.status.state <= TaskState::RUNNING {
            additions.permit = permit(view, task);
            additions.job_predecessor = job_predecessor(view, task);
            additions.provenance = provenance(view, task).map(Box::new);
            additions.linked_sources = linked_sources(view, task);
            additions.compose_settings = service.spec.compose_settings();
        }
        if task.status.state < TaskState::RUNNING {
            additions.awaited_ports = awaited_ports(view, task);
        }
        if let Some(settings) = &mut additions.compose_settings {
            settings.hook_volumes = hook_volumes::of_hook(view, service);
        }
        (additions != Self::default()).then_some(additions)
    }
}

/// Whether the node of a task should have it. An ended task keeps its container and its log, unless its service is gone
/// and it only waits for the reaper. Commands such as `down` wait for the removal of that container.
fn is_assigned(view: &View, task: &Task) -> bool {
    let has_ended = task.status.state > TaskState::RUNNING;
    let awaits_deletion = has_ended && task.desired_state == TaskState::REMOVE;
    let is_withdrawn = awaits_deletion && view.service(&task.service_id).is_none();

    task.status.state >= TaskState::ASSIGNED && !is_withdrawn
}

/// Whether a task need not be sent again. In state ASSIGNED it is always sent, since the node has not
/// confirmed it yet. So is a task that waits for its data, because the checks of its copies may have changed.
fn is_unchanged_for_node(known: &Task, task: &Task) -> bool {
    let stops = task.desired_state > TaskState::RUNNING;
    let is_known = has_same_spec(known, task) || stops && injected_bug!(StopsUntold);
    let awaits_data = task.status.err.is(StatusReason::DataAwaited);
    let awaits_confirmation =
        lasting::confirmation_request(known) != lasting::confirmation_request(task);

    task.status.state > TaskState::ASSIGNED && is_known && !awaits_data && !awaits_confirmation
}

/// Whether two versions of a task are equal in all fields but status and bookkeeping.
fn has_same_spec(one: &Task, other: &Task) -> bool {
    let Task {
        id,
        meta: _,
        spec,
        spec_version,
        service_id,
        slot,
        node_id,
        annotations,
        service_annotations,
        service_facts,
        status: _,
        desired_state,
        networks,
        endpoint,
        log_driver,
        assigned_generic_resources,
        job_iteration,
        volumes,
        deleted_attempts: _,
        running_since: _,
        update_iteration: _,
        first_attempt: _,
        created_index: _,
        must_move: _,
    } = one;
    *id == other.id
        && *desired_state == other.desired_state
        && *spec_version == other.spec_version
        && *service_id == other.service_id
        && *slot == other.slot
        && *node_id == other.node_id
        && *job_iteration == other.job_iteration
        && *annotations == other.annotations
        && *service_annotations == other.service_annotations
        && *service_facts == other.service_facts
        && *networks == other.networks
        && *endpoint == other.endpoint
        && *log_driver == other.log_driver
        && *assigned_generic_resources == other.assigned_generic_resources
        && *volumes == other.volumes
        && (Arc::ptr_eq(spec, &other.spec) || *spec == other.spec)
}

/// Returns the assignment of a task. The checks of its local volumes are not stored with it, so they outdate no task.
fn update(view: &View, task: &Task, additions: Option<&TaskAdditions>) -> wire::AssignmentChange {
    let TaskAdditions {
        permit,
        compose_settings,
        kept_volumes,
        provenance,
        linked_sources,
        job_predecessor,
        awaited_ports,
    } = additions.cloned().unwrap_or_default();
    let mut assigned = wire::Task {
        copy_checks: copies::checks(view, task),
        restart_permit: permit.map(Box::new),
        kept_volumes: kept_volumes.map(Box::new),
        provenance,
        linked_sources,
        job_predecessor_id: job_predecessor.map(|id| id.to_string()).unwrap_or_default(),
        awaited_ports,
        ..task.into()
    };
    if let Some(settings) = compose_settings {
        assigned.compose_service.get_or_insert_default().copy_settings_from(&settings);
    }
    change(AssignmentAction::Update, Item::Task(assigned))
}

/// Returns the removal of a task, which contains only its ID.
fn removal(id: &TaskId) -> wire::AssignmentChange {
    let task = wire::Task { id: id.to_string(), ..wire::Task::default() };
    change(AssignmentAction::Remove, Item::Task(task))
}

fn change(action: AssignmentAction, item: Item) -> wire::AssignmentChange {
    let assignment = wire::Assignment { item: Some(item) };
    wire::AssignmentChange { assignment: Some(assignment), action: action.into() }
}
