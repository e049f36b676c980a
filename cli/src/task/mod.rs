//! `swarmctl task`, and the table of tasks below other pages.

pub(crate) mod container_page;
pub(crate) mod container_state;
pub(crate) mod exec;
mod listing;
pub(crate) mod lost;
pub(crate) mod ps;

use clap::Subcommand;
use protocol::wire::{
    GetTaskRequest, ListTasksRequest, PortConfig, RemoveTaskRequest, Task, TaskState,
    list_tasks_request, port_config::PublishMode, task_status::RuntimeStatus,
};
use serde_json::json;
use swarm_client::{
    Client, Error,
    object::task::{Instance, created, image, is_wanted, service_name, states},
    resolve::NodeNames,
    task_name,
};

use self::{
    container_page::{container_lines, reference_lines},
    lost::{JsonListing, is_lost, last_state_cell, task_json, template_object},
};
use crate::{
    connection::Connection,
    explain,
    logs::{self, LogFlags},
    output::{self, Format, Listing, Output, json},
    permissions::GuardedKind,
    several::{for_each, show_each},
    text::{
        self, Page, human,
        table::{Layout, Table},
    },
};

/// The name of the error column.
const ERROR: &str = "Error";

/// The maximum length of an error in a table.
const ERROR_CHARS_MAX: usize = 120;

/// The task commands.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// List tasks
    Ls {
        /// Show all tasks, including stopped ones
        #[arg(short, long)]
        all: bool,
        #[command(flatten)]
        listing: Listing,
    },
    /// Run a command in a running task
    Exec(exec::ExecArguments),
    /// Explain why a task is not running
    Explain {
        /// ID or name of a task (web.1) or of its container
        task: String,
        /// Output format
        #[arg(long, value_enum, default_value = "table")]
        format: Format,
    },
    /// Inspect tasks
    Inspect {
        /// IDs or names of tasks (web.1) or of their containers
        #[arg(required = true)]
        tasks: Vec<String>,
        #[command(flatten)]
        output: Output,
    },
    /// Show the logs of tasks
    Logs {
        /// IDs or names of tasks (web.1) or of their containers
        #[arg(required = true)]
        tasks: Vec<String>,
        #[command(flatten)]
        flags: LogFlags,
    },
    /// Remove tasks
    #[command(visible_alias = "rm")]
    Remove {
        /// IDs or names of tasks (web.1) or of their containers
        #[arg(required = true)]
        tasks: Vec<String>,
    },
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Error> {
    if let Command::Exec(arguments) = &command {
        arguments.check()?;
    }
    let mut client = connection.open().await?;
    match command {
        Command::Ls { all, listing } => {
            let (template, Listing { quiet, output }) = (listing.template(), listing);
            let filters = listed(output::tasks(&mut client, &output.filter).await?, all);
            if let Some(template) = template {
                let tasks = client.tasks(filters).await?;
                return ps::print_template(&mut client, tasks, template).await;
            }
            let has_whole_slots = listing::has_whole_slots(&filters);
            let request = ListTasksRequest { filters: Some(filters) };
            let tasks = client.list("Task", request).await?;
            if output.format == Format::Json && !quiet {
                return json::print(&JsonListing::request(&mut client, tasks).await?);
            }
            let rows = listing::rows(&tasks, has_whole_slots)?;
            let page = match quiet {
                true => Page::of_lines(rows.iter().map(|row| &row.id)),
                false => listing::table(&mut client, &rows, all).await,
            };
            text::print(&page)?;
        }
        Command::Exec(mut arguments) => {
            arguments.task = task_name::resolve(&mut client, &arguments.task).await?;
            exec::run(client.channel, &arguments).await?;
        }
        Command::Explain { task, format } => {
            let task = task_name::resolve(&mut client, &task).await?;
            explain::explain_task(&mut client, &task, format).await?;
        }
        Command::Inspect { tasks, output } => {
            show_each(&tasks, output.format, async |id| inspect(&mut client, id, &output).await)
                .await?;
        }
        Command::Logs { mut tasks, flags } => {
            for task in &mut tasks {
                *task = task_name::resolve(&mut client, task).await?;
            }
            logs::of_tasks(&mut client, tasks, &flags).await?;
        }
        Command::Remove { tasks } => {
            GuardedKind::Task.check_all(&mut client, &tasks).await?;
            for_each(tasks, async |task: String| {
                let task_id = task_name::resolve(&mut client, &task).await?;
                let removed = task_id.clone();
                client.control.remove_task(RemoveTaskRequest { task_id }).await?;
                text::print_line(removed)
            })
            .await?;
        }
    }
    Ok(())
}

