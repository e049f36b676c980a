//! `ls`, `images`, `volumes` and `port`: what projects have in the cluster.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use compose::NAMESPACE_LABEL;
use protocol::{
    finding::FindingCode,
    image::ImageReference,
    remedy,
    wire::{PortConfig, Service},
};
use rollout::{compare::named_image, health::is_active};
use serde_json::Value;
use swarm_client::{
    Error,
    object::{
        service::name,
        task::{image, is_running},
    },
};

use super::{ServiceKeys, data_notes, exec::running_task, target::DeployedProject};
use crate::{
    connection::Connection,
    output::{FORMAT_HELP, Filter, Format, json},
    stack::{
        files::ProjectFiles,
        objects::{self, spec_of},
        project::is_compose,
    },
    task::published_ports,
    text::{
        self, Page,
        table::{Layout, Table},
    },
};

/// How a list is printed.
#[derive(Args)]
pub(super) struct ListFormat {
    /// Print only the first column
    #[arg(short, long)]
    quiet: bool,
    #[arg(long, value_parser = Format::parse, default_value = "table", help = FORMAT_HELP)]
    format: Format,
}

impl ListFormat {
    /// Prints rows. The names of the columns are also the fields of JSON and of templates.
    pub(super) fn print<const N: usize>(
        &self,
        columns: [&str; N],
        rows: &[[impl Clone + Into<Value>; N]],
    ) -> Result<(), Error> {
        let rows = rows.iter().map(|row| row.clone().map(Into::<Value>::into));
        if self.quiet {
            let names = BTreeSet::from_iter(rows.map(|row| cell_text(&row[0])));
            return text::print(&Page::of_lines(names));
        }

        let objects = rows.clone().map(|row| Value::from_iter(columns.into_iter().zip(row)));
        match self.format {
            Format::Json => json::print(&Vec::from_iter(objects)),
            Format::Template(template) => template.print(objects),
            Format::Table => {
                let mut table = Table::new(&columns);
                for row in rows {
                    let cells = row.each_ref().map(cell_text);
                    table.row(&cells.each_ref().map(String::as_str));
                }
                text::print(&table.align(Layout::LIST))
            }
        }
    }
}

/// Returns a value as a table shows it.
fn cell_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Bool(true) => "yes".to_owned(),
        Value::Bool(false) => "no".to_owned(),
        Value::Null | Value::Number(_) | Value::Array(_) | Value::Object(_) => value.to_string(),
    }
}

/// `swarmctl ls`.
#[derive(Args)]
pub(crate) struct ListProjects {
    /// Include the projects that run nothing
    #[arg(short, long)]
    all: bool,
    /// List only the projects whose name contains a text
    #[arg(long, value_name = "name=TEXT")]
    filter: Option<Filter>,
    #[command(flatten)]
    format: ListFormat,
}

/// Prints a row for each Compose project of the cluster: its name, its status, and whether its data is protected. The
/// status is `running(N)` with the number of running tasks, or `exited(N)` with the number of services. Exited projects
/// are listed only with `--all`.
pub(super) async fn projects(flags: ListProjects, connection: &Connection) -> Result<(), Error> {
    let is_name =
        |text: &str| text.chars().all(|letter| letter.is_alphanumeric() || "-_".contains(letter));
    let part_of_name = match flags.filter {
        Some(Filter { key, value }) if key == "name" && is_name(&value) => value,
        Some(_) => return Err(Error::usage("the only filter is name=TEXT, with a part of a name")),
        // Without a filter, every project is listed: each name contains the empty text.
        None => String::new(),
    };

    let client = &mut connection.open().await?;
    let mut by_project = BTreeMap::<String, Vec<Service>>::new();
    for service in objects::services_of_all_stacks(client).await?.into_iter().filter(is_compose) {
        let project = spec_of(&service).label(NAMESPACE_LABEL).unwrap_or_default();
        by_project.entry(project.to_owned()).or_default().push(service);
    }
    by_project.retain(|project, _| project.contains(&part_of_name));

    let mut rows = Vec::new();
    for (project, services) in by_project {
        let tasks = objects::tasks(client, &services).await?;
        let status = if services.iter().any(|service| is_active(service, &tasks)) {
            format!("running({})", tasks.iter().filter(|task| is_running(task)).count())
        } else if flags.all {
            format!("exited({})", services.len())
        } else {
            // The project runs nothing, and only `--all` lists such projects.
            continue;
        };

        let record = objects::stored_stack(client, &project).await?.data;
        let is_protected = record.is_some_and(|record| record.is_protected);
        rows.push([Value::from(project), Value::from(status), Value::from(is_protected)]);
    }
    flags.format.print(["Name", "Status", "Protected"], &rows)
}

