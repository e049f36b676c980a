//! The commands of Docker Compose. They work on the project of the current folder, and know its services by their
//! keys in the files.

mod attached;
mod config;
mod container_rows;
mod copy;
mod data_notes;
mod deployments;
mod down;
mod exec;
mod images;
mod lifecycle;
mod listings;
mod logs;
mod processes;
mod ps;
mod request;
mod run;
mod scope;
mod stats;
mod stop_timeout;
mod target;
mod up;
mod wait;

use clap::{Args, Subcommand};
use swarm_client::Error;

use self::lifecycle::{start, stop};
pub(crate) use self::{config::ShowConfig, processes::list_processes};
use super::files::ProjectFiles;
use crate::{
    connection::{Connection, socket_without_letter},
    status::StatusArguments,
};

/// The commands for a project.
#[derive(Subcommand)]
pub(crate) enum ProjectCommand {
    /// Build and deploy the Compose project of this folder, and wait until it runs
    Up(up::UpProject),
    /// Remove the Compose project of this folder, or some of its services, from the cluster; volumes stay
    Down(down::DownProject),
    /// List the tasks (containers) of the project
    Ps(ps::ListTasks),
    /// Show what needs attention in the project and on the servers, and exit with an error if anything does
    Status(StatusArguments),
    /// Explain why the tasks of a service are not running
    Explain(deployments::ExplainService),
    /// List the revisions (stored deployments) of the project
    History(deployments::ShowHistory),
    /// Return the project to an earlier revision; no job runs again
    Rollback(deployments::RollBackProject),
    /// Show the logs of the project
    Logs(logs::ProjectLogs),
    /// Run a command in a running task of the project
    Exec(exec::ExecInProject),
    /// Run a command in a new task with the settings of a service of the project
    Run(run::RunInProject),
    /// Copy files between this machine and the containers of a service
    Cp(copy::CopyFiles),
    /// Restart the containers of the project; this applies edits of mounted files, but not of the compose files
    Restart(start::RestartProject),
    /// Stop the services of the project; `start` or `up` brings them back
    Stop(stop::StopProject),
    /// Stop the services of the project at once, or send their containers a signal
    #[command(arg = socket_without_letter())]
    Kill(stop::KillProject),
    /// Start the services of the project that were stopped or have ended, and their dependencies
    Start(start::StartProject),
    /// Deploy the services of the project without starting them
    Create(up::UpProject),
    /// Remove the stopped services of the project; volumes stay
    #[command(arg = socket_without_letter())]
    Rm(down::RemoveStopped),
    /// Deploy services of the project with other numbers of replicas
    Scale(up::ScaleProject),
    /// Wait until the containers of services have ended
    Wait(wait::AwaitServices),
    /// Build the images of the project and send them to the cluster, without deploying them
    Build(images::BuildProject),
    /// Look up the images of the project, so that the next `up` on this machine deploys their newest versions
    Pull(images::PullProject),
    /// Push the built images of the project to their registries
    Push(images::PushProject),
    /// List the Compose projects of the cluster
    Ls(listings::ListProjects),
    /// List the deployed images of the project
    Images(listings::ListOfServices),
    /// List the volumes of the project
    Volumes(listings::ListOfServices),
    /// Print the published address of a port of a service
    Port(listings::ShowPort),
    /// Show the processor time and memory that the tasks of the project use
    Stats(stats::ShowUsage),
}

/// The services that a command names.
#[derive(Args, Default)]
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

/// Runs a Compose command, such as `up`. `files` holds the flags before the command that select the project.
pub(crate) async fn run_in_project(
    command: ProjectCommand,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    match command {
        ProjectCommand::Up(flags) => Box::pin(up::run(flags, files, connection)).await,
        ProjectCommand::Down(flags) => Box::pin(down::run(flags, files, connection)).await,
        ProjectCommand::Ps(flags) => ps::run(flags, files, connection).await,
        ProjectCommand::Status(flags) => deployments::status(flags, files, connection).await,
        ProjectCommand::Explain(flags) => deployments::explain(flags, files, connection).await,
        ProjectCommand::History(flags) => deployments::history(flags, files, connection).await,
        ProjectCommand::Rollback(flags) => {
            Box::pin(deployments::roll_back(flags, files, connection)).await
        }
        ProjectCommand::Logs(flags) => Box::pin(logs::run(flags, files, connection)).await,
        ProjectCommand::Exec(flags) => exec::exec(flags, files, connection).await,
        ProjectCommand::Run(flags) => Box::pin(run::run(flags, files, connection)).await,
        ProjectCommand::Cp(flags) => Box::pin(copy::run(flags, files, connection)).await,
        ProjectCommand::Restart(flags) => start::restart(flags, files, connection).await,
        ProjectCommand::Stop(flags) => stop::stop(flags, files, connection).await,
        ProjectCommand::Kill(flags) => stop::kill(flags, files, connection).await,
        ProjectCommand::Start(flags) => start::start(flags, files, connection).await,
        ProjectCommand::Create(flags) => up::create(flags, files, connection).await,
        ProjectCommand::Rm(flags) => Box::pin(down::remove_stopped(flags, files, connection)).await,
        ProjectCommand::Scale(flags) => up::scale(flags, files, connection).await,
        ProjectCommand::Wait(flags) => Box::pin(wait::run(flags, files, connection)).await,
        ProjectCommand::Build(flags) => Box::pin(images::build(flags, files, connection)).await,
        ProjectCommand::Pull(flags) => images::pull(flags, files, connection).await,
        ProjectCommand::Images(flags) => listings::images(flags, files, connection).await,
        ProjectCommand::Volumes(flags) => listings::volumes(flags, files, connection).await,
        ProjectCommand::Port(flags) => listings::port(flags, files, connection).await,
        ProjectCommand::Stats(flags) => stats::run(flags, files, connection).await,
        ProjectCommand::Push(flags) => images::push(&flags, files),
        ProjectCommand::Ls(flags) => listings::projects(flags, connection).await,
    }
}
