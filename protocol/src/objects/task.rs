//! Tasks in a compact form: a cluster has up to a million of them.

use std::{
    borrow::Cow,
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::Arc,
};

use prost_types::Timestamp;

use super::{List, Meta, SharedNodeId};
use crate::{
    id::{NodeId, ServiceId, TaskId},
    reason::Sentence,
    swarm::ComposeService,
    wire,
};

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// The observed or desired state of a task, as its wire number. The number only increases during
/// the lifecycle of a task. Numbers without a name are preserved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TaskState(i32);

macro_rules! states {
    ($($(#[$doc:meta])* $name:ident = $state:ident,)*) => {
        impl TaskState {
            $($(#[$doc])* pub const $name: Self = Self(wire::TaskState::$state as i32);)*
        }
    };
}

states! {
    /// Created by an orchestrator.
    NEW = New,
    /// Allocated; waits for a node.
    PENDING = Pending,
    /// Assigned to a node.
    ASSIGNED = Assigned,
    /// Accepted by the node's agent.
    ACCEPTED = Accepted,
    /// The node prepares it.
    PREPARING = Preparing,
    /// Prepared; can be started.
    READY = Ready,
    /// Is being started.
    STARTING = Starting,
    /// Runs.
    RUNNING = Running,
    /// Ended with success.
    COMPLETE = Complete,
    /// Was stopped on request.
    SHUTDOWN = Shutdown,
    /// Failed at or after its start.
    FAILED = Failed,
    /// Could not be started.
    REJECTED = Rejected,
    /// Only a desired state: stop the task, then delete it.
    REMOVE = Remove,
    /// Its node is lost.
    ORPHANED = Orphaned,
}

impl TaskState {
    /// The number on the wire.
    pub fn number(self) -> i32 {
        self.0
    }

    /// The name on the wire, if it has one.
    pub fn name(self) -> Option<&'static str> {
        wire::TaskState::try_from(self.0).ok().map(|state| state.as_str_name())
    }
}

impl From<i32> for TaskState {
    fn from(number: i32) -> Self {
        Self(number)
    }
}

impl fmt::Display for TaskState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => formatter.pad(name),
            None => write!(formatter, "{}", self.0),
        }
    }
}

/// The observed state of a task.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TaskStatus {
    /// When the node observed the state.
    pub timestamp: Option<Timestamp>,
    /// The state.
    pub state: TaskState,
    /// The step that led to the state.
    pub message: Sentence,
    /// The error; empty if there was none.
    pub err: Sentence,
    /// Container id, PID and exit code, as the executor reports them.
    pub container: Option<Arc<wire::ContainerStatus>>,
    /// The ports that are open on the node.
    pub port_status: Option<Arc<wire::PortStatus>>,
    /// The leader that stored the status.
    pub applied_by: SharedNodeId,
    /// When the leader stored it.
    pub applied_at: Option<Timestamp>,
}

impl From<wire::TaskStatus> for TaskStatus {
    fn from(status: wire::TaskStatus) -> Self {
        let message = status.message_sentence();
        let err = status.error_sentence();
        let container = status.runtime_status.map(|status| match status {
            wire::task_status::RuntimeStatus::Container(container) => Arc::new(container),
        });
        Self {
            timestamp: status.timestamp,
            state: status.state.into(),
            message,
            err,
            container,
            port_status: status.port_status.map(Arc::new),
            applied_by: status.applied_by.as_str().into(),
            applied_at: status.applied_at,
        }
    }
}

impl From<&TaskStatus> for wire::TaskStatus {
    fn from(status: &TaskStatus) -> Self {
        Self {
            timestamp: status.timestamp,
            state: status.state.number(),
            message: status.message.to_string(),
            err: status.err.to_string(),
            recorded_message_reason: status.message.recorded_reason(),
            recorded_error_reason: status.err.recorded_reason(),
            runtime_status: status
                .container
                .as_deref()
                .map(|container| wire::task_status::RuntimeStatus::Container(container.clone())),
            port_status: status.port_status.as_deref().cloned(),
            applied_by: status.applied_by.as_str().to_owned(),
            applied_at: status.applied_at,
        }
    }
}

