//! `/tasks`.

use axum::response::Response;
use protocol::wire::{ListTasksRequest, Node, Service, Task, TaskState, list_tasks_request};

use super::lost_tasks::DownNodes;
use crate::{call::Call, error::Result, filters::Filters, response};

/// The runtimes of a list: without a filter, network attachments and plugins are left out.
pub(super) fn runtimes(filters: &Filters) -> Vec<String> {
    Some(filters.get("runtime")).filter(|it| !it.is_empty()).unwrap_or(vec!["container".into()])
}

pub(super) async fn list(call: Call) -> Result<Response> {
    let keys =
        ["_up-to-date", "desired-state", "id", "label", "name", "node", "runtime", "service"];
    let filters = call.filters()?.only(&keys)?;
    let mut wanted = list_tasks_request::Filters {
        name_prefixes: filters.get("name"),
        id_prefixes: filters.get("id"),
        labels: filters.labels("label"),
        desired_states: filters.named("desired-state", TaskState::from_str_name)?,
        up_to_date: !filters.get("_up-to-date").is_empty(),
        runtimes: runtimes(&filters),
        ..Default::default()
    };
    let control = call.control().await?;
    for service in filters.get("service") {
        wanted.service_ids.push(control.id_of::<Service>(&service).await?);
    }
    for node in filters.get("node") {
        wanted.node_ids.push(control.id_of::<Node>(&node).await?);
    }

    let down = DownNodes::among(control.list::<Node>(()).await?);
    let tasks = control.list::<Task>(ListTasksRequest { filters: Some(wanted) }).await?;
    Ok(response::list(tasks.map(move |task| down.mark(task))))
}

pub(super) async fn inspect(call: Call) -> Result<Response> {
    let control = call.control().await?;
    let task = control.find::<Task>(&call.id).await?;
    let down = DownNodes::among(control.list::<Node>(()).await?);
    Ok(response::object(down.mark(task)))
}