/// Adds the default filter of a list: tasks that should run, unless the filters name other states. The
/// manager applies it, because ended tasks can be the majority.
pub(crate) fn listed(
    mut filters: list_tasks_request::Filters,
    all: bool,
) -> list_tasks_request::Filters {
    if !all && filters.desired_states.is_empty() {
        filters.desired_states = states(|state| state <= TaskState::Complete);
    }
    filters
}

/// The observed state of a task, and when it reached that state.
fn last_state(task: &Task) -> String {
    let status = task.status.clone().unwrap_or_default();
    let state = if status.is_being_stopped_by_node() {
        "STOPPING"
    } else if task.is_stopped_outside() {
        "STOPPED"
    } else if status.is_restarting() {
        "RESTARTING"
    } else {
        status.state().as_str_name()
    };

    match &status.timestamp {
        Some(timestamp) => format!("{state} {}", human::relative(timestamp, &text::now())),
        None => state.to_owned(),
    }
}

/// The error of a task, shortened for a table. `task inspect` shows all of it.
fn error(task: &Task) -> String {
    let error = task.status.as_ref().map_or("", |status| &status.err);
    human::shortened(error, ERROR_CHARS_MAX)
}

/// The table below a page, sorted by slot, the newest task first. It has an error column if a task has an
/// error.
fn table(nodes: &NodeNames, mut tasks: Vec<Task>) -> Page {
    tasks.sort_by_key(|task| (task.slot, created(task)));
    let with_errors = tasks.iter().any(|task| !error(task).is_empty());
    let mut head =
        vec!["Task ID", "Service", "Slot", "Image", "Desired State", "Last State", "Node"];
    head.extend(with_errors.then_some(ERROR));
    let mut table = Table::new(&head);
    for task in &tasks {
        let (service, node) = (service_name(task), nodes.name(&task.node_id));
        let slot = task.slot.to_string();
        let state = last_state_cell(&last_state(task), is_lost(task, nodes));
        let image = image(task.spec.as_ref());
        let desired_state = task.desired_state().as_str_name();
        let mut cells = vec![&*task.id, service, &slot, image, desired_state, &state, node];
        let error = error(task);
        cells.extend(with_errors.then_some(&*error));
        table.row(&cells);
    }
    table.align(Layout::TASKS)
}

/// Writes the table below a page, if there are tasks.
pub(crate) async fn print_below(
    client: &mut Client,
    mut tasks: Vec<Task>,
    all: bool,
) -> Result<(), Error> {
    if tasks.is_empty() {
        return Ok(());
    }
    tasks.retain(|task| all || is_wanted(task));
    let mut nodes = NodeNames::default();
    nodes.request(client, tasks.iter().map(|task| &*task.node_id)).await;
    text::print_line("")?;
    text::print(&table(&nodes, tasks))
}

async fn inspect(client: &mut Client, id: &str, output: &Output) -> Result<(), Error> {
    let task_id = task_name::resolve(client, id).await?;
    let answer = client.control.get_task(GetTaskRequest { task_id }).await?;
    let Some(task) = answer.into_inner().task else {
        return Err(Error::usage(format!("task {id} not found")));
    };

    let mut nodes = NodeNames::default();
    if let Format::Template(template) = output.format {
        nodes.request(client, [task.node_id.as_str()]).await;
        return template.print([template_object(task, &nodes)]);
    }

    let mut filters = output::tasks(client, &output.filter).await?;
    filters.service_ids = vec![task.service_id.clone()];
    let mut parents = client.tasks(filters).await?;
    let is_global = !client.global_services(std::slice::from_ref(&task)).await?.is_empty();
    parents.retain(|other| !task.service_id.is_empty() || other.id == task.id);
    parents.retain(|other| Instance::of(other, is_global) == Instance::of(&task, is_global));
    nodes.request(client, parents.iter().chain([&task]).map(|shown| &*shown.node_id)).await;

    if output.format == Format::Json {
        let parents: Vec<_> = parents.iter().map(|parent| task_json(parent, &nodes)).collect();
        return json::print(&json!({ "task": task_json(&task, &nodes), "parents": parents }));
    }

    let service = client.name_or_id(service_name(&task), &task.service_id);
    text::print(&page(&task, service, &nodes))?;
    text::print(&Page::of_lines(["", "===> Task Parents"]))?;
    text::print(&table(&nodes, parents))
}

