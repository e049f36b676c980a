//! Prepares a deployment: turns the services as the files describe them into the specs to deploy, and names the files
//! that the client must upload first. [`crate::revision::Plan`] then orders the writes of these specs.

mod create;
mod mounts;
mod questions;
mod rollback;

use protocol::{
    swarm::{Preparation, PreparationRefusal, PrepareRequest, StackService},
    wire::ServiceSpec,
};
use rollout::plan::{keep_one_writer, keep_one_writer_on_file_server};

pub use self::{mounts::mount_plan, questions::NodeQuestions, rollback::restore_sent_folders};
use crate::{DeployedProject, deployed::spec_of};

/// Returns the specs to deploy and the files to upload, or else a refusal.
pub fn prepare(request: PrepareRequest, project: &DeployedProject) -> Preparation {
    run_steps(request, project)
        .unwrap_or_else(|refusal| Preparation { refusal: Some(refusal), ..Default::default() })
}

/// Leaves out what `create` keeps, plans the mounts, and then completes the specs.
fn run_steps(
    mut request: PrepareRequest,
    project: &DeployedProject,
) -> Result<Preparation, PreparationRefusal> {
    let has_docker_manager = project.has_docker_manager();
    let mut preparation = Preparation::default();

    create::stop_in_advance(&mut request, project, &mut preparation)?;
    mounts::replace_bind_mounts(&mut request, project, &mut preparation)?;

    // Whether a service has data, and so must stop before its successor starts, depends on its final mounts.
    for spec in specs_mut(&mut request.services) {
        let deployed = project.service(spec.name()).map(spec_of);
        // The client of a project goes on to decide about the order, which a singleton settles.
        if spec.is_of_project() && !has_docker_manager {
            preparation.findings.extend(keep_one_writer_on_file_server(deployed, spec));
        }
        preparation.findings.extend(keep_one_writer(
            deployed,
            spec,
            project.is_required_by_default,
        ));
    }

    // Docker would drop this field, so that every deployment would seem to change the service.
    if has_docker_manager {
        for spec in specs_mut(&mut request.services) {
            spec.compose = None;
        }
    }

    for (name, found) in &project.engine_networks {
        preparation.engine_networks.insert(name.clone(), found.name_in_engine.clone());
    }

    preparation.services = request.services;
    Ok(preparation)
}

fn specs(services: &[StackService]) -> impl Iterator<Item = &ServiceSpec> {
    services.iter().filter_map(|service| service.spec.as_ref())
}

fn specs_mut(services: &mut [StackService]) -> impl Iterator<Item = &mut ServiceSpec> {
    services.iter_mut().filter_map(|service| service.spec.as_mut())
}