/// One unit of work on one node; it is never moved, only replaced.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Task {
    /// The id.
    pub id: TaskId,
    /// The store's metadata.
    pub meta: Meta,
    /// The task's spec; shared by all tasks of one version of a service.
    pub spec: Arc<wire::TaskSpec>,
    /// The version of the service spec that the task was created from.
    pub spec_version: Option<u64>,
    /// The service; empty for a task without one.
    pub service_id: ServiceId,
    /// The slot, counted from 1, and from 0 in a replicated job. See [`Self::has_slot`].
    pub slot: u64,
    /// The assigned node; empty before the assignment.
    pub node_id: NodeId,
    /// The task's own name and labels; usually none.
    pub annotations: Option<Arc<wire::Annotations>>,
    /// Name and labels of the service when the task was created.
    pub service_annotations: Arc<wire::Annotations>,
    /// The facts of the service when the task was created; usually none. See [`Self::facts`].
    pub service_facts: Option<Arc<ComposeService>>,
    /// The observed state.
    pub status: TaskStatus,
    /// The desired state; managers never lower it.
    pub desired_state: TaskState,
    /// The attached networks, with the task's addresses.
    pub networks: List<wire::NetworkAttachment>,
    /// The endpoint of the service.
    pub endpoint: Option<Arc<wire::Endpoint>>,
    /// The driver that receives the task's output.
    pub log_driver: Option<Arc<wire::Driver>>,
    /// The generic resources of the node that are assigned to the task.
    pub assigned_generic_resources: List<wire::GenericResource>,
    /// The job iteration that the task belongs to; usually none.
    pub job_iteration: Option<Arc<u64>>,
    /// The volumes that were chosen for its mounts.
    pub volumes: List<wire::VolumeAttachment>,
    /// How many tasks of the same slot and spec version have been deleted from the history, by
    /// creation time in nanoseconds since 1970; usually none. 0 stands for a first attempt.
    pub deleted_attempts: Option<Arc<BTreeMap<i64, u64>>>,
    /// When a leader first stored the state RUNNING, in nanoseconds since 1970; 0 before.
    pub running_since: i64,
    /// The update iteration of the service if an update has created the task; the highest number if
    /// it has taken the place of a task on a drained node; 0 if neither.
    pub update_iteration: u32,
    /// Whether the task replaces none that ended by itself or was lost. The restart policy counts the
    /// other tasks. Only set if it limits their number.
    pub first_attempt: bool,
    /// The index of the log at which the task was created; 0 for tasks of earlier releases.
    pub created_index: u64,
    /// Whether the task moves to another node, as one on a drained node does.
    pub must_move: bool,
}

/// Whether a task has a slot. Replicated jobs count theirs from 0, which is also the slot of a task
/// without one. Their first task differs by its own name, `<service>.0.<id>`.
fn has_slot(slot: u64, own: Option<&wire::Annotations>, service: &str, id: &str) -> bool {
    slot != 0 || own.is_some_and(|own| own.name == name_in_slot_zero(service, id))
}

fn name_in_slot_zero(service: &str, id: &str) -> String {
    format!("{service}.0.{id}")
}

impl wire::Task {
    /// Whether the task fills a slot. A task of a global service or job has none.
    pub fn has_slot(&self) -> bool {
        let service = self.service_annotations.as_ref().map_or("", |service| &service.name);
        has_slot(self.slot, self.annotations.as_ref(), service, &self.id)
    }
}

impl Task {
    /// Whether the task fills a slot. A task of a global service or job has none.
    pub fn has_slot(&self) -> bool {
        let service = &self.service_annotations.name;
        has_slot(self.slot, self.annotations.as_deref(), service, self.id.as_str())
    }

    /// Returns the annotations that mark a task as the one in slot 0 of a replicated job.
    pub fn slot_zero_annotations(service: &str, id: &TaskId) -> Arc<wire::Annotations> {
        let name = name_in_slot_zero(service, id.as_str());
        Arc::new(wire::Annotations { name, ..Default::default() })
    }

    /// The task's own name, or else `<service>.<slot>.<id>`, with the node id instead of a missing slot.
    pub fn name(&self) -> Cow<'_, str> {
        match &self.annotations {
            Some(own) if !own.name.is_empty() => Cow::Borrowed(&own.name),
            Some(_) | None => {
                let (service, id) = (&self.service_annotations.name, &self.id);
                Cow::Owned(match self.slot {
                    0 => format!("{service}.{}.{id}", self.node_id),
                    slot => format!("{service}.{slot}.{id}"),
                })
            }
        }
    }
}

impl From<wire::Task> for Task {
    fn from(task: wire::Task) -> Self {
        let empty = wire::Annotations::default();
        let service_facts = task.facts_to_store().map(Arc::new);
        Self {
            id: task.id.into(),
            meta: task.meta.into(),
            spec: Arc::new(task.spec.unwrap_or_default()),
            spec_version: task.spec_version.map(|version| version.index),
            service_id: task.service_id.into(),
            slot: task.slot,
            node_id: task.node_id.into(),
            annotations: task.annotations.filter(|own| *own != empty).map(Arc::new),
            service_annotations: Arc::new(task.service_annotations.unwrap_or_default()),
            service_facts,
            status: task.status.unwrap_or_default().into(),
            desired_state: task.desired_state.into(),
            networks: task.networks.into(),
            endpoint: task.endpoint.map(Arc::new),
            log_driver: task.log_driver.map(Arc::new),
            assigned_generic_resources: task.assigned_generic_resources.into(),
            job_iteration: task.job_iteration.map(|version| Arc::new(version.index)),
            volumes: task.volumes.into(),
            deleted_attempts: Some(task.deleted_attempts)
                .filter(|attempts| !attempts.is_empty())
                .map(Arc::new),
            running_since: task.running_since.as_ref().map_or(0, unix_nanos),
            update_iteration: task.update_iteration,
            first_attempt: task.first_attempt,
            created_index: task.created_index,
            must_move: task.must_move,
        }
    }
}