fn page(task: &Task, service: &str, nodes: &NodeNames) -> Page {
    let node = nodes.name(&task.node_id);
    let mut page = Page::default();
    page.field("ID", &task.id);
    page.field("Slot", task.slot);
    page.field("Service", service);
    page.append(&status_lines(task, nodes));
    page.optional_field("Node", node);
    page.heading("Spec");
    if let Some(container) = task.spec.as_ref().and_then(|task| task.container()) {
        page.append(&container_lines(container, "  "));
        page.append(&reference_lines(container, false));
    }
    Layout::PAGE.align(&page)
}

fn status_lines(task: &Task, nodes: &NodeNames) -> Page {
    let status = task.status.clone().unwrap_or_default();
    let mut lines = Page::default();
    lines.heading("Status");
    lines.field("  Desired State", task.desired_state().as_str_name());
    let last_state = last_state_cell(status.state().as_str_name(), is_lost(task, nodes));
    lines.field("  Last State", last_state);
    let timestamp = status.timestamp.as_ref().map(human::absolute);
    lines.optional_field("  Timestamp", &timestamp.unwrap_or_default());
    lines.optional_field("  Message", &status.message);
    lines.optional_field("  Error", &status.err);
    if let Some(RuntimeStatus::Container(container)) = &status.runtime_status {
        lines.optional_field("  ContainerID:", &container.container_id);
        if container.pid != 0 {
            lines.field("  Pid", container.pid);
        }
        if status.state > TaskState::Running as i32 {
            lines.field("  ExitCode", container.exit_code);
        }
    }
    lines.optional_field("Ports", &ports(task, "0.0.0.0"));
    lines
}

/// Lists the published ports of a task as `ADDRESS:PUBLISHED->TARGET/PROTOCOL`. A port that listens on all
/// addresses shows `wildcard`.
fn ports(task: &Task, wildcard: &str) -> String {
    let text = |port: &PortConfig| {
        let protocol = port.protocol().as_str_name().to_lowercase();
        let address = task.instructions().address_of(port).unwrap_or(wildcard);
        format!("{address}:{}->{}/{protocol}", port.published_port, port.target_port)
    };

    published_ports(task).into_iter().map(text).collect::<Vec<_>>().join(", ")
}

/// Returns the ports of a task on its node. For a task of a project that should run, it adds those of its service.
pub(crate) fn published_ports(task: &Task) -> Vec<&PortConfig> {
    let port_status = task.status.as_ref().and_then(|status| status.port_status.as_ref());
    let mut ports = Vec::from_iter(port_status.into_iter().flat_map(|status| &status.ports));

    if is_wanted(task) && task.is_of_project() {
        let of_service = task.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        ports.extend(of_service.filter(|port| port.publish_mode() == PublishMode::Ingress));
    }
    ports
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_requests_only_tasks_that_should_run_by_default() {
        let states = |asked: &[TaskState], all| {
            let desired_states = asked.iter().map(|state| *state as i32).collect();
            let filters = list_tasks_request::Filters { desired_states, ..Default::default() };
            let asked = listed(filters, all).desired_states.into_iter();
            asked.map(|state| TaskState::try_from(state).unwrap()).collect::<Vec<_>>()
        };
        let wanted = states(&[], false);
        for state in [TaskState::New, TaskState::Ready, TaskState::Running, TaskState::Complete] {
            assert!(wanted.contains(&state), "{state:?}");
        }
        for state in [TaskState::Shutdown, TaskState::Failed, TaskState::Remove] {
            assert!(!wanted.contains(&state), "{state:?}");
        }
        assert_eq!(states(&[], true), []);
        assert_eq!(states(&[TaskState::Shutdown], false), [TaskState::Shutdown]);
    }
}
