//! Tests of the secrets and configs that a node receives for its tasks.

use std::sync::Arc;

use actors_state::store::View;
use protocol::{
    objects::{Config, Kind, Object, Secret, Task, TaskState, TaskStatus},
    wire::{
        self, Annotations, ConfigReference, ConfigSpec, ContainerSpec, Driver, ResourceReference,
        ResourceType, SecretReference, SecretSpec, TaskSpec, assignment::Item, task_spec::Runtime,
    },
};

use super::{
    after,
    assignments::{sent, text},
    task, with,
};
use crate::dispatcher::logic::assignment_set::AssignmentSet;

fn annotations(name: &str) -> Annotations {
    Annotations { name: name.to_owned(), ..Default::default() }
}

fn secret(id: &str) -> wire::Secret {
    let data = b"confidential".as_slice().into();
    let spec = SecretSpec { annotations: Some(annotations(id)), data, ..Default::default() };
    wire::Secret { id: id.to_owned(), spec: Some(spec), ..Default::default() }
}

fn config(id: &str) -> wire::Config {
    let spec = ConfigSpec { annotations: Some(annotations(id)), ..Default::default() };
    wire::Config { id: id.to_owned(), spec: Some(spec), ..Default::default() }
}

/// The secrets `s` and `t`, and the config `c`.
fn payloads() -> [Object; 3] {
    [
        Secret::from(secret("s")).into(),
        Secret::from(secret("t")).into(),
        Config::from(config("c")).into(),
    ]
}

/// A task on a node whose container has these secrets and configs.
fn task_with(id: &str, node: &str, secrets: &[&str], configs: &[&str]) -> Task {
    let secrets = secrets
        .iter()
        .map(|id| SecretReference { secret_id: (*id).to_owned(), ..Default::default() });
    let configs = configs
        .iter()
        .map(|id| ConfigReference { config_id: (*id).to_owned(), ..Default::default() });
    let container = ContainerSpec {
        secrets: secrets.collect(),
        configs: configs.collect(),
        ..Default::default()
    };
    let runtime = Some(Runtime::Container(container));
    let spec = Arc::new(TaskSpec { runtime, ..Default::default() });
    Task { spec, ..task(id, node, TaskState::RUNNING) }
}

fn in_state(task: Task, state: TaskState) -> Task {
    let status = TaskStatus { state, ..task.status.clone() };
    Task { status, ..task }
}

/// Sets the observed state of a task, and returns the next message.
fn observe(stream: &mut AssignmentSet, view: &mut View, id: &str, state: TaskState) -> String {
    let task = in_state((**view.task(&id.into()).expect("it exists")).clone(), state);
    *view = after(view, |tx| tx.update(task).unwrap());
    stream.touch(id.into());
    text(stream.next(view))
}

fn first_message(objects: impl IntoIterator<Item = Object>) -> String {
    let view = with(payloads().into_iter().chain(objects));
    text(AssignmentSet::new("n".into()).next(&view))
}

#[test]
fn node_receives_what_its_tasks_reference_and_nothing_else() {
    let (own, foreign) = (task_with("a", "n", &["s"], &["c"]), task_with("b", "m", &["t"], &["c"]));
    let message = first_message([own.into(), foreign.into()]);
    assert_eq!(message, "->1 +secret:s +config:c +a");
}

#[test]
fn tasks_of_other_runtimes_reference_them_as_resources() {
    let reference = |id: &str, resource_type: ResourceType| ResourceReference {
        resource_id: id.to_owned(),
        resource_type: resource_type.into(),
    };
    let resource_references = vec![
        reference("c", ResourceType::Config),
        reference("s", ResourceType::Secret),
        reference("t", ResourceType::Task),
        reference("t", ResourceType::Volume),
    ];
    let spec = Arc::new(TaskSpec { resource_references, ..Default::default() });
    let task = Task { spec, ..task("a", "n", TaskState::ASSIGNED) };
    assert_eq!(first_message([task.into()]), "->1 +secret:s +config:c +a");
}

#[test]
fn ended_task_needs_nothing() {
    let ended = in_state(task_with("a", "n", &["s"], &["c"]), TaskState::FAILED);
    assert_eq!(first_message([ended.into()]), "->1 +a");
}