impl From<&Task> for wire::Task {
    fn from(task: &Task) -> Self {
        let version = |index: Option<u64>| index.map(|index| wire::Version { index });
        Self {
            id: task.id.as_str().to_owned(),
            meta: Some(task.meta.into()),
            spec: Some((*task.spec).clone()),
            spec_version: version(task.spec_version),
            service_id: task.service_id.as_str().to_owned(),
            slot: task.slot,
            node_id: task.node_id.as_str().to_owned(),
            annotations: Some(task.annotations.as_deref().cloned().unwrap_or_default()),
            service_annotations: Some((*task.service_annotations).clone()),
            status: Some((&task.status).into()),
            desired_state: task.desired_state.number(),
            networks: task.networks.to_vec(),
            endpoint: task.endpoint.as_deref().cloned(),
            log_driver: task.log_driver.as_deref().cloned(),
            assigned_generic_resources: task.assigned_generic_resources.to_vec(),
            job_iteration: version(task.job_iteration.as_deref().copied()),
            volumes: task.volumes.to_vec(),
            deleted_attempts: task.deleted_attempts.as_deref().cloned().unwrap_or_default(),
            running_since: timestamp(task.running_since),
            copy_checks: Vec::new(),
            restart_permit: None,
            compose_service: task.service_facts.as_deref().cloned().map(Box::new),
            kept_volumes: None,
            provenance: None,
            linked_sources: Default::default(),
            job_predecessor_id: String::new(),
            awaited_ports: Vec::new(),
            update_iteration: task.update_iteration,
            first_attempt: task.first_attempt,
            created_index: task.created_index,
            must_move: task.must_move,
        }
    }
}

/// A time in nanoseconds since 1970, limited to what 64 bits hold.
pub fn unix_nanos(time: &Timestamp) -> i64 {
    let nanos = i128::from(time.seconds) * i128::from(NANOS_PER_SECOND) + i128::from(time.nanos);
    i64::try_from(nanos).unwrap_or(if nanos < 0 { i64::MIN } else { i64::MAX })
}

/// The time of a number of nanoseconds since 1970; `None` for 0.
pub(super) fn timestamp(nanos: i64) -> Option<Timestamp> {
    let seconds = nanos.div_euclid(NANOS_PER_SECOND);
    let rest = i32::try_from(nanos.rem_euclid(NANOS_PER_SECOND)).unwrap_or_default();
    (nanos != 0).then_some(Timestamp { seconds, nanos: rest })
}

/// Shares equal bodies among tasks of one service version. Tasks decoded from a log or a snapshot
/// each have a copy of their own.
#[derive(Debug, Default)]
pub struct Interner {
    /// The last task of each recent spec version of a service, the latest at the end.
    bodies: BTreeMap<ServiceId, VecDeque<Task>>,
}

/// Spec versions that are kept per service. Few are in use at a time, since an update replaces one
/// by another.
const VERSIONS_MAX: usize = 4;

impl Interner {
    /// Makes a task share the bodies that equal those of the last task of its service and version.
    pub fn share(&mut self, mut task: Task) -> Task {
        let versions = self.bodies.entry(task.service_id.clone()).or_default();
        let position = versions.iter().position(|known| known.spec_version == task.spec_version);
        if let Some(known) = position.and_then(|position| versions.remove(position)) {
            share(&mut task.spec, &known.spec);
            share(&mut task.service_annotations, &known.service_annotations);
            share(&mut task.status.message, &known.status.message);
            share(&mut task.status.err, &known.status.err);
            if task.status.applied_by == known.status.applied_by {
                task.status.applied_by.clone_from(&known.status.applied_by);
            }
            if let (Some(facts), Some(known)) = (&mut task.service_facts, &known.service_facts) {
                share(facts, known);
            }
            if let (Some(endpoint), Some(known)) = (&mut task.endpoint, &known.endpoint) {
                share(endpoint, known);
            }
            if let (Some(driver), Some(known)) = (&mut task.log_driver, &known.log_driver) {
                share(driver, known);
            }
        }
        if versions.len() == VERSIONS_MAX {
            versions.pop_front();
        }
        versions.push_back(task.clone());
        task
    }

    /// Drops the bodies of a deleted service.
    pub fn forget(&mut self, service: &ServiceId) {
        self.bodies.remove(service);
    }
}

fn share<T: PartialEq + Clone>(body: &mut T, known: &T) {
    if body == known {
        body.clone_from(known);
    }
}
