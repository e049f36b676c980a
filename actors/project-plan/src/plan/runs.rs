//! Finds the one-off runs of a project. A run is a job outside the project, which has the ID of its service.

use protocol::{swarm::Project, wire::Service};
use rollout::object::service::name;

use crate::deployed::DeployedProject;

/// Returns the runs that were made from some services.
pub(super) fn of_services<'p>(
    project: &'p DeployedProject,
    services: &[&Service],
) -> Vec<&'p Service> {
    let is_run_of_services = |job: &&Service| {
        job.runs().is_some_and(|runs| services.iter().any(|source| source.id == runs.source_id))
    };

    project.other_services.iter().filter(is_run_of_services).collect()
}

/// Whether a run has a result.
pub(super) fn has_ended(job: &Service) -> bool {
    job.runs().is_some_and(|runs| runs.is_one_off() && !runs.results.is_empty())
}

/// Returns the ended runs whose services an earlier `down` has removed. Only the name of such a job, `SERVICE-run-ID`,
/// still tells where it belongs.
pub(super) fn ended_without_service<'p>(
    project: &'p DeployedProject,
    files: &Project,
) -> Vec<&'p Service> {
    let has_source = |job: &Service| {
        let source_id = job.runs().map(|runs| &runs.source_id);
        let mut all_services = project.services.iter().chain(&project.other_services);
        all_services.any(|service| Some(&service.id) == source_id)
    };
    let is_named_after_files = |job: &Service| match name(job).rsplit_once("-run-") {
        Some((source_name, _id)) => files.services.contains_key(source_name),
        None => false,
    };

    let ended = project.other_services.iter().filter(|job| has_ended(job));
    ended.filter(|job| !has_source(job) && is_named_after_files(job)).collect()
}
