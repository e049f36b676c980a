//! Tests of where events begin, what they say, and which are shown.

use prost_types::Timestamp;
use protocol::wire::{
    self, Annotations, Meta, Node, NodeRole, NodeSpec, NodeStatus, ReplicatedService, Service,
    ServiceSpec, Task, TaskState, TaskStatus, UpdateStatus, Version, WatchActionKind,
    node_spec::Availability, node_status::State, object::Object, service_spec::Mode,
    update_status::UpdateState, watch_message::Event,
};
use serde_json::{Value, json};

use super::{EventDetector, Since, is_selected, json_line, line, since};
use crate::output;

const CREATE: WatchActionKind = WatchActionKind::WatchActionCreate;
const UPDATE: WatchActionKind = WatchActionKind::WatchActionUpdate;
const REMOVE: WatchActionKind = WatchActionKind::WatchActionRemove;

fn change(action: WatchActionKind, object: Object, old: Option<Object>) -> Event {
    let whole = |object| wire::Object { object: Some(object) };
    Event { action: action.into(), object: Some(whole(object)), old_object: old.map(whole) }
}

fn meta() -> Meta {
    let updated_at = Some(Timestamp { seconds: 0, nanos: 0 });
    Meta { updated_at, ..Meta::default() }
}

fn annotations(name: &str) -> Annotations {
    Annotations { name: name.to_owned(), ..Annotations::default() }
}

fn task(state: TaskState, err: &str) -> Object {
    let status = TaskStatus { state: state.into(), err: err.to_owned(), ..Default::default() };
    Object::Task(Task {
        id: "t1".to_owned(),
        meta: Some(meta()),
        slot: 3,
        service_id: "s1".to_owned(),
        service_annotations: Some(annotations("web")),
        node_id: "n1".to_owned(),
        status: Some(status),
        ..Task::default()
    })
}

fn node(state: State, availability: Availability, role: NodeRole) -> Object {
    let spec = NodeSpec {
        annotations: Some(annotations("node-1")),
        availability: availability.into(),
        ..NodeSpec::default()
    };
    Object::Node(Node {
        id: "n1".to_owned(),
        meta: Some(meta()),
        spec: Some(spec),
        status: Some(NodeStatus { state: state.into(), ..NodeStatus::default() }),
        role: role.into(),
        ..Node::default()
    })
}

/// A service with a replica for each version of its spec.
fn service(version: u64, update: UpdateState) -> Object {
    let spec = |replicas| ServiceSpec {
        annotations: Some(annotations("web")),
        mode: Some(Mode::Replicated(ReplicatedService { replicas })),
        ..ServiceSpec::default()
    };
    let message = "why".to_owned();
    let status = UpdateStatus { state: update.into(), message, ..UpdateStatus::default() };
    Object::Service(Service {
        id: "s1".to_owned(),
        meta: Some(meta()),
        spec: Some(spec(version)),
        spec_version: Some(Version { index: version }),
        previous_spec: (version > 1).then(|| spec(version - 1)),
        update_status: (update != UpdateState::Unknown).then_some(status),
        ..Service::default()
    })
}

/// The lines for changes in order, without their time.
fn lines(changes: &[Event]) -> Vec<String> {
    let mut detector = EventDetector::default();
    let events = changes.iter().flat_map(|change| detector.events(change));
    let text = |event| line(&event).split_once(' ').unwrap().1.trim_end().to_owned();
    events.map(text).collect()
}

#[test]
fn only_changed_properties_are_events() {
    let ready = || node(State::Ready, Availability::Active, NodeRole::Worker);
    let drained = || node(State::Ready, Availability::Drain, NodeRole::Worker);
    let manager = || node(State::Down, Availability::Drain, NodeRole::Manager);
    assert_eq!(
        lines(&[
            change(CREATE, ready(), None),
            change(UPDATE, ready(), Some(ready())),
            change(UPDATE, drained(), Some(ready())),
            change(UPDATE, manager(), Some(drained())),
            change(REMOVE, manager(), None),
        ]),
        [
            "node node-1 joined",
            "node node-1 drain",
            "node node-1 manager",
            "node node-1 down",
            "node node-1 removed",
        ]
    );
}

#[test]
fn each_term_that_a_node_leads_is_an_event() {
    let led = |last_led_term| {
        let node = node(State::Ready, Availability::Active, NodeRole::Manager);
        let Object::Node(node) = node else { panic!("it is a node") };
        Object::Node(Node { last_led_term, ..node })
    };
    assert_eq!(
        lines(&[
            change(CREATE, led(0), None),
            change(UPDATE, led(2), None),
            change(UPDATE, led(2), None),
            // A manager of another version has written the node.
            change(UPDATE, led(0), None),
            change(UPDATE, led(4), None),
        ]),
        ["node node-1 joined", "leader node-1 elected", "leader node-1 elected"]
    );
    assert_eq!(lines(&[change(UPDATE, led(5), Some(led(4)))]), ["leader node-1 elected"]);
}

