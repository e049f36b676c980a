//! `swarmctl status`, `explain`, `history` and `rollback`: commands of stacks and services for the project of this folder.

use clap::Args;
use swarm_client::Error;

use super::target::DeployedProject;
use crate::{
    accept::Acceptance,
    connection::Connection,
    explain,
    output::Format,
    service::ApplyOptions,
    stack::{files::ProjectFiles, revisions},
    status::{self, StatusArguments},
};

/// `swarmctl explain`.
#[derive(Args)]
pub(crate) struct ExplainService {
    /// Service, as the compose file names it
    service: String,
    /// Output format
    #[arg(long, value_enum, default_value = "table")]
    format: Format,
}

/// `swarmctl history`.
#[derive(Args)]
pub(crate) struct ShowHistory {
    /// Output format
    #[arg(long, value_enum, default_value = "table")]
    format: Format,
}

/// `swarmctl rollback`.
#[derive(Args)]
pub(crate) struct RollBackProject {
    /// Revision [default: the previous one that has not failed]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    to: Option<u64>,
    #[command(flatten)]
    acceptance: Acceptance,
    #[command(flatten)]
    manner: ApplyOptions,
}

/// Shows the problems of the project and of the servers. Outside of a project, it shows those of all services.
pub(super) async fn status(
    flags: StatusArguments,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let project = files.selected_name()?;

    status::run(connection.open().await?, flags, project.as_deref()).await
}

pub(super) async fn explain(
    flags: ExplainService,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let mut project = DeployedProject::open(&files, connection).await?;
    let service_id = project.service(&flags.service)?.id.clone();

    explain::explain_service(&mut project.client, &service_id, flags.format).await
}

pub(super) async fn history(
    flags: ShowHistory,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let mut project = DeployedProject::open(&files, connection).await?;

    revisions::history(&mut project.client, &project.name, flags.format).await
}

/// Returns the project to an earlier revision. Like `up`, it waits even without a terminal.
pub(super) async fn roll_back(
    flags: RollBackProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let DeployedProject { mut client, name, .. } =
        DeployedProject::open(&files, connection).await?;

    let manner = flags.manner.waiting_by_default();
    revisions::roll_back(&mut client, &name, flags.to, &flags.acceptance, manner).await
}
