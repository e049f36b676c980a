//! `swarmctl service`.

mod change;
mod create;
mod flags;
mod history;
pub(crate) mod page;
pub(crate) mod pinning;
mod rebalance;
mod run_output;
mod run_waits;
pub(crate) mod runs;
mod spec_change;
#[cfg(test)]
mod tests;
mod updates;
mod warnings;

use std::collections::BTreeMap;

use clap::Subcommand;
use protocol::wire::{
    ListServiceStatusesRequest, ListServicesRequest, RemoveServiceRequest, Service, Task,
    list_service_statuses_response::ServiceStatus, list_tasks_request,
};
use serde_json::json;
use swarm_client::{
    Client, Error,
    object::{
        mode,
        node::is_down,
        service::name,
        task::{image, is_running, is_wanted},
    },
};
use tonic::Code;

pub(crate) use self::change::ApplyOptions;
use crate::{
    accept::{Acceptance, AcceptedHarms},
    connection::Connection,
    explain,
    logs::{self, LogFlags},
    output::{self, Format, Listing, Output, ServiceFilters, docker, json},
    permissions::GuardedKind,
    service::{
        flags::{CreateService, UpdateService},
        spec_change::ServiceScale,
    },
    several::{for_each, show_each},
    task::{self, ps::PsOptions},
    text::{
        self, Page,
        table::{Layout, Table},
    },
};

/// The service commands.
#[derive(Subcommand)]
#[allow(clippy::large_enum_variant, reason = "one value, read once from the command line")]
pub(crate) enum Command {
    /// Create a service
    Create(CreateService),
    /// Explain why the tasks of a service are not running
    Explain {
        /// Service ID or name
        service: String,
        /// Output format
        #[arg(long, value_enum, default_value = "table")]
        format: Format,
    },
    /// List the earlier specs of a service and their changes
    History {
        /// Service ID or name
        service: String,
        /// Output format
        #[arg(long, value_enum, default_value = "table")]
        format: Format,
    },
    /// Show the logs of services
    #[command(visible_alias = "log")]
    Logs {
        /// Service IDs or names
        #[arg(required = true)]
        services: Vec<String>,
        /// Show only this run of a scheduled job, by its number in `service inspect`
        #[arg(long)]
        run: Option<u64>,
        #[command(flatten)]
        flags: LogFlags,
    },
    /// List services
    Ls(Listing),
    /// Inspect services
    Inspect {
        /// Service IDs or names
        #[arg(required = true)]
        services: Vec<String>,
        /// Show all tasks, including stopped ones
        #[arg(short, long)]
        all: bool,
        #[command(flatten)]
        output: Output,
    },
    /// Pause the update of a service
    PauseUpdate {
        /// Service ID or name
        service: String,
    },
    /// Accept the first tasks of a canary update, and update the rest of the service
    Promote {
        /// Service ID or name
        service: String,
        /// If the canaries do not run, continue as an ordinary update
        #[arg(long)]
        force: bool,
    },
    /// List the tasks of services
    Ps {
        /// Service IDs or names
        #[arg(required = true)]
        services: Vec<String>,
        #[command(flatten)]
        options: PsOptions,
    },
    /// Move running tasks to nodes with fewer tasks, such as new nodes
    Rebalance {
        /// Service ID or name
        service: String,
        /// Show the moves without starting them
        #[arg(long)]
        dry_run: bool,
        /// Output format
        #[arg(long, value_enum, default_value = "table")]
        format: Format,
    },
    /// Resume the paused update of a service
    ResumeUpdate {
        /// Service ID or name
        service: String,
    },
    /// Roll a service back to an earlier spec
    Rollback {
        /// Service ID or name
        service: String,
        /// Version from `service history` [default: the previous version]
        #[arg(long)]
        to: Option<u64>,
        #[command(flatten)]
        acceptance: Acceptance,
        #[command(flatten)]
        manner: ApplyOptions,
    },
    /// Run a command once in a new task of a service, or start a scheduled job now
    Run(runs::RunFlags),
    /// Change the number of replicas of services
    Scale {
        /// Services and their replica counts (SERVICE=REPLICAS)
        #[arg(required = true)]
        services: Vec<ServiceScale>,
        #[command(flatten)]
        harms: AcceptedHarms,
        #[command(flatten)]
        manner: ApplyOptions,
    },
    /// Stop the active run of a scheduled or one-off job
    StopRun {
        /// Service ID or name
        service: String,
    },
    /// Update a service
    Update(UpdateService),
    /// Remove services
    #[command(visible_alias = "rm")]
    Remove {
        /// Service IDs or names
        #[arg(required = true)]
        services: Vec<String>,
    },
}

