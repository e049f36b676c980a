//! Prepares a deployment: turns the services as the files describe them into the specs to deploy, and names the files
//! that the client must upload first. [`crate::revision::Plan`] then orders the writes of these specs.

mod create;
mod mounts;
mod places;
mod questions;
mod rollback;
mod volume_questions;

use std::collections::BTreeMap;

use protocol::{
    swarm::{
        ObservedTasks, Preparation, PreparationRefusal, PrepareRequest, ProjectRecord, StackService,
    },
    wire::ServiceSpec,
};
use rollout::plan::{keep_one_writer, keep_one_writer_on_file_server};

pub use self::{
    questions::NodeQuestions, rollback::restore_sent_folders, volume_questions::volume_questions,
};
use crate::{DeployedProject, deployed::spec_of, mounts::observe_tasks};

/// The plan for the mounts of a project.
#[derive(Debug, Default)]
pub struct PreparedDeployment {
    /// The part that the client gets.
    pub preparation: Preparation,
    /// The places and homes to store. It has no `data`, which is planned later, with the remaining fields.
    pub record: ProjectRecord,
    /// The new path of each project folder that has moved, by its old one.
    pub moved_folders: BTreeMap<String, String>,
    /// The recorded paths on which tasks may start without their data, and the lost ones that no task mounts any more.
    pub replaced_paths: Vec<String>,
    /// The recorded paths of the client's node that are folders without any entry.
    pub empty_paths: Vec<String>,
}

/// Returns the specs to deploy and the files to upload, or else a refusal.
pub fn prepare(request: PrepareRequest, project: &DeployedProject) -> PreparedDeployment {
    let mut prepared = PreparedDeployment::default();
    let Err(refusal) = fill_preparation(request, project, &mut prepared) else { return prepared };

    let findings = prepared.preparation.findings;
    let preparation = Preparation { refusal: Some(refusal), findings, ..Default::default() };
    PreparedDeployment { preparation, ..Default::default() }
}

/// Turns the specs of a request, which mirror the compose files, into the specs to deploy. Puts them into `prepared`, with
/// the files that the client must upload and the findings for the user.
///
/// Fails if the project cannot be deployed like this. `prepared` then has the findings up to that point.
fn fill_preparation(
    mut request: PrepareRequest,
    project: &DeployedProject,
    prepared: &mut PreparedDeployment,
) -> Result<(), PreparationRefusal> {
    let tasks = request.tasks.take().unwrap_or_else(|| observe(project));

    create::mark_stopped_or_keep(&mut request, project, &tasks, &mut prepared.preparation)?;
    places::plan(&mut request, project, &tasks, prepared)?;
    let preparation = &mut prepared.preparation;

    // This needs the final mounts, because they tell which services have data.
    prevent_concurrent_writers(&mut request.services, project, preparation);

    // A Docker manager does not store the field `compose`. If it were sent, each deployment would find it missing in the
    // stored spec, and take the service for changed.
    if project.has_docker_manager() {
        for spec in specs_mut(&mut request.services) {
            spec.compose = None;
        }
    }

    // Tell the client what each external network is called in the Docker engines that have it.
    for (name, found) in request.answers.iter().flat_map(|answers| &answers.engine_networks) {
        preparation.engine_networks.insert(name.clone(), found.name_in_engine.clone());
    }

    preparation.services = request.services;
    preparation.answers = request.answers;
    preparation.tasks = Some(tasks);
    Ok(())
}

/// Changes the specs of services with data so that an old task stops before its successor starts, and reports the changes.
fn prevent_concurrent_writers(
    services: &mut [StackService],
    project: &DeployedProject,
    preparation: &mut Preparation,
) {
    let has_docker_manager = project.has_docker_manager();

    for spec in specs_mut(services) {
        let deployed = project.service(spec.name()).map(spec_of);
        // A service that becomes a singleton here needs no decision about its update order afterwards.
        if spec.is_of_project() && !has_docker_manager {
            preparation.findings.extend(keep_one_writer_on_file_server(deployed, spec));
        }
        preparation.findings.extend(keep_one_writer(
            deployed,
            spec,
            project.is_required_by_default,
        ));
    }
}

fn observe(project: &DeployedProject) -> ObservedTasks {
    let mut services = BTreeMap::new();
    for service in &project.services {
        services.insert(spec_of(service).name().to_owned(), observe_tasks(service, &project.tasks));
    }
    ObservedTasks { services }
}

fn specs(services: &[StackService]) -> impl Iterator<Item = &ServiceSpec> {
    services.iter().filter_map(|service| service.spec.as_ref())
}

fn specs_mut(services: &mut [StackService]) -> impl Iterator<Item = &mut ServiceSpec> {
    services.iter_mut().filter_map(|service| service.spec.as_mut())
}
