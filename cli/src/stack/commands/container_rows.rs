//! What `ps --quiet` and the templates of `ps` print: the containers of a project, with the IDs and names that Docker's own
//! commands accept.

use std::collections::BTreeSet;

use protocol::wire::{ContainerStatus, Task, TaskStatus};
use serde_json::Value;
use swarm_client::object::task::{created, service_name};

use crate::{
    task::ps::TemplateRow,
    text::{self, human},
};

/// How many digits of a container's ID Docker prints in a list.
const SHORT_ID_DIGITS: usize = 12;

/// How much of a container's ID is printed.
#[derive(Clone, Copy)]
pub(super) enum IdLength {
    Short,
    Whole,
}

/// Returns the fields of each container, with the values that they have under Compose.
///
/// A task without a container, such as a process, keeps its own ID and name.
pub(super) fn of(rows: Vec<TemplateRow>, project: &str, length: IdLength) -> Vec<Value> {
    let LastUsers { of_containers, of_names } = LastUsers::among(&rows);

    let mut containers = Vec::new();
    for TemplateRow { task, mut fields } in rows {
        fields["TaskID"] = task.id.clone().into();
        fields["Project"] = project.into();
        fields["Service"] = service_key(&task).into();
        if let Some(time) = task.meta.as_ref().and_then(|meta| meta.created_at) {
            fields["CreatedAt"] = human::absolute(&time).into();
            fields["RunningFor"] = human::relative(&time, &text::now()).into();
        }

        if let Some(container) = container_of(&task) {
            if !of_containers.contains(&task.id) {
                continue;
            }

            let short_id = format!("{:.SHORT_ID_DIGITS$}", container.container_id);
            let has_name = of_names.contains(&task.id);
            fields["Name"] = if has_name { &container.name } else { &short_id }.clone().into();
            fields["ID"] = match length {
                IdLength::Short => short_id.into(),
                IdLength::Whole => container.container_id.clone().into(),
            };
        }
        fields["Names"] = fields["Name"].clone();
        containers.push(fields);
    }
    containers
}

/// The IDs of the tasks whose reports still hold. A later task can take over the container of a task, or its name.
struct LastUsers {
    of_containers: BTreeSet<String>,
    of_names: BTreeSet<String>,
}

impl LastUsers {
    fn among(rows: &[TemplateRow]) -> Self {
        let mut newest_first = Vec::from_iter(rows.iter().map(|row| &row.task));
        newest_first.sort_by_key(|task| created(task));

        let mut users = Self { of_containers: BTreeSet::new(), of_names: BTreeSet::new() };
        let mut seen_ids = BTreeSet::new();
        let mut seen_names = BTreeSet::new();
        for task in newest_first {
            let Some(container) = container_of(task) else { continue };
            if seen_ids.insert(&container.container_id) {
                users.of_containers.insert(task.id.clone());
            }
            if !container.name.is_empty() && seen_names.insert((&task.node_id, &container.name)) {
                users.of_names.insert(task.id.clone());
            }
        }
        users
    }
}

fn container_of(task: &Task) -> Option<&ContainerStatus> {
    let container = task.status.as_ref().and_then(TaskStatus::container)?;
    // A process reports the ID of its task.
    let is_container = !container.container_id.is_empty() && container.container_id != task.id;
    is_container.then_some(container)
}

fn service_key(task: &Task) -> &str {
    let key = task.container().and_then(|container| container.compose_service_key());
    key.unwrap_or_else(|| service_name(task))
}

#[cfg(test)]
mod tests {
    use protocol::wire::{Meta, task_status::RuntimeStatus};
    use serde_json::json;

    use super::*;

    fn row(id: &str, seconds: i64, container_id: &str) -> TemplateRow {
        let container = ContainerStatus {
            container_id: container_id.to_owned(),
            name: "shop-web-1".to_owned(),
            ..Default::default()
        };
        let created_at = Some(prost_types::Timestamp { seconds, nanos: 0 });
        let runtime_status = Some(RuntimeStatus::Container(container));

        let task = Task {
            id: id.to_owned(),
            meta: Some(Meta { created_at, ..Default::default() }),
            status: Some(TaskStatus { runtime_status, ..Default::default() }),
            ..Default::default()
        };
        TemplateRow { task, fields: json!({ "ID": id, "Name": "shop_web.1" }) }
    }

    fn names(rows: Vec<TemplateRow>) -> Vec<Value> {
        of(rows, "shop", IdLength::Short).iter().map(|fields| fields["Names"].clone()).collect()
    }

    #[test]
    fn container_that_several_tasks_have_had_is_listed_once() {
        assert_eq!(names(vec![row("new", 2, "aaaa"), row("old", 1, "aaaa")]), ["shop-web-1"]);
    }

    #[test]
    fn replaced_container_is_not_listed_under_the_name_of_its_successor() {
        let rows = vec![row("new", 2, "aaaa"), row("old", 1, "0123456789abcdef")];
        assert_eq!(names(rows), ["shop-web-1", "0123456789ab"]);
    }

    #[test]
    fn task_without_a_container_keeps_its_id() {
        assert_eq!(
            of(vec![row("task-of-a-process", 1, "task-of-a-process")], "shop", IdLength::Short)[0]
                ["ID"],
            "task-of-a-process"
        );
    }
}
