//! Finds out from the changes of the store what has happened to nodes, services and tasks.

use std::{collections::BTreeMap, iter};

use prost_types::Timestamp;
use protocol::{
    condition::ConditionKind,
    reason::StatusReason,
    swarm::Decision,
    wire::{
        self, Node, Service, Task, TaskState, WatchActionKind, object::Object,
        update_status::UpdateState, watch_message::Event,
    },
};
use serde::Serialize;

use crate::{
    diff::diff,
    json,
    object::{node, service, task},
};

/// One event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ClusterEvent {
    /// When the change was written; none for a removal, because the store keeps no time for it.
    #[serde(skip)]
    pub time: Option<Timestamp>,
    /// The version of the store that the change has led to.
    pub version: u64,
    /// One of leader, node, service, task, update.
    #[serde(rename = "type")]
    pub kind: &'static str,
    /// What has happened.
    pub event: String,
    /// The ID and the name of the node, service or task. An update has those of its service, and a
    /// leader those of its node.
    pub id: String,
    pub name: String,
    /// The ID and the name of the service; empty for a node.
    pub service_id: String,
    pub service: String,
    /// The ID and the name of the node; empty for a service.
    pub node_id: String,
    pub node: String,
    /// What has changed, or the reason.
    pub detail: String,
}

impl ClusterEvent {
    fn with(&self, event: &str, detail: &str) -> Self {
        Self { event: event.to_lowercase(), detail: detail.to_owned(), ..self.clone() }
    }
}

/// An object at one time.
struct ObjectState {
    /// The event of a change, without what has happened.
    subject: ClusterEvent,
    /// The properties whose changes are events: the value, which is 0 by default, and the event for
    /// its change.
    properties: Vec<(u64, ClusterEvent)>,
    /// Whether the object is a task that has ended.
    has_ended: bool,
    /// The decisions of a service, the newest first. The number of the newest is the last of `properties`.
    decisions: Vec<Decision>,
}

impl ObjectState {
    /// Returns the state of an object; none if changes of its kind are no events.
    fn of(object: Option<&wire::Object>) -> Option<Self> {
        match object?.object.as_ref()? {
            Object::Node(node) => Some(Self::of_node(node)),
            Object::Service(service) => Some(Self::of_service(service)),
            Object::Task(task) => Some(Self::of_task(task)),
            Object::Network(_)
            | Object::Cluster(_)
            | Object::Secret(_)
            | Object::Resource(_)
            | Object::Extension(_)
            | Object::Config(_)
            | Object::Volume(_) => None,
        }
    }

    fn of_node(node: &Node) -> Self {
        let name = node::name(node).to_owned();
        let subject = ClusterEvent {
            time: node.meta.and_then(|meta| meta.updated_at),
            kind: "node",
            id: node.id.clone(),
            name: name.clone(),
            node_id: node.id.clone(),
            node: name,
            ..ClusterEvent::default()
        };
        let status = node.status.clone().unwrap_or_default();
        let spec = node.spec.clone().unwrap_or_default();
        // Managers of other versions drop the term when they write the node.
        let elected = subject.with(if node.last_led_term == 0 { "" } else { "elected" }, "");
        let mut properties = vec![
            (node.role as u64, subject.with(node.role().as_str_name(), "")),
            (status.state as u64, subject.with(status.state().as_str_name(), &status.message)),
            (spec.availability as u64, subject.with(spec.availability().as_str_name(), "")),
            (node.last_led_term, ClusterEvent { kind: "leader", ..elected }),
        ];
        properties.extend(condition_properties(node, &subject));
        Self { subject, properties, has_ended: false, decisions: Vec::new() }
    }

    fn of_service(service: &Service) -> Self {
        let name = service::name(service).to_owned();
        let subject = ClusterEvent {
            time: service.meta.and_then(|meta| meta.updated_at),
            kind: "service",
            id: service.id.clone(),
            name: name.clone(),
            service_id: service.id.clone(),
            service: name,
            ..ClusterEvent::default()
        };
        let version = service.spec_version.map_or(0, |version| version.index);
        let status = service.update_status.clone().unwrap_or_default();
        let workload = service.workload.as_ref();
        let decisions = workload.map(|workload| workload.decisions.clone()).unwrap_or_default();
        let newest_decision = decisions.first().map_or(0, |decision| decision.number);

        let update = subject.with(update_event(status.state()), &status.message);
        let properties = vec![
            (version, subject.with("updated", &changed_fields(service))),
            (status.state as u64, ClusterEvent { kind: "update", ..update }),
            // This property has no event of its own. It tells `changed` which decisions are new.
            (newest_decision, ClusterEvent::default()),
        ];
        Self { subject, properties, has_ended: false, decisions }
    }