#[test]
fn service_events_name_the_changed_fields_and_the_update() {
    let at = |version, update| service(version, update);
    assert_eq!(
        lines(&[
            change(CREATE, at(1, UpdateState::Unknown), None),
            change(UPDATE, at(2, UpdateState::Unknown), None),
            change(UPDATE, at(2, UpdateState::Updating), None),
            change(UPDATE, at(2, UpdateState::Paused), None),
            change(UPDATE, at(3, UpdateState::Unknown), None),
            change(REMOVE, at(3, UpdateState::Unknown), None),
        ]),
        [
            "service web created",
            "service web updated: replicated.replicas: 1 -> 2",
            "update web started: why",
            "update web paused: why",
            "service web updated: replicated.replicas: 2 -> 3",
            "service web removed",
        ]
    );
}

#[test]
fn without_an_old_object_only_the_end_of_a_task_is_an_event() {
    let failed = || task(TaskState::Failed, "exit (3)");
    let expected = ["task web.3 failed: exit (3)"];
    assert_eq!(lines(&[change(UPDATE, failed(), None), change(UPDATE, failed(), None)]), expected);
    assert_eq!(lines(&[change(UPDATE, failed(), Some(failed()))]), [""; 0], "it had failed before");
    assert_eq!(lines(&[change(REMOVE, failed(), None)]), [""; 0], "tasks are deleted all the time");
    let running = || task(TaskState::Running, "");
    let drained = |state| node(state, Availability::Drain, NodeRole::Manager);
    let updating = || service(2, UpdateState::Updating);
    assert_eq!(
        lines(&[
            change(UPDATE, running(), None),
            change(UPDATE, drained(State::Ready), None),
            change(UPDATE, updating(), None),
            change(UPDATE, running(), None),
            change(UPDATE, drained(State::Down), None),
            change(UPDATE, service(2, UpdateState::Paused), None),
        ]),
        ["node node-1 down", "update web paused: why"]
    );
}

#[test]
fn events_are_lines_of_text_or_json() {
    let mut detector = EventDetector::default();
    let mut event = detector.events(&change(CREATE, task(TaskState::Running, ""), None)).remove(0);
    (event.node, event.version) = ("node-1".to_owned(), 7);
    assert_eq!(line(&event), "1970-01-01T00:00:00Z task web.3 running on node-1");
    let shown: Value = serde_json::from_str(&json_line(&event)).unwrap();
    assert_eq!(
        shown,
        json!({
            "time": "1970-01-01T00:00:00Z", "version": 7, "type": "task", "event": "running",
            "id": "t1", "name": "web.3", "service_id": "s1", "service": "web", "node_id": "n1",
            "node": "node-1", "detail": "",
        })
    );
    let removed = detector.events(&change(REMOVE, service(1, UpdateState::Unknown), None));
    assert_eq!(line(&removed[0]), "- service web removed", "the store keeps no time for it");
}

#[test]
fn filters_select_events() {
    let event = EventDetector::default()
        .events(&change(CREATE, task(TaskState::Running, ""), None))
        .remove(0);
    let selects = |filters: &[&str]| {
        let filters: Vec<output::Filter> =
            filters.iter().map(|filter| filter.parse().unwrap()).collect();
        is_selected(&output::events(&filters).unwrap(), &event)
    };
    assert!(selects(&[]));
    assert!(selects(&["service=web"]) && selects(&["service=s1"]) && selects(&["node=n1"]));
    assert!(selects(&["type=node", "type=task", "event=RUNNING"]));
    assert!(!selects(&["type=leader"]));
    assert!(!selects(&["type=task", "event=failed"]));
    assert!(!selects(&["service=db"]));
    for (filter, error) in [
        (
            "type=x",
            "invalid value \"x\" for filter type: must be leader, node, service, task or update",
        ),
        ("a=b", "unknown filter \"a\": must be one of event, node, service, type"),
    ] {
        let refused = output::events(&[filter.parse().unwrap()]).unwrap_err();
        assert_eq!(refused.to_string(), error);
    }
}

#[test]
fn events_begin_at_a_version_a_time_or_an_age() {
    assert_eq!(since("4711"), Ok(Since::Version(4711)));
    let time = Timestamp { seconds: 1_000_000_000, nanos: 0 };
    assert_eq!(since("2001-09-09T01:46:40Z"), Ok(Since::Time(time)));
    assert!(matches!(since("10m"), Ok(Since::Time(time)) if time.seconds > 1_000_000_000));
    for invalid in ["", "yesterday", "-10m"] {
        assert!(since(invalid).is_err(), "{invalid}");
    }
}
