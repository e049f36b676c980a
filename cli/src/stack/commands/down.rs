//! `swarmctl down`: removes a project, its clients before their databases.

use clap::Args;
use swarm_client::{Error, object::service::name};

use super::{
    ServiceKeys, order::DependencyGraph, target::DeployedProject, volumes::ProjectVolumes,
};
use crate::{
    connection::Connection,
    permissions::GuardedKind,
    stack::{
        files::ProjectFiles,
        project::warn_of_removal,
        remove::{TaskWait, remove, remove_some},
    },
};

/// `swarmctl down`.
#[derive(Args)]
pub(crate) struct DownProject {
    #[command(flatten)]
    files: ProjectFiles,
    #[command(flatten)]
    services: ServiceKeys,
    /// Also delete the project's own volumes on all nodes, after listing them and asking
    #[arg(short, long, conflicts_with = "keys")]
    volumes: bool,
    /// Delete the volumes without asking
    #[arg(short, long, requires = "volumes")]
    yes: bool,
    /// Also remove services that are no longer in the compose files, which is the default
    #[arg(long)]
    remove_orphans: bool,
}

/// Removes the stack of a project, or some of its services. With `-p`, the compose files are needed only for `--volumes`.
pub(super) async fn run(
    flags: DownProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let files = files.followed_by(flags.files);
    let mut project = Box::pin(DeployedProject::open(&files, connection)).await?;

    if !flags.services.keys.is_empty() {
        return Box::pin(remove_named(project, &flags.services.keys)).await;
    }

    let mut volumes = ProjectVolumes::default();
    if flags.volumes {
        volumes = Box::pin(ProjectVolumes::find(&mut project, &files)).await?;
        if !flags.yes {
            volumes.confirm().await?;
        }
    } else {
        Box::pin(warn_of_removal(&mut project.client, &project.services)).await;
    }

    let graph = Box::pin(DependencyGraph::read(&mut project, &files)).await;
    let levels = graph.levels(project.services);
    let names = levels.iter().map(|level| level.iter().map(|one| name(one).to_owned()).collect());
    let wait = TaskWait::InTurns(names.rev().collect());
    Box::pin(remove(&mut project.client, &[project.name], &wait)).await?;

    Box::pin(volumes.delete(&project.client)).await
}

async fn remove_named(mut project: DeployedProject, keys: &[String]) -> Result<(), Error> {
    let services = project.selected(keys)?;
    let ids = project.service_ids(keys)?;
    let client = &mut project.client;
    GuardedKind::Service.check_all(client, &ids).await?;

    Box::pin(warn_of_removal(client, &services)).await;
    Box::pin(remove_some(client, services)).await
}
