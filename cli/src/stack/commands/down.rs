//! `swarmctl down`: removes a project, its clients before their databases.

use clap::Args;
use swarm_client::{Error, object::service::name};

use super::{order::DependencyGraph, target::DeployedProject, volumes::ProjectVolumes};
use crate::{
    connection::Connection,
    stack::{
        files::ProjectFiles,
        remove::{TaskWait, remove},
    },
};

/// `swarmctl down`.
#[derive(Args)]
pub(crate) struct DownProject {
    #[command(flatten)]
    files: ProjectFiles,
    /// Also delete the project's own volumes on all nodes, after listing them and asking
    #[arg(short, long)]
    volumes: bool,
    /// Delete the volumes without asking
    #[arg(short, long, requires = "volumes")]
    yes: bool,
    /// Also remove services that are no longer in the compose files, which is the default
    #[arg(long)]
    remove_orphans: bool,
}

/// Removes the stack of a project. With `-p`, the compose files are needed only for `--volumes`.
pub(super) async fn run(
    flags: DownProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let files = files.followed_by(flags.files);
    let mut project = Box::pin(DeployedProject::open(&files, connection)).await?;

    let mut volumes = ProjectVolumes::default();
    if flags.volumes {
        volumes = Box::pin(ProjectVolumes::find(&mut project, &files)).await?;
        if !flags.yes {
            volumes.confirm().await?;
        }
    }

    let graph = Box::pin(DependencyGraph::read(&mut project, &files)).await;
    let levels = graph.levels(project.services);
    let names = levels.iter().map(|level| level.iter().map(|one| name(one).to_owned()).collect());
    let wait = TaskWait::InTurns(names.rev().collect());
    Box::pin(remove(&mut project.client, &[project.name], &wait)).await?;

    Box::pin(volumes.delete(&project.client)).await
}
