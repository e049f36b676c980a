//! Converts the task lists of SwarmKit's old managers, which do not implement `Assignments`. Each list is complete.

use protocol::wire::{
    Assignment, AssignmentChange, AssignmentsMessage, Task, TasksMessage, assignment::Item,
    assignment_change::AssignmentAction, assignments_message::Type,
};

/// Converts a task list to a complete assignment message.
pub(super) fn complete(list: TasksMessage) -> AssignmentsMessage {
    let changes = list.tasks.into_iter().map(wanted).collect();
    AssignmentsMessage { r#type: Type::Complete.into(), changes, ..AssignmentsMessage::default() }
}

fn wanted(task: Task) -> AssignmentChange {
    let assignment = Assignment { item: Some(Item::Task(task)) };
    let action = AssignmentAction::Update.into();
    AssignmentChange { assignment: Some(assignment), action }
}
