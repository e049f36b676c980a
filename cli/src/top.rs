//! `top`: the tasks that use the most processor time or memory, or restart most often.

use clap::{Args, ValueEnum, value_parser};
use protocol::{
    finding::FindingCode,
    swarm::{GetUsageRequest, GetUsageResponse, get_usage_request::Order},
    usage::TASKS_MAX,
};
use swarm_client::{Client, Error};

use crate::{
    connection::Connection,
    output::{Format, json},
    stack::{ProjectFiles, list_processes},
    text::{
        self, Page, human,
        table::{Layout, Table},
    },
};

#[derive(Args)]
pub(crate) struct Command {
    /// Show only the tasks of this service
    service: Option<String>,
    /// List the processes of the Compose project instead; the default in its folder, and with -p or -f
    #[arg(long, conflicts_with_all = ["node", "sort", "limit", "format"])]
    processes: bool,
    /// Show only the tasks on this node
    #[arg(long)]
    node: Option<String>,
    /// Column by which tasks are sorted [default: cpu]
    #[arg(long, value_enum)]
    sort: Option<SortColumn>,
    /// Maximum number of tasks [default: 50]
    #[arg(long, value_parser = value_parser!(u32).range(1..=i64::from(TASKS_MAX)))]
    limit: Option<u32>,
    /// Output format [default: table]
    #[arg(long, value_enum)]
    format: Option<Format>,
}

const DEFAULT_LIMIT: u32 = 50;

impl Command {
    /// Whether the user means the processes of a project, as `docker compose top` lists them.
    fn lists_processes(&self, files: &ProjectFiles) -> Result<bool, Error> {
        let asks_for_usage = self.node.is_some()
            || self.sort.is_some()
            || self.limit.is_some()
            || self.format.is_some();
        let names_project = *files != ProjectFiles::default();

        if asks_for_usage && names_project {
            return Err(Error::usage(
                "--node, --sort, --limit and --format are for the tasks of the whole cluster: use `swarmctl stats` for \
                 those of a project",
            ));
        }
        Ok(!asks_for_usage && (self.processes || names_project || files.selected_name()?.is_some()))
    }
}

#[derive(Clone, Copy, ValueEnum)]
enum SortColumn {
    Cpu,
    Memory,
    Restarts,
}

/// Shows the resource usage of tasks, and below it the HTTP traffic of their services.
pub(crate) async fn run(
    command: Command,
    files: &ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    if command.lists_processes(files)? {
        return list_processes(command.service.as_slice(), files, connection).await;
    }

    let mut client = connection.open().await?;
    let limit = command.limit.unwrap_or(DEFAULT_LIMIT);
    let mut request = GetUsageRequest { limit, ..Default::default() };
    request.set_order(match command.sort.unwrap_or(SortColumn::Cpu) {
        SortColumn::Cpu => Order::Cpu,
        SortColumn::Memory => Order::Memory,
        SortColumn::Restarts => Order::Restarts,
    });
    if let Some(name) = &command.service {
        request.service_id = client.service(name).await?.id;
    }
    if let Some(name) = &command.node {
        request.node_id = client.node(name).await?.id;
    }

    // `--node` shows no traffic: the node that receives a request counts it, but the task can be on any node.
    let mut traffic = if command.node.is_none() {
        client.http_overview(&request.service_id).await.traffic
    } else {
        Vec::new()
    };
    traffic.truncate(limit as usize);

    let usage = client.usage.get_usage(request).await;
    let usage =
        usage.map_err(|status| Error::of_call("measurements of tasks", status))?.into_inner();
    text::findings::print_all(&FindingCode::CheckIncomplete.for_each_of(&usage.warnings));

    match command.format.unwrap_or(Format::Table) {
        Format::Json => json::print(&json::ours("GetUsageResponse", &usage)),
        Format::Table | Format::Template(_) => {
            let mut page = page(&client, &usage);
            if !traffic.is_empty() {
                page.paragraph(&crate::routes::traffic_table(&traffic));
            }
            text::print(&page)
        }
    }
}

fn page(client: &Client, usage: &GetUsageResponse) -> Page {
    let mut table = Table::new(&["Task", "Node", "State", "CPU", "Memory", "Restarts"]);
    for (task, sample) in usage.tasks.iter().filter_map(|row| Some((row.task.as_ref()?, row.usage)))
    {
        table.row(&[
            client.name_or_id(&task.name, &task.id),
            client.name_or_id(&task.node, &task.node_id),
            task.state().as_str_name(),
            &sample.map_or("-".into(), |it| human::cpu_percent(it.nano_cpus)),
            &sample.map_or("-".into(), |it| human::bytes(it.memory_bytes as i64)),
            &task.restarts.to_string(),
        ]);
    }
    let mut page = table.align(Layout::LIST);
    if usage.omitted > 0 {
        page.line(format!("... and {} more tasks", usage.omitted));
    }
    page
}