/// `swarmctl images` and `volumes`.
#[derive(Args)]
pub(crate) struct ListOfServices {
    #[command(flatten)]
    services: ServiceKeys,
    #[command(flatten)]
    format: ListFormat,
}

pub(super) async fn images(
    flags: ListOfServices,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let project = DeployedProject::open(&files, connection).await?;

    let mut rows = Vec::new();
    for service in &project.selected(&flags.services.keys)? {
        let deployed = image(spec_of(service).task.as_ref());
        let in_files =
            ImageReference::of(named_image(spec_of(service)).map_or(deployed, String::as_str));
        let id = ImageReference::of(deployed).digest.unwrap_or(deployed);

        rows.push(
            [id, name(service), in_files.name, in_files.tag.unwrap_or("latest")].map(str::to_owned),
        );
    }
    flags.format.print(["ID", "Service", "Repository", "Tag"], &rows)
}

/// Prints the volumes that the selected services use, with a row for each node that has a copy. If no service is named,
/// the unused volumes of the project are listed too. The default table is followed by notes on the project's data.
pub(super) async fn volumes(
    flags: ListOfServices,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let keys = &flags.services.keys;
    let mut project = DeployedProject::open(&files, connection).await?;
    let services = project.selected(keys)?;
    let lists_whole_project = keys.is_empty();

    let client = &mut project.client;
    let tasks = objects::tasks(client, &services).await?;
    let mounts = services
        .iter()
        .filter_map(|service| spec_of(service).container())
        .flat_map(|container| &container.mounts);
    let mounted = BTreeSet::from_iter(mounts.map(|mount| &mount.source));

    let mut listed = client.local_volumes_with_data_paths().await?;
    text::findings::print_all(&FindingCode::CheckIncomplete.for_each_of(&listed.warnings));
    listed.volumes.retain(|copy| {
        // A volume that an image declares is in no spec, so only its tasks show that it is used.
        let is_used = mounted.contains(&copy.name)
            || tasks.iter().any(|task| copy.task_ids.contains(&task.id));
        let belongs_to_project = copy.labels.get(NAMESPACE_LABEL) == Some(&project.name);
        is_used || (lists_whole_project && belongs_to_project)
    });

    let nodes = client.volume_nodes(&[], &listed.volumes).await;
    let record = objects::stored_stack(client, &project.name).await?.data.unwrap_or_default();
    let is_full_table = !flags.format.quiet && matches!(flags.format.format, Format::Table);
    let notes = data_notes::of_project(&listed.volumes, &record);

    let rows = listed
        .volumes
        .into_iter()
        .map(|copy| [copy.name, copy.driver, nodes.name(&copy.node_id).to_owned()]);
    flags.format.print(["Name", "Driver", "Node"], &Vec::from_iter(rows))?;

    if is_full_table {
        text::findings::print_all(&notes);
    }
    Ok(())
}

/// `swarmctl port`.
#[derive(Args)]
pub(crate) struct ShowPort {
    /// Service, as the compose file names it
    service: String,
    /// Port of the container
    port: u16,
    /// Number of the replica [default: the lowest that is running]
    #[arg(long, value_name = "SLOT")]
    index: Option<u64>,
    /// Protocol of the port
    #[arg(long, default_value = "tcp", value_parser = ["tcp", "udp", "sctp"], ignore_case = true)]
    protocol: String,
}

pub(super) async fn port(
    flags: ShowPort,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let ShowPort { service, port, index, protocol } = flags;
    let mut project = DeployedProject::open(&files, connection).await?;
    let task = running_task(&mut project, &service, index).await?;

    let is_meant = |published: &&PortConfig| {
        published.target_port == u32::from(port)
            && published.protocol().as_str_name().eq_ignore_ascii_case(&protocol)
    };
    let Some(published) = published_ports(&task).into_iter().find(is_meant) else {
        return Err(Error::Failed(format!(
            "{service} does not publish {port}/{protocol}: see {}",
            remedy::tasks(&service)
        )));
    };

    let address = task.instructions().address_of(published).unwrap_or("0.0.0.0");
    let host = if address.contains(':') { format!("[{address}]") } else { address.to_owned() };
    text::print_line(format!("{host}:{}", published.published_port))
}
