//! Finds tasks by the names that lists and logs show: `web.1`, `agent.NODE` and `web.1.TASK_ID`. The ID or the name
//! of a container stands for its task.

use std::ops::RangeInclusive;

use protocol::wire::{ContainerStatus, Task, TaskStatus, list_tasks_request::Filters};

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

/// The lengths of a container's ID, from the short form that Docker prints to the whole one.
const CONTAINER_ID_LENGTHS: RangeInclusive<usize> = 12..=64;

/// The length of a task's ID, which can consist of hexadecimal digits too.
const TASK_ID_LENGTH: usize = 25;

/// Whether a text has the form of a container's ID.
pub fn is_container_id(text: &str) -> bool {
    CONTAINER_ID_LENGTHS.contains(&text.len())
        && text.len() != TASK_ID_LENGTH
        && text.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// Returns the tasks that have had the container with an ID or a name. The current one comes first.
pub async fn tasks_of_container(client: &mut Client, text: &str) -> Result<Vec<Task>, Error> {
    let is_meant = |container: &ContainerStatus| {
        let has_name = !text.is_empty() && container.name == text;
        let has_id = is_container_id(text) && container.container_id.starts_with(text);
        has_name || has_id
    };

    let mut tasks = client.tasks(Filters::default()).await?;
    tasks.retain(|task| task.status.as_ref().and_then(TaskStatus::container).is_some_and(is_meant));
    tasks.sort_by_key(|task| (TaskCondition::of(task).has_ended(), created(task)));
    Ok(tasks)
}

/// Returns the ID of the task that a text names.
pub async fn resolve(client: &mut Client, name: &str) -> Result<String, Error> {
    let is_task_id =
        name.len() == TASK_ID_LENGTH && name.bytes().all(|digit| digit.is_ascii_alphanumeric());
    let Some((service, rest)) = name.split_once('.') else {
        return if is_task_id { Ok(name.to_owned()) } else { of_container(client, name).await };
    };

    let service = match client.service(service).await {
        // The name of a container can have a dot too.
        Err(Error::Usage(cause)) => {
            let not_found = |_| Error::usage(format!("task {name} not found: {cause}"));
            return of_container(client, name).await.map_err(not_found);
        }
        found => found?,
    };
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

/// Returns the ID of the current task of a container. Containers on several nodes can have the same name.
async fn of_container(client: &mut Client, text: &str) -> Result<String, Error> {
    let tasks = tasks_of_container(client, text).await?;
    let running = tasks.iter().filter(|task| !TaskCondition::of(task).has_ended()).count();

    only("task", text, tasks.into_iter().take(running.max(1)).map(|task| task.id).collect())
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