/// The task itself then fails on the node, with the name of what is missing.
#[test]
fn missing_secrets_and_those_of_drivers_are_left_out() {
    let mut foreign = secret("d");
    foreign.spec.get_or_insert_default().driver = Some(Driver::default());
    let task = task_with("a", "n", &["s", "d", "gone"], &["gone"]);
    let message = first_message([Secret::from(foreign).into(), task.into()]);
    assert_eq!(message, "->1 +secret:s +a");
}

#[test]
fn shared_secret_is_sent_once_and_removed_with_its_last_task() {
    let mut view = with(payloads().into_iter().chain([task_with("a", "n", &["s"], &[]).into()]));
    let mut stream = sent(&view);
    view = after(&view, |tx| {
        tx.create(task_with("b", "n", &["s", "t"], &[])).unwrap();
        tx.create(task_with("c", "n", &["s"], &[])).unwrap();
    });
    stream.touch("b".into());
    stream.touch("c".into());
    assert_eq!(text(stream.next(&view)), "1->2 +secret:t +b +c");
    assert_eq!(observe(&mut stream, &mut view, "a", TaskState::FAILED), "nothing");
    assert_eq!(observe(&mut stream, &mut view, "b", TaskState::COMPLETE), "2->3 -secret:t");
    view = after(&view, |tx| tx.remove(Kind::Task, &"c".into()).unwrap());
    stream.touch("c".into());
    assert_eq!(text(stream.next(&view)), "3->4 -secret:s -c");
    view = after(&view, |tx| tx.create(task_with("e", "n", &["s"], &[])).unwrap());
    stream.touch("e".into());
    assert_eq!(text(stream.next(&view)), "4->5 +secret:s +e");
}

#[test]
fn secret_of_a_replaced_task_is_not_removed_in_the_message_that_needs_it() {
    let view = with(payloads().into_iter().chain([task_with("a", "n", &["s"], &[]).into()]));
    let mut stream = sent(&view);
    let replaced = after(&view, |tx| {
        tx.remove(Kind::Task, &"a".into()).unwrap();
        tx.create(task_with("b", "n", &["s"], &[])).unwrap();
    });
    stream.touch("a".into());
    stream.touch("b".into());
    assert_eq!(text(stream.next(&replaced)), "1->2 +secret:s -a +b");
}

#[test]
fn message_about_changes_ends_after_a_few_mebibytes_of_secrets() {
    let pairs = [("a", "s"), ("b", "t"), ("c", "u")];
    let view = with(pairs.into_iter().flat_map(|(task, id)| {
        let mut large = secret(id);
        large.spec.get_or_insert_default().data = vec![0; 3 << 20].into();
        let large: Object = Secret::from(large).into();
        [large, task_with(task, "n", &[id], &[]).into()]
    }));
    let complete = text(AssignmentSet::new("n".into()).next(&view));
    assert_eq!(complete, "->1 +secret:s +secret:t +secret:u +a +b +c");
    let mut stream = sent(&View::default());
    stream.touch_all(&view);
    assert_eq!(text(stream.next(&view)), "1->2 +secret:s +secret:t +a +b");
    assert!(stream.is_due(), "another message follows");
    assert_eq!(text(stream.next(&view)), "2->3 +secret:u +c");
}

#[test]
fn secret_is_sent_with_its_data_and_removed_by_its_id() {
    let objects = [Secret::from(secret("s")).into(), task_with("a", "n", &["s"], &[]).into()];
    let view = with(objects);
    let mut stream = AssignmentSet::new("n".into());
    let mut next = |view: &View| {
        let changes = stream.next(view).expect("a message").changes;
        stream.touch("a".into());
        let first = changes.into_iter().next().and_then(|change| change.assignment?.item);
        let Some(Item::Secret(secret)) = first else { panic!("no secret") };
        secret
    };
    let sent = next(&view);
    assert_eq!(sent.spec, secret("s").spec);
    let removed = next(&View::default());
    assert_eq!(removed, wire::Secret { id: "s".to_owned(), ..Default::default() });
}
