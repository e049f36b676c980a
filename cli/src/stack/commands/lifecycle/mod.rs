//! `stop`, `kill`, `start` and `restart`: updates of a project's services in the order of their dependencies.

mod sent_content;
pub(super) mod start;
pub(super) mod stop;

use protocol::wire::Service;
use swarm_client::{Error, object::service::name};

use super::{order::DependencyGraph, scope::RemovalScope, target::DeployedProject};
use crate::{
    permissions::GuardedKind,
    stack::{
        files::ProjectFiles,
        objects,
        transition::{Transition, spec_of},
    },
    text,
};

/// Returns the services with these keys. Without keys, it returns all but those of other profiles and files.
pub(super) async fn chosen_services(
    project: &mut DeployedProject,
    files: &ProjectFiles,
    keys: &[String],
) -> Result<Vec<Service>, Error> {
    let mut services = project.selected(keys)?;
    if !keys.is_empty() {
        services.iter().try_for_each(check_not_scheduled)?;
        return Ok(services);
    }

    let record =
        objects::stored_stack(&mut project.client, &project.name).await?.data.unwrap_or_default();
    let scope = RemovalScope { files, keys, with_orphans: false };
    let mut others = files.services_of_other_profiles()?;
    others.extend(scope.services_of_other_files(project, &record)?);

    services.retain(|service| !others.contains(name(service)));
    Ok(services)
}

/// Checks that the operator may change some services, and groups them so that each follows its dependencies.
async fn checked_levels(
    project: &mut DeployedProject,
    graph: &DependencyGraph,
    services: &[Service],
) -> Result<Vec<Vec<Service>>, Error> {
    let ids = Vec::from_iter(services.iter().map(|service| service.id.clone()));
    project.client.check_reads_values().await?;
    GuardedKind::Service.check_all(&mut project.client, &ids).await?;

    // The other services count for the order, because a dependency can be indirect.
    let mut levels = graph.levels(project.services.clone());
    for level in &mut levels {
        level.retain(|service| ids.contains(&service.id));
    }
    Ok(levels)
}

/// Fails for a scheduled job that the user has named, because the command would do nothing with it.
fn check_not_scheduled(service: &Service) -> Result<(), Error> {
    if !spec_of(service).has_schedule() {
        return Ok(());
    }

    let name = name(service);
    Err(Error::Failed(format!(
        "nothing was changed, because {name} is a scheduled job: run it with `swarmctl service run \
         {name}`, or pause it with `swarmctl service update {name} --schedule-paused true`"
    )))
}

/// Prints which transition a service has got, if any.
fn announce(service: &Service, written: Option<Transition>) -> Result<(), Error> {
    let verb = match written {
        None => "Keeping",
        Some(Transition::Stop) => "Stopping",
        Some(Transition::Start) => "Starting",
        Some(Transition::Restart) => "Restarting",
    };
    text::print_line(format!("{verb} service {}", name(service)))
}
