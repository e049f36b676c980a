//! Tests of the assignment stream, message by message.

use actors_state::store::View;
use protocol::{
    id::TaskId,
    objects::{Service, Task, TaskState},
    wire::{
        self, assignment::Item, assignment_change::AssignmentAction, assignments_message::Type,
    },
};

use super::{after, task, with};
use crate::dispatcher::logic::assignment_set::AssignmentSet;

/// Formats a message as `1->2 +a -b`: `applies_to`, `results_in` and the changes.
pub(super) fn text(message: Option<wire::AssignmentsMessage>) -> String {
    let Some(message) = message else { return "nothing".to_owned() };
    assert_eq!(message.r#type() == Type::Complete, message.applies_to.is_empty());
    let mut text = format!("{}->{}", message.applies_to, message.results_in);
    for change in message.changes {
        let sign = match change.action() {
            AssignmentAction::Update => '+',
            AssignmentAction::Remove => '-',
        };
        let id = match change.assignment.and_then(|change| change.item).expect("an item") {
            Item::Task(task) => task.id,
            Item::Secret(secret) => format!("secret:{}", secret.id),
            Item::Config(config) => format!("config:{}", config.id),
            Item::Volume(volume) => format!("volume:{}", volume.id),
        };
        text += &format!(" {sign}{id}");
    }
    text
}

/// A stream to node `n` that has sent everything in the view.
pub(super) fn sent(view: &View) -> AssignmentSet {
    let mut stream = AssignmentSet::new("n".into());
    stream.next(view);
    stream
}

fn changed(view: &View, change: impl FnOnce(&mut Task)) -> View {
    let mut task = (**view.task(&"a".into()).expect("it exists")).clone();
    change(&mut task);
    after(view, |tx| tx.update(task).unwrap())
}

/// Checks the message after a change of task `a`.
#[track_caller]
fn says(before: &View, now: &View, expected: &str) {
    let mut stream = sent(before);
    match now.task(&"a".into()) {
        Some(task) => stream.follow(task),
        None => stream.touch("a".into()),
    }
    assert_eq!(text(stream.next(now)), expected);
}

#[test]
fn the_first_message_has_everything_from_assigned_upwards() {
    let view = with([
        task("a", "n", TaskState::ASSIGNED).into(),
        task("b", "n", TaskState::RUNNING).into(),
        task("c", "n", TaskState::FAILED).into(),
        task("d", "n", TaskState::PENDING).into(),
        task("e", "m", TaskState::RUNNING).into(),
    ]);
    let mut stream = AssignmentSet::new("n".into());
    assert_eq!(text(stream.next(&view)), "->1 +a +b +c");
}

#[test]
fn empty_assignment_set_is_sent_too() {
    let mut stream = AssignmentSet::new("n".into());
    assert_eq!(text(stream.next(&View::default())), "->1");
}

#[test]
fn messages_are_numbered_and_empty_ones_are_not_sent() {
    let view = with([task("a", "n", TaskState::RUNNING).into()]);
    let mut stream = sent(&view);
    assert_eq!(text(stream.next(&view)), "nothing");
    let next = changed(&view, |task| task.desired_state = TaskState::SHUTDOWN);
    stream.touch("a".into());
    assert_eq!(text(stream.next(&next)), "1->2 +a");
    let gone = after(&next, |tx| tx.remove(protocol::objects::Kind::Task, &"a".into()).unwrap());
    stream.touch("a".into());
    assert_eq!(text(stream.next(&gone)), "2->3 -a");
    stream.touch("a".into());
    assert_eq!(text(stream.next(&gone)), "nothing");
}

#[test]
fn a_removal_carries_only_the_id() {
    let view = with([task("a", "n", TaskState::RUNNING).into()]);
    let mut stream = sent(&view);
    stream.touch("a".into());
    let message = stream.next(&View::default()).expect("a removal");
    let item = message.changes[0].assignment.clone().and_then(|change| change.item);
    let only_id = wire::Task { id: "a".to_owned(), ..wire::Task::default() };
    assert_eq!(item, Some(Item::Task(only_id)));
}

#[test]
fn task_of_a_removed_service_leaves_its_node_as_soon_as_it_has_ended() {
    let running = with([task("a", "n", TaskState::RUNNING).into()]);
    let marked = changed(&running, |task| task.desired_state = TaskState::REMOVE);
    let ended = changed(&marked, |task| task.status.state = TaskState::SHUTDOWN);

    says(&running, &marked, "1->2 +a");
    says(&marked, &ended, "1->2 -a");
}

/// Its last assignment says which volumes outlast its container.
#[test]
fn ended_task_of_a_remaining_service_is_sent_when_it_is_marked_remove() {
    let service = Service::from(wire::Service { id: "s".into(), ..Default::default() });
    let failed = Task { service_id: "s".into(), ..task("a", "n", TaskState::FAILED) };
    let view = with([service.into(), failed.into()]);

    says(&view, &changed(&view, |task| task.desired_state = TaskState::REMOVE), "1->2 +a");
}

#[test]
fn status_that_the_node_reported_is_not_sent_back() {
    let view = with([task("a", "n", TaskState::ACCEPTED).into()]);
    for state in [TaskState::RUNNING, TaskState::FAILED] {
        says(&view, &changed(&view, |task| task.status.state = state), "nothing");
    }
}

#[test]
fn reported_status_needs_a_turn_only_if_the_task_has_ended() {
    let view = with([task("a", "n", TaskState::ASSIGNED).into()]);
    let mut stream = sent(&view);

    stream.follow(&task("a", "n", TaskState::RUNNING).into());
    assert!(!stream.is_due());

    stream.follow(&task("a", "n", TaskState::FAILED).into());
    assert!(stream.is_due(), "its secrets are to be removed");
}

#[test]
fn a_task_that_is_only_assigned_is_sent_every_time() {
    let view = with([task("a", "n", TaskState::ASSIGNED).into()]);
    says(&view, &changed(&view, |_| {}), "1->2 +a");
    says(&view, &changed(&view, |task| task.status.state = TaskState::ACCEPTED), "nothing");
}

#[test]
fn changed_desired_state_is_sent_in_every_state() {
    for state in [TaskState::ASSIGNED, TaskState::RUNNING, TaskState::COMPLETE] {
        let view = with([task("a", "n", state).into()]);
        let stopped = changed(&view, |task| task.desired_state = TaskState::SHUTDOWN);
        says(&view, &stopped, "1->2 +a");
    }
}

#[test]
fn a_new_task_is_sent_once_it_is_assigned() {
    let view = with([]);
    let pending = after(&view, |tx| tx.create(task("a", "n", TaskState::PENDING)).unwrap());
    says(&view, &pending, "nothing");
    let assigned = changed(&pending, |task| task.status.state = TaskState::ASSIGNED);
    says(&pending, &assigned, "1->2 +a");
    let failed = changed(&assigned, |task| task.status.state = TaskState::FAILED);
    says(&pending, &failed, "1->2 +a");
}

#[test]
fn tasks_of_other_nodes_are_not_sent() {
    let view = with([]);
    let foreign = after(&view, |tx| tx.create(task("a", "m", TaskState::ASSIGNED)).unwrap());
    says(&view, &foreign, "nothing");
}

#[test]
fn message_is_due_at_first_and_after_a_change() {
    let view = View::default();
    assert!(AssignmentSet::new("n".into()).is_due());
    let mut stream = sent(&view);
    assert!(!stream.is_due());
    stream.touch("a".into());
    assert!(stream.is_due());
    assert_eq!(text(stream.next(&view)), "nothing");
    assert!(!stream.is_due());
}

#[test]
fn no_message_has_more_than_a_hundred_changes() {
    let names: Vec<_> = (0..130).map(|number| format!("{number:03}")).collect();
    let view = with(names.iter().map(|name| task(name, "n", TaskState::ASSIGNED).into()));
    let mut stream = AssignmentSet::new("n".into());
    stream.next(&View::default());
    for name in &names {
        stream.touch(TaskId::from(name.as_str()));
    }
    assert_eq!(stream.due_tasks(), 100);
    assert_eq!(stream.next(&view).expect("due").changes.len(), 100);
    assert_eq!(stream.due_tasks(), 30);
    assert_eq!(stream.next(&view).expect("due").changes.len(), 30);
    assert!(!stream.is_due());
}

#[test]
fn resync_sends_only_tasks_that_changed() {
    let view = with([
        task("a", "n", TaskState::RUNNING).into(),
        task("b", "n", TaskState::RUNNING).into(),
        task("c", "n", TaskState::RUNNING).into(),
    ]);
    let mut stream = sent(&view);
    let next = after(&view, |tx| {
        tx.remove(protocol::objects::Kind::Task, &"b".into()).unwrap();
        tx.create(task("d", "n", TaskState::ASSIGNED)).unwrap();
    });
    let next = changed(&next, |task| task.desired_state = TaskState::SHUTDOWN);
    stream.touch_all(&next);
    assert_eq!(text(stream.next(&next)), "1->2 +a -b +d");
}
