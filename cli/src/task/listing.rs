//! The list of tasks, sorted by service and slot, the newest first.

use std::cmp::Reverse;

use protocol::wire::{Task, TaskState, list_tasks_request, restart_policy::RestartCondition};
use swarm_client::{
    Client, Error,
    listing::Objects,
    object::task::{created, service_name, state},
    resolve::NodeNames,
};

use super::{ERROR, error, last_state, lost::last_state_cell};
use crate::text::{
    Page,
    table::{Layout, Table},
};

/// One task of the list.
pub(super) struct Row {
    pub(super) id: String,
    /// The name of the service, the slot, and the creation time.
    order: (String, u64, Reverse<(i64, i32)>),
    service_id: String,
    node_id: String,
    desired_state: &'static str,
    state: TaskState,
    last_state: String,
    error: String,
    /// The maximum number of restarts, if the task has used all of them.
    given_up_after: Option<u64>,
}

/// Whether a list contains all tasks of its slots.
pub(super) fn has_whole_slots(filters: &list_tasks_request::Filters) -> bool {
    let others = list_tasks_request::Filters { service_ids: Vec::new(), ..filters.clone() };
    others == list_tasks_request::Filters::default()
}

/// Returns the sorted rows of a list.
pub(super) fn rows(tasks: &Objects, has_whole_slots: bool) -> Result<Vec<Row>, Error> {
    let rows = tasks.decoded().map(|task| Ok(row(task?))).collect::<Result<Vec<_>, Error>>();
    let mut rows = rows?;
    rows.sort_by(|one, other| one.order.cmp(&other.order));
    for slot in rows.chunk_by_mut(|one, other| {
        (&one.service_id, one.order.1) == (&other.service_id, other.order.1)
    }) {
        if let Some(attempts) = slot[0].given_up_after.filter(|_| has_whole_slots) {
            let separator = if slot[0].error.is_empty() { "" } else { "; " };
            let gave_up = format!("{separator}restarts: {attempts} of {attempts}, gave up");
            slot[0].error.push_str(&gave_up);
        }
    }
    Ok(rows)
}

fn row(task: Task) -> Row {
    Row {
        order: (service_name(&task).to_owned(), task.slot, created(&task)),
        desired_state: task.desired_state().as_str_name(),
        state: state(&task),
        last_state: last_state(&task),
        error: error(&task),
        given_up_after: given_up_after(&task),
        id: task.id,
        service_id: task.service_id,
        node_id: task.node_id,
    }
}

/// Returns the maximum number of restarts if the task has used all of them: it is not replaced, although its
/// restart condition includes it.
fn given_up_after(task: &Task) -> Option<u64> {
    let policy = task.spec.as_ref()?.restart?;
    let state = task.status.as_ref().map(|status| status.state());
    let is_included = match policy.condition() {
        RestartCondition::None => false,
        RestartCondition::OnFailure => state != Some(TaskState::Complete),
        RestartCondition::Any => true,
    };
    // Tasks of a global service have no slot.
    let has_ended = task.has_slot() && task.desired_state() == TaskState::Shutdown;
    (has_ended && is_included && policy.max_attempts > 0).then_some(policy.max_attempts)
}

pub(super) async fn table(client: &mut Client, rows: &[Row], with_errors: bool) -> Page {
    let mut nodes = NodeNames::default();
    nodes.request(client, rows.iter().map(|row| &*row.node_id)).await;
    let mut head = vec!["ID", "Service", "Desired State", "Last State", "Node"];
    head.extend(with_errors.then_some(ERROR));
    let mut table = Table::new(&head);
    for row in rows {
        let (service, slot, _) = &row.order;
        let service = format!("{}.{slot}", client.name_or_id(service, &row.service_id));
        let node = nodes.name(&row.node_id);
        let reported = last_state_cell(&row.last_state, nodes.has_lost(&row.node_id, row.state));
        let mut cells = vec![&*row.id, &service, row.desired_state, &reported, node];
        cells.extend(with_errors.then_some(&*row.error));
        table.row(&cells);
    }
    table.align(Layout::LIST)
}

#[cfg(test)]
mod tests {
    use protocol::wire::{
        Annotations, ListTasksResponse, Meta, RestartPolicy, TaskSpec, TaskStatus,
    };

    use super::*;

    fn task(id: &str, service: &str, slot: u64, seconds: i64, err: &str) -> Task {
        let created_at = Some(prost_types::Timestamp { seconds, nanos: 0 });
        let restart = RestartPolicy {
            condition: RestartCondition::Any.into(),
            max_attempts: 1,
            ..RestartPolicy::default()
        };
        let state = if err.is_empty() { TaskState::Running } else { TaskState::Shutdown };
        Task {
            id: id.to_owned(),
            slot,
            service_id: service.to_owned(),
            service_annotations: Some(Annotations {
                name: service.to_owned(),
                ..Default::default()
            }),
            meta: Some(Meta { created_at, ..Meta::default() }),
            spec: Some(TaskSpec { restart: Some(restart), ..TaskSpec::default() }),
            status: Some(TaskStatus { err: err.to_owned(), ..TaskStatus::default() }),
            desired_state: state.into(),
            ..Task::default()
        }
    }

    #[test]
    fn a_listing_is_sorted_by_service_slot_and_age() {
        let tasks = vec![
            task("a", "web", 10, 1, ""),
            task("b", "web", 2, 1, "exit (3)\nlost"),
            task("c", "web", 2, 5, ""),
            task("d", "db", 7, 1, "exit (1)"),
            task("e", "db", 7, 2, "exit (2)"),
        ];
        let objects = Objects::read("Task", &ListTasksResponse { tasks }).unwrap();
        let check = |has_whole_slots, last: &str| {
            let rows = rows(&objects, has_whole_slots).unwrap();
            let shown: Vec<_> = rows.iter().map(|row| (&*row.id, &*row.error)).collect();
            let rest = [("d", "exit (1)"), ("c", ""), ("b", "exit (3)\nlost"), ("a", "")];
            assert_eq!((shown[0], &shown[1..]), (("e", last), &rest[..]));
        };
        check(true, "exit (2); restarts: 1 of 1, gave up");
        check(false, "exit (2)");
    }

    #[test]
    fn only_filters_by_service_keep_slots_whole() {
        let of_service =
            list_tasks_request::Filters { service_ids: vec!["s".to_owned()], ..Default::default() };
        assert!(has_whole_slots(&of_service));
        let of_node = list_tasks_request::Filters { node_ids: vec!["n".to_owned()], ..of_service };
        assert!(!has_whole_slots(&of_node));
    }
}