/// Runs a command. Invalid flags are rejected before the client connects.
pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Error> {
    let client = connection.open();
    match command {
        Command::Create(flags) => {
            let manner = flags.manner;
            let accepted = flags.harms.codes.clone();
            let (spec, changes, references) = flags.spec()?;
            let mut client = client.await?;
            let outcome =
                create::create(&mut client, spec, &changes, &references, &accepted, manner);
            Box::pin(outcome).await
        }
        Command::Explain { service, format } => {
            explain::explain_service(&mut client.await?, &service, format).await
        }
        Command::History { service, format } => {
            history::print(&mut client.await?, &service, format).await
        }
        Command::Promote { service, force } => {
            updates::promote(&mut client.await?, &service, force).await
        }
        Command::Run(flags) => Box::pin(runs::run(&mut client.await?, &flags)).await,
        Command::StopRun { service } => runs::stop(&mut client.await?, &service).await,
        Command::Logs { services, run: Some(number), flags } => {
            runs::logs(&mut client.await?, &services, number, &flags).await
        }
        Command::Logs { services, run: None, flags } => {
            logs::of_services(&mut client.await?, &services, &flags).await
        }
        Command::Ls(listing) => {
            let filters = output::services(&listing.output.filter)?;
            ls(&mut client.await?, &listing, filters).await
        }
        Command::Inspect { services, all, output } => {
            let mut client = client.await?;
            show_each(&services, output.format, async |name| {
                inspect(&mut client, name, all, &output).await
            })
            .await
        }
        Command::PauseUpdate { service } => updates::pause(&mut client.await?, &service).await,
        Command::Ps { services, options } => ps(&mut client.await?, &services, &options).await,
        Command::Rebalance { service, dry_run, format } => {
            rebalance::rebalance(&mut client.await?, &service, dry_run, format).await
        }
        Command::ResumeUpdate { service } => updates::resume(&mut client.await?, &service).await,
        Command::Rollback { service, to, acceptance, manner } => {
            spec_change::roll_back(&mut client.await?, service, to, &acceptance, manner).await
        }
        Command::Scale { services, harms, manner } => {
            spec_change::scale(&mut client.await?, &services, &harms.into(), manner).await
        }
        Command::Update(flags) => {
            let manner = flags.manner;
            let acceptance = flags.acceptance.clone();
            let (service, changes, references) = flags.changes()?;
            let mut client = client.await?;
            spec_change::update(&mut client, service, &changes, &references, &acceptance, manner)
                .await
        }
        Command::Remove { services } => remove(&mut client.await?, &services).await,
    }
}

/// Removes services, or none of them if the operator's role forbids one.
async fn remove(client: &mut Client, names: &[String]) -> Result<(), Error> {
    GuardedKind::Service.check_all(client, names).await?;

    for_each(names, async |name| {
        let service_id = client.service(name).await?.id;
        client.control.remove_service(RemoveServiceRequest { service_id }).await?;
        text::print_line(name)
    })
    .await
}

/// Lists the services that match the filters.
pub(crate) async fn ls(
    client: &mut Client,
    listing: &Listing,
    filters: ServiceFilters,
) -> Result<(), Error> {
    let ServiceFilters { filters, modes } = filters;
    let request = ListServicesRequest { filters: Some(filters) };
    // The manager has no filter for the mode.
    let fits = |service: &Service| modes.is_empty() || modes.contains(&mode::name(service));
    if listing.output.format == Format::Json && !listing.quiet {
        let mut services = client.list("Service", request).await?;
        services.retain(fits);
        return json::print(&services);
    }
    let mut services = client.control.list_services(request).await?.into_inner().services;
    services.retain(fits);
    if let Some(template) = listing.template() {
        let statuses = statuses(client, &services).await?;
        return template
            .print(services.iter().map(|one| template_fields(one, statuses.get(&one.id))));
    }
    if listing.quiet {
        return text::print(&Page::of_lines(services.iter().map(|service| &service.id)));
    }
    let statuses = statuses(client, &services).await?;
    let mut table = Table::new(&["ID", "Name", "Image", "Replicas"]);
    for service in &services {
        let status = statuses.get(&service.id).cloned().unwrap_or_default();
        let image = image(service.spec.as_ref().and_then(|spec| spec.task.as_ref()));
        table.row(&[&service.id, name(service), image, &mode::replicas(service, &status)]);
    }
    text::print(&table.align(Layout::LIST))
}

