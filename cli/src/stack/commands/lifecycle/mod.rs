//! `stop`, `kill`, `start` and `restart`: their flags, and the services that they mean.

mod sent_content;
pub(super) mod start;
pub(super) mod stop;

use protocol::{remedy, wire::Service};
use swarm_client::{Error, object::service::name};

use super::{scope::RemovalScope, target::DeployedProject};
use crate::stack::{
    files::ProjectFiles,
    objects::{self, spec_of},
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
    let mut others = scope.services_of_other_profiles(project)?;
    others.extend(scope.services_of_other_files(project, &record)?);

    services.retain(|service| !others.contains(name(service)));
    Ok(services)
}

/// Fails for a scheduled job that the user has named, because the command would do nothing with it.
fn check_not_scheduled(service: &Service) -> Result<(), Error> {
    if !spec_of(service).has_schedule() {
        return Ok(());
    }

    let name = name(service);
    Err(Error::Failed(format!(
        "nothing was changed, because {name} is a scheduled job: run it with {run}, or pause it \
         with {pause}",
        run = remedy::run_job(name),
        pause = remedy::pause_schedule(name)
    )))
}
