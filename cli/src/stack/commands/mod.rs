//! The commands of Docker Compose. They work on the project of the current folder, and know its services by their
//! keys in the files.

mod down;
mod images;
mod lifecycle;
mod order;
mod own_volumes;
mod ps;
mod scope;
mod streams;
mod target;
mod up;
mod volumes;

use clap::{Args, Subcommand};
use swarm_client::Error;

use super::{files::ProjectFiles, transition::Transition};
use crate::{connection::Connection, task::ps::PsOptions};

/// The commands for a project, in the order of the help.
#[derive(Subcommand)]
pub(crate) enum ProjectCommand {
    /// Build and deploy the Compose project of this folder, and wait until it runs
    Up(up::UpProject),
    /// Remove the Compose project of this folder, or some of its services, from the cluster; volumes stay
    Down(down::DownProject),
    /// List the tasks (containers) of the project
    Ps {
        #[command(flatten)]
        services: ServiceKeys,
        /// Include the tasks that were replaced or have ended
        #[arg(short, long)]
        all: bool,
        #[command(flatten)]
        options: PsOptions,
    },
    /// Show the logs of the project
    Logs(streams::ProjectLogs),
    /// Run a command in a running task of the project
    Exec(streams::ExecInProject),
    /// Run a command in a new task of a deployed service of the project
    Run(streams::RunInProject),
    /// Replace the tasks of the project with new tasks; changes to the compose files are not applied
    Restart(SelectedServices),
    /// Stop the services of the project; `start` or `up` brings them back
    Stop(SelectedServices),
    /// Start the services of the project that were stopped or have ended
    Start(SelectedServices),
    /// Build the images of the project and send them to the cluster, without deploying them
    Build(images::ProjectImageFlags),
    /// Look up the images of the project, so that the next `up` on this machine deploys their newest versions
    Pull(images::ProjectImageFlags),
}

/// The services that a command names.
#[derive(Args)]
pub(crate) struct ServiceKeys {
    /// Services, as the compose file names them [default: all]
    #[arg(value_name = "SERVICE")]
    keys: Vec<String>,
}

/// A project and some of its services.
#[derive(Args)]
pub(crate) struct SelectedServices {
    #[command(flatten)]
    files: ProjectFiles,
    #[command(flatten)]
    services: ServiceKeys,
}

/// Runs a command. `files` are the flags that precede it.
pub(crate) async fn run_in_project(
    command: ProjectCommand,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let change = async |selected: SelectedServices, files: ProjectFiles, transition| {
        let files = files.followed_by(selected.files);
        Box::pin(lifecycle::run(transition, files, &selected.services.keys, connection)).await
    };

    match command {
        ProjectCommand::Up(flags) => Box::pin(up::run(flags, files, connection)).await,
        ProjectCommand::Down(flags) => Box::pin(down::run(flags, files, connection)).await,
        ProjectCommand::Ps { services, all, options } => {
            Box::pin(ps::run(files, &services.keys, all, &options, connection)).await
        }
        ProjectCommand::Logs(flags) => Box::pin(streams::logs(flags, files, connection)).await,
        ProjectCommand::Exec(flags) => Box::pin(streams::exec(flags, files, connection)).await,
        ProjectCommand::Run(flags) => Box::pin(streams::run(flags, files, connection)).await,
        ProjectCommand::Restart(selected) => change(selected, files, Transition::Restart).await,
        ProjectCommand::Stop(selected) => change(selected, files, Transition::Stop).await,
        ProjectCommand::Start(selected) => change(selected, files, Transition::Start).await,
        ProjectCommand::Build(flags) => Box::pin(images::build(flags, files, connection)).await,
        ProjectCommand::Pull(flags) => Box::pin(images::pull(flags, files, connection)).await,
    }
}