    fn of_task(task: &Task) -> Self {
        let service = task::service_name(task).to_owned();
        let subject = ClusterEvent {
            time: task.meta.and_then(|meta| meta.updated_at),
            kind: "task",
            id: task.id.clone(),
            name: format!("{service}.{}", task.slot),
            service_id: task.service_id.clone(),
            service,
            node_id: task.node_id.clone(),
            ..ClusterEvent::default()
        };
        let state = task::state(task);
        // A task that was placed away from its volume's data has not failed, but its event must show the loss.
        let detail = match &task.status {
            Some(status) if status.message_reason() == StatusReason::DataLeft => {
                status.message.clone()
            }
            Some(_) | None => task::failure(task),
        };
        let event = subject.with(state.as_str_name(), &detail);

        // The wait for data changes no state, so it is a property of its own.
        let data_wait = match &task.status {
            Some(status) if status.error_reason() == StatusReason::DataAwaited => {
                (1, subject.with("data-awaited", &status.err))
            }
            Some(_) | None => (0, ClusterEvent::default()),
        };

        let has_ended = state > TaskState::Running;
        Self {
            subject,
            properties: vec![(state as u64, event), data_wait],
            has_ended,
            decisions: Vec::new(),
        }
    }

    fn values(&self) -> Vec<u64> {
        self.properties.iter().map(|(value, _)| *value).collect()
    }

    /// Returns the events for an update of an object: one for each changed property whose new value has an event,
    /// then one for each new decision of the leader, such as an autoscaling step, oldest first. `before` has the
    /// earlier values of the properties in the same order; a missing value counts as 0.
    fn changed(self, before: &[u64]) -> Vec<ClusterEvent> {
        let mut events = Vec::new();
        let old_values = before.iter().chain(iter::repeat(&0));
        for ((value, event), old_value) in self.properties.into_iter().zip(old_values) {
            if value != *old_value && !event.event.is_empty() {
                events.push(event);
            }
        }

        // Only services have decisions, and the last property of a service is the number of its newest decision.
        let last_known_decision = before.last();
        for decision in self.decisions.iter().rev() {
            if last_known_decision.is_none_or(|known| decision.number > *known) {
                events.push(self.subject.with(&decision.event, &decision.detail));
            }
        }
        events
    }
}

/// Returns a property for each kind of condition. It reads the description, which stays while the
/// node is down, so that the loss of a node does not look like a repair.
fn condition_properties(node: &Node, subject: &ClusterEvent) -> Vec<(u64, ClusterEvent)> {
    let conditions =
        node.description.as_ref().map(wire::NodeDescription::conditions).unwrap_or_default();

    let property =
        |kind: &ConditionKind| match conditions.iter().find(|condition| condition.kind == *kind) {
            Some(condition) => (1, subject.with("condition", &condition.to_string())),
            None => (0, subject.with("condition-cleared", kind.phrase())),
        };
    ConditionKind::ALL.iter().map(property).collect()
}

/// What a new update status says; empty if there is none.
fn update_event(state: UpdateState) -> &'static str {
    match state {
        UpdateState::Unknown => "",
        UpdateState::Updating => "started",
        UpdateState::Paused => "paused",
        UpdateState::Completed => "completed",
        UpdateState::RollbackStarted => "rollback-started",
        UpdateState::RollbackPaused => "rollback-paused",
        UpdateState::RollbackCompleted => "rolled-back",
    }
}

/// Returns what the last update of a service has changed.
fn changed_fields(service: &Service) -> String {
    let Some((before, after)) = service.previous_spec.as_ref().zip(service.spec.as_ref()) else {
        return String::new();
    };
    let changes = diff(&json::of("ServiceSpec", before), &json::of("ServiceSpec", after));
    changes.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

/// Finds the events in changes, which must come in order.
#[derive(Debug, Default)]
pub struct EventDetector {
    /// The properties of each changed object by its ID. Changes from the log lack the old object.
    known: BTreeMap<String, Vec<u64>>,
    /// When the last change was written. Removals have no time.
    pub time: Option<Timestamp>,
}

impl EventDetector {
    /// Returns the events in the next change.
    pub fn events(&mut self, change: &Event) -> Vec<ClusterEvent> {
        let Some(now) = ObjectState::of(change.object.as_ref()) else { return Vec::new() };
        let id = now.subject.id.clone();
        let known = self.known.remove(&id);
        let before = known
            .or_else(|| ObjectState::of(change.old_object.as_ref()).map(|before| before.values()));
        if change.action() != WatchActionKind::WatchActionRemove {
            self.known.insert(id, now.values());
            self.time = now.subject.time.or(self.time);
        }
        match (change.action(), now.subject.kind) {
            (WatchActionKind::WatchActionCreate, "node") => vec![now.subject.with("joined", "")],
            (WatchActionKind::WatchActionCreate, "service") => {
                vec![now.subject.with("created", "")]
            }
            (WatchActionKind::WatchActionCreate, _) => now.changed(&[]),
            (WatchActionKind::WatchActionUpdate, _) => match before {
                Some(before) => now.changed(&before),
                None if now.has_ended => now.changed(&[]),
                // Any property may have changed, or none.
                None => Vec::new(),
            },
            (WatchActionKind::WatchActionRemove, "node" | "service") => {
                vec![ClusterEvent { time: None, ..now.subject.with("removed", "") }]
            }
            (WatchActionKind::WatchActionRemove | WatchActionKind::WatchActionUnknown, _) => {
                Vec::new()
            }
        }
    }
}
