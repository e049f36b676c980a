//! The secrets and configs that managers assign to this node.

use bytes::Bytes;
use protocol::{
    id::TaskId,
    wire::{
        self, TaskState, assignment::Item, assignment_change::AssignmentAction,
        assignments_message::Type,
    },
};

use super::{
    actors::simulate,
    manager::{Node, task},
};
use crate::agent::traits::{ManagerError, Payloads};

fn secret(id: &str, data: &'static str) -> Item {
    let spec = wire::SecretSpec { data: data.into(), ..Default::default() };
    Item::Secret(wire::Secret { id: id.to_owned(), spec: Some(spec), ..Default::default() })
}

fn config(id: &str) -> Item {
    Item::Config(wire::Config { id: id.to_owned(), ..Default::default() })
}

/// Applies a message with one change for each item.
fn apply(payloads: &Payloads, kind: Type, action: AssignmentAction, items: &[Item]) {
    let changes = items.iter().map(|item| wire::AssignmentChange {
        action: action.into(),
        assignment: Some(wire::Assignment { item: Some(item.clone()) }),
    });
    payloads.apply(&wire::AssignmentsMessage {
        r#type: kind.into(),
        changes: changes.collect(),
        ..Default::default()
    });
}

/// The data of a secret for a task.
fn data(payloads: &Payloads, task: &str, secret: &str) -> Option<Bytes> {
    payloads.secret(task, secret)?.spec.map(|spec| spec.data)
}

#[test]
fn complete_message_replaces_all_payloads_and_others_change_some() {
    let payloads = Payloads::default();
    apply(&payloads, Type::Incremental, AssignmentAction::Update, &[]);
    assert!(!payloads.is_complete());
    let first = [secret("a", "1"), secret("b", "1"), config("c")];
    apply(&payloads, Type::Complete, AssignmentAction::Update, &first);
    assert!(payloads.is_complete() && payloads.config("c").is_some());
    apply(&payloads, Type::Incremental, AssignmentAction::Update, &[secret("a", "2")]);
    assert_eq!(data(&payloads, "t", "a"), Some("2".into()));
    assert_eq!(data(&payloads, "t", "b"), Some("1".into()));
    let removed = [secret("b", ""), config("c")];
    apply(&payloads, Type::Incremental, AssignmentAction::Remove, &removed);
    assert_eq!(data(&payloads, "t", "b"), None);
    assert_eq!(payloads.config("c"), None);
    apply(&payloads, Type::Complete, AssignmentAction::Update, &[config("d")]);
    assert_eq!(data(&payloads, "t", "a"), None);
    assert!(payloads.config("d").is_some());
}

#[test]
fn task_gets_its_own_value_of_a_secret_if_it_has_one() {
    let payloads = Payloads::default();
    let both = [secret("s", "shared"), secret("s.t", "own")];
    apply(&payloads, Type::Complete, AssignmentAction::Update, &both);
    assert_eq!(data(&payloads, "t", "s"), Some("own".into()));
    assert_eq!(data(&payloads, "other", "s"), Some("shared".into()));
}

#[test]
fn debug_output_shows_no_payload() {
    let payloads = Payloads::default();
    apply(&payloads, Type::Complete, AssignmentAction::Update, &[secret("s", "hidden")]);
    assert_eq!(format!("{payloads:?}"), "Payloads { .. }");
}

#[test]
fn secret_arrives_before_its_task_starts_and_a_removed_node_forgets_it() {
    simulate(async || {
        let (node, a) = (Node::default(), TaskId::from("a"));
        let items = vec![Item::Task(task(&a, TaskState::Running)), secret("s", "1")];
        node.manager.assign_items(items);
        let _tree = node.boot();
        node.until("a controller", |node| !node.machine.operations(&a).is_empty()).await;
        let has_secret = |node: &Node| node.machine.payloads().secret("a", "s").is_some();
        assert!(has_secret(&node));
        node.manager.refuse(ManagerError::Removed("node n was removed from swarm".to_owned()));
        node.until("forgotten", |node| !has_secret(node)).await;
    });
}