/// The fields of a service in the template of a list.
fn template_fields(service: &Service, status: Option<&ServiceStatus>) -> serde_json::Value {
    let ports = service.endpoint.iter().flat_map(|endpoint| &endpoint.ports).map(|port| {
        let protocol = port.protocol().as_str_name().to_lowercase();
        let container = service.spec.as_ref().and_then(|spec| spec.container());
        let address = container.map_or("*", |container| container.port_address(port));
        format!("{address}:{}->{}/{protocol}", port.published_port, port.target_port)
    });
    json!({
        "ID": service.id,
        "Name": name(service),
        "Mode": mode::shown(service).unwrap_or("replicated"),
        "Replicas": mode::replicas(service, &status.cloned().unwrap_or_default()),
        "Image": image(service.spec.as_ref().and_then(|spec| spec.task.as_ref())),
        "Ports": ports.collect::<Vec<_>>().join(", "),
    })
}

async fn ps(client: &mut Client, names: &[String], options: &PsOptions) -> Result<(), Error> {
    let mut ids = Vec::new();
    for name in names {
        ids.push(client.service(name).await?.id);
    }
    task::ps::print(client, options, |filters| filters.service_ids = ids).await
}

/// Returns how many tasks of each service run and have completed. The manager counts them, so that
/// it does not send them all.
async fn statuses(
    client: &mut Client,
    services: &[Service],
) -> Result<BTreeMap<String, ServiceStatus>, Error> {
    let services = services.iter().map(|service| service.id.clone()).collect();
    let request = ListServiceStatusesRequest { services };
    let statuses = client.control.list_service_statuses(request).await?.into_inner().statuses;
    if statuses.iter().any(|status| status.has_reachable_count) {
        let shown = statuses.into_iter().map(ServiceStatus::without_lost);
        return Ok(shown.map(|status| (status.service_id.clone(), status)).collect());
    }

    // SwarmKit does not say which tasks are lost.
    let nodes = client.all_nodes().await?;
    let running = statuses.iter().map(|status| (status.service_id.clone(), status.running_tasks));
    let mut running = running.collect();
    for node in nodes.into_iter().filter(is_down) {
        let filters = list_tasks_request::Filters { node_ids: vec![node.id], ..Default::default() };
        without_lost(&mut running, client.tasks(filters).await)?;
    }
    let known = statuses.into_iter().map(|status| {
        let running_tasks = running.get(&status.service_id).copied().unwrap_or_default();
        (status.service_id.clone(), ServiceStatus { running_tasks, ..status })
    });
    Ok(known.collect())
}

/// Subtracts the tasks on a node that is down, because their state is unknown. If the node has more tasks
/// than a response can hold, the count of the manager stays.
fn without_lost(
    running: &mut BTreeMap<String, u64>,
    lost: Result<Vec<Task>, Error>,
) -> Result<(), Error> {
    let lost = match lost {
        Err(Error::Status(status)) if status.code() == Code::ResourceExhausted => return Ok(()),
        lost => lost?,
    };
    for task in lost.iter().filter(|task| is_running(task)) {
        if let Some(running) = running.get_mut(&task.service_id) {
            *running = running.saturating_sub(1);
        }
    }
    Ok(())
}

async fn inspect(client: &mut Client, name: &str, all: bool, output: &Output) -> Result<(), Error> {
    let service = client.service(name).await?;
    if let Format::Template(template) = output.format {
        return template.print([docker::object("Service", &service)]);
    }
    let mut filters = output::tasks(client, &output.filter).await?;
    filters.service_ids = vec![service.id.clone()];
    let mut tasks = client.tasks(task::listed(filters, all)).await?;
    if output.format == Format::Json {
        tasks.retain(|one| all || is_wanted(one));
        return json::print(&json!({
            "service": json::of("Service", &service),
            "tasks": json::all("Task", &tasks),
        }));
    }
    let status = client.service_status(&service.id).await?;
    let failures = match status.running_tasks < status.desired_tasks {
        true => explain::failures(client, &service.id).await,
        false => Page::default(),
    };
    let replicas = mode::replicas(&service, &status);
    text::print(&page::page(&service, &replicas, &failures))?;
    task::print_below(client, tasks, all).await
}
