//! `swarmctl down`: removes a project, its clients before their databases.

use clap::Args;
use protocol::wire::Service;
use swarm_client::{Client, Error, object::service::name};

use super::{
    ServiceKeys, order::DependencyGraph, scope::RemovalScope, target::DeployedProject,
    volumes::ProjectVolumes,
};
use crate::{
    connection::Connection,
    permissions::GuardedKind,
    stack::{
        files::ProjectFiles,
        objects,
        project::left_by_removal,
        remove::{TaskWait, remove, remove_some},
    },
    text,
};

/// `swarmctl down`.
#[derive(Args)]
pub(crate) struct DownProject {
    #[command(flatten)]
    files: ProjectFiles,
    #[command(flatten)]
    services: ServiceKeys,
    /// Also delete the volumes that only these services use, on all nodes, after listing them and asking
    #[arg(short, long)]
    volumes: bool,
    /// Delete the volumes without asking
    #[arg(short, long, requires = "volumes")]
    yes: bool,
    /// With -f, also remove the services of other compose files; without -f, that is the default
    #[arg(long)]
    remove_orphans: bool,
}

/// Removes the stack of a project, or some of its services. With `-p`, the compose files are needed only for `--volumes`
/// and `--profile`.
pub(super) async fn run(
    flags: DownProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let files = files.followed_by(flags.files);
    let mut project = Box::pin(DeployedProject::open(&files, connection)).await?;
    let mut findings = Vec::new();
    let stored = objects::stored_stack(&mut project.client, &project.name).await?;
    let record = stored.data.unwrap_or_default();

    let scope = RemovalScope {
        files: &files,
        keys: &flags.services.keys,
        with_orphans: flags.remove_orphans,
    };
    let part = scope.selected_part(&project, &record, &mut findings)?;
    let removed = part.clone().unwrap_or_else(|| project.services.clone());

    let mut volumes = ProjectVolumes::default();
    if flags.volumes {
        let search =
            ProjectVolumes::find(&mut project, &files, part.as_deref(), &record, &mut findings);
        volumes = Box::pin(search).await?;
    } else {
        findings.extend(Box::pin(left_by_removal(&mut project.client, &removed)).await);
    }

    text::findings::print_all(&findings);
    volumes.announce();
    if !flags.yes {
        volumes.confirm().await?;
    }

    let graph = Box::pin(DependencyGraph::read(&mut project, &files)).await;
    let mut levels = graph.levels(removed);
    levels.reverse();
    if part.is_some() {
        Box::pin(remove_in_turns(&mut project.client, levels)).await?;
    } else {
        let names = |level: &Vec<Service>| level.iter().map(|one| name(one).to_owned()).collect();
        let wait = TaskWait::InTurns(levels.iter().map(names).collect());
        Box::pin(remove(&mut project.client, &[project.name], &wait)).await?;
    }

    Box::pin(volumes.delete(&project.client)).await
}

/// Removes groups of services, each after the tasks of the one before have stopped.
async fn remove_in_turns(client: &mut Client, groups: Vec<Vec<Service>>) -> Result<(), Error> {
    let ids = Vec::from_iter(groups.iter().flatten().map(|service| service.id.clone()));
    GuardedKind::Service.check_all(client, &ids).await?;

    for group in groups {
        Box::pin(remove_some(client, group)).await?;
    }
    Ok(())
}
