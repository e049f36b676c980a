//! `swarmctl stop` and `kill`.

use clap::Args;
use protocol::{
    swarm::{StopManner, StopVerb, command_request::Verb, exec_start::Operation},
    wire::Service,
};
use swarm_client::{Client, Error, object::task::service_name};

use super::chosen_services;
use crate::{
    connection::Connection,
    stack::{
        command_runner::{self, CommandProgress},
        commands::{
            SelectedServices, ServiceKeys, request, stop_timeout::StopTimeout,
            target::DeployedProject,
        },
        containers,
        files::ProjectFiles,
    },
    text,
};

/// `swarmctl stop`.
#[derive(Args)]
pub(crate) struct StopProject {
    #[command(flatten)]
    selected: SelectedServices,
    #[command(flatten)]
    timeout: StopTimeout,
}

/// `swarmctl kill`.
#[derive(Args)]
pub(crate) struct KillProject {
    #[command(flatten)]
    services: ServiceKeys,
    /// Signal to send; SIGKILL also stops the services, and after any other their restart policy applies
    #[arg(short, long, default_value = "SIGKILL")]
    signal: String,
    /// With -f, also include the services of other compose files
    #[arg(long)]
    remove_orphans: bool,
}

pub(crate) async fn stop(
    flags: StopProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let files = files.followed_by(flags.selected.files);
    let mut project = DeployedProject::open(&files, connection).await?;
    let services = chosen_services(&mut project, &files, &flags.selected.services.keys).await?;

    stop_services(&mut project, &files, &services, flags.timeout.manner()).await
}

pub(crate) async fn kill(
    flags: KillProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let keys = &flags.services.keys;
    let mut project = DeployedProject::open(&files, connection).await?;
    let services = if flags.remove_orphans {
        project.selected(keys)?
    } else {
        chosen_services(&mut project, &files, keys).await?
    };

    if !matches!(flags.signal.to_uppercase().as_str(), "SIGKILL" | "KILL" | "9") {
        return send_signal(&mut project.client, &services, &flags.signal).await;
    }

    let manner = StopManner { grace_seconds: Some(0), is_kill: true };
    stop_services(&mut project, &files, &services, manner).await
}

async fn send_signal(client: &mut Client, services: &[Service], signal: &str) -> Result<(), Error> {
    let tasks = containers::started_tasks(client, services).await?;
    containers::check_nodes(client, &tasks).await?;
    if tasks.is_empty() {
        text::report_line("No container is running");
    }

    let mut errors = Vec::new();
    for task in &tasks {
        text::print_line(format!(
            "Sending {signal} to task {} of {}",
            task.id,
            service_name(task)
        ))?;
        errors.extend(
            containers::operate(client, task, Operation::Signal(signal.to_owned())).await.err(),
        );
    }
    Error::combined(errors)
}

pub(in crate::stack::commands) async fn stop_services(
    project: &mut DeployedProject,
    files: &ProjectFiles,
    services: &[Service],
    manner: StopManner,
) -> Result<(), Error> {
    let mut request = request::for_services(project, files, services, Verb::Stop(StopVerb {}));
    request.manner = Some(manner);

    command_runner::run(&mut project.client, &request, &CommandProgress::default()).await.map(drop)
}
