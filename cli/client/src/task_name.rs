//! Finds tasks by the names that lists and logs show: `web.1`, `agent.NODE` and `web.1.TASK_ID`.

use protocol::wire::{Task, list_tasks_request::Filters};

use crate::{
    connect::Client,
    error::Error,
    health::TaskCondition,
    object::{
        self, mode,
        task::{Instance, created},
    },
    resolve::only,
};

/// Returns the ID of the task with a name. A text without a dot is an ID already.
pub async fn resolve(client: &mut Client, name: &str) -> Result<String, Error> {
    let Some((service, rest)) = name.split_once('.') else { return Ok(name.to_owned()) };
    let not_found = |error| match error {
        Error::Usage(cause) => Error::usage(format!("task {name} not found: {cause}")),
        Error::Status(_) | Error::Connection(_) | Error::Failed(_) | Error::Output(_) => error,
    };
    let service = client.service(service).await.map_err(not_found)?;
    let mut filters = Filters { service_ids: vec![service.id.clone()], ..Filters::default() };
    let is_global = mode::is_global(&service);
    let mut rest = rest.to_owned();
    if is_global && let Ok(node) = client.node(&rest).await {
        filters.node_ids = vec![node.id.clone()];
        rest = node.id;
    } else if rest.parse::<u64>().is_ok_and(|slot| slot > 0) {
        // The manager then sends the tasks of one slot instead of all.
        filters.name_prefixes = vec![format!("{}.{rest}.", object::service::name(&service))];
    }
    only("task", name, select(client.tasks(filters).await?, &rest, is_global))
}

/// Returns one task ID for each instance that matches `SLOT` or `NODE_ID`, with an optional `.TASK_ID`:
/// the running task, else the newest.
fn select(mut tasks: Vec<Task>, text: &str, is_global: bool) -> Vec<String> {
    let (place, id) = text.split_once('.').map_or((text, None), |(place, id)| (place, Some(id)));
    tasks.retain(|task| {
        let is_in_place = place == task.slot.to_string() || is_global && place == task.node_id;
        is_in_place && id.is_none_or(|id| id == task.id)
    });
    tasks.sort_by_key(|task| {
        (Instance::of(task, is_global), !TaskCondition::of(task).is_serving(), created(task))
    });
    tasks.dedup_by_key(|task| Instance::of(task, is_global));
    tasks.into_iter().map(|task| task.id).collect()
}

#[cfg(test)]
mod tests {
    use protocol::wire::{Meta, TaskState, TaskStatus};

    use super::*;

    fn task(id: &str, slot: u64, node: &str, seconds: i64, state: TaskState) -> Task {
        let created_at = Some(prost_types::Timestamp { seconds, nanos: 0 });
        Task {
            id: id.to_owned(),
            slot,
            node_id: node.to_owned(),
            meta: Some(Meta { created_at, ..Meta::default() }),
            status: Some(TaskStatus { state: state.into(), ..TaskStatus::default() }),
            ..Task::default()
        }
    }

    #[test]
    fn name_selects_the_running_task_of_its_instance_else_the_newest() {
        let replicas = vec![
            task("a", 1, "n1", 1, TaskState::Running),
            task("b", 1, "n1", 2, TaskState::Ready),
            task("c", 10, "n1", 3, TaskState::Failed),
            task("d", 10, "n2", 4, TaskState::Failed),
        ];
        for (text, expected) in
            [("1", "a"), ("10", "d"), ("1.b", "b"), ("1.c", ""), ("2", ""), ("n1", "")]
        {
            assert_eq!(select(replicas.clone(), text, false).concat(), expected, "{text}");
        }
        let global = vec![
            task("a", 0, "n1", 1, TaskState::Running),
            task("b", 0, "n2", 1, TaskState::Running),
        ];
        assert_eq!(select(global.clone(), "n2", true), ["b"]);
        assert_eq!(select(global, "0", true), ["a", "b"], "the name is ambiguous");
    }
}
