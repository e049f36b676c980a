//! `swarmctl down`: removes a project, its clients before their databases.

use clap::Args;
use protocol::{
    finding::{Finding, FindingCode},
    wire::Service,
};
use swarm_client::{Client, Error, object::service::name};

use super::{
    ServiceKeys, order::DependencyGraph, target::DeployedProject, volumes::ProjectVolumes,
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
    /// Also remove services that are no longer in the compose files, which is the default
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
    let part = selected_part(&project, &files, &flags.services.keys, &mut findings)?;
    let removed = part.clone().unwrap_or_else(|| project.services.clone());

    let mut volumes = ProjectVolumes::default();
    if flags.volumes {
        let search = ProjectVolumes::find(&mut project, &files, part.as_deref(), &mut findings);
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

/// Returns the services that the user has selected by their keys or by profiles; `None` for the whole project.
fn selected_part(
    project: &DeployedProject,
    files: &ProjectFiles,
    keys: &[String],
    findings: &mut Vec<Finding>,
) -> Result<Option<Vec<Service>>, Error> {
    if !keys.is_empty() {
        return project.selected(keys).map(Some);
    }

    let Some(of_other_profiles) = files.services_of_other_profiles_if_known()? else {
        // Release 0.3 removes the whole project in this case.
        let message =
            "no compose file was found: --profile is ignored, and `down` applies to all services";
        findings.push(FindingCode::IneffectiveFlag.general(message));
        return Ok(None);
    };

    let deployed = project.services.iter().cloned();
    let (staying, selected): (Vec<_>, Vec<_>) =
        deployed.partition(|service| of_other_profiles.contains(name(service)));
    if staying.is_empty() {
        return Ok(None);
    }

    let names = objects::listed(staying.iter().map(name).collect());
    let message = format!("Keeping the services of other profiles: {names}");
    findings.push(FindingCode::ServiceKept.general(message));
    Ok(Some(selected))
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
