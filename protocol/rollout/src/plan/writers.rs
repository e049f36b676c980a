//! Keeps a deployment from giving data a second writer, through a rename or the order start-first.

use protocol::{
    compose_project::keep_image_volumes,
    finding::{Finding, FindingCode},
    remedy,
    swarm::{DeployStackRequest, StackService},
    wire::ServiceSpec,
    writers::{enforce_singleton, enforce_stop_first},
};

use super::snapshot::{ClusterFacts, pruning_command};
use crate::{
    object::listed,
    second_writer::{SecondWriter, WriterChange, WriterRelation, sharing_findings},
};

/// Keeps a second task of each service from its data, and says so.
pub fn keep_single_writers(
    services: &mut [StackService],
    cluster: &ClusterFacts<'_>,
) -> Vec<Finding> {
    let mut findings = Vec::new();

    let has_docker_manager = cluster.has_docker_manager();
    for spec in services.iter_mut().filter_map(|service| service.spec.as_mut()) {
        let deployed = cluster.deployed_spec(spec.name());
        if !has_docker_manager {
            findings.extend(keep_one_writer_on_file_server(deployed, spec));
        }
        findings.extend(keep_one_writer(deployed, spec, cluster.is_required_by_default));
    }
    findings
}

/// Sets the order stop-first for a service whose task is the only writer of its data, and says so.
pub fn keep_one_writer(
    deployed: Option<&ServiceSpec>,
    spec: &mut ServiceSpec,
    is_required_by_default: bool,
) -> Option<Finding> {
    let notice = enforce_stop_first(deployed, spec, is_required_by_default)?;
    if spec.is_of_project() {
        keep_image_volumes(spec);
    }

    let name = spec.name();
    Some(FindingCode::StopFirst.about(name, format!("service {name}: {notice}")))
}

/// Makes the only writer of a volume on a file server a singleton, and says so. No manager may be Docker.
pub fn keep_one_writer_on_file_server(
    deployed: Option<&ServiceSpec>,
    spec: &mut ServiceSpec,
) -> Option<Finding> {
    let notice = enforce_singleton(deployed, spec)?;
    if spec.is_of_project() {
        keep_image_volumes(spec);
    }

    let name = spec.name();
    Some(FindingCode::Singleton.about(name, format!("service {name}: {notice}")))
}

/// Checks that a deployment does not give a volume or folder a second writer by accident, as when `db` is renamed to
/// `postgres` and the old service keeps running.
///
/// Fails with a message for the user if a deployed service and its replacement would write to the same data at once.
/// An unrelated service may share data on purpose, so that case only gives the returned warnings.
pub fn check(
    request: &DeployStackRequest,
    cluster: &ClusterFacts<'_>,
) -> Result<Vec<Finding>, String> {
    // Such a run is no second server. Like a job, it is meant to work beside one.
    if request.facts.as_ref().is_some_and(|facts| facts.has_run_command) {
        return Ok(Vec::new());
    }

    let mut change = WriterChange {
        inactive: request.inactive_services.iter().map(String::as_str).collect(),
        is_required_by_default: cluster.is_required_by_default,
        ..Default::default()
    };
    for service in &request.services {
        let Some(spec) = &service.spec else { continue };
        change.wanted.insert(spec.name(), spec);
        // Such a service is updated only after its dependencies, and writes to its old data until then.
        let waits_for_dependencies = !service.depends_on.is_empty();
        if waits_for_dependencies {
            change.delayed.insert(spec.name());
        }
    }

    for (name, of_service) in request.facts.iter().flat_map(|facts| &facts.services) {
        change.unselected_sharers.insert(name, &of_service.unselected_sharers);
    }

    // An orphan is a service of this stack that the files no longer have. It keeps writing unless the deployment
    // removes it (`prune`).
    let is_orphan = |spec: &&ServiceSpec| {
        let name = spec.name();
        let is_in_files = change.wanted.contains_key(name) || change.inactive.contains(name);
        cluster.running.contains_key(name) && !is_in_files
    };
    let (orphans, others): (Vec<_>, _) = cluster.specs.iter().copied().partition(is_orphan);
    change.deployed = others;
    if !request.prune {
        change.deployed.extend(&orphans);
    }

    let found = change.second_writers();
    match found.iter().find(|writer| writer.relation != WriterRelation::Unrelated) {
        Some(conflict) => Err(refusal(conflict, &orphans, &pruning_command(request))),
        None => Ok(sharing_findings(&found, &cluster.data.images)),
    }
}

/// Says why a deployment stops, and names the ways out.
fn refusal(conflict: &SecondWriter<'_>, orphans: &[&ServiceSpec], pruning_command: &str) -> String {
    let SecondWriter { data, relation, .. } = conflict;
    let old = conflict.old.name();
    let new = conflict.new.name();

    let can_be_scaled = conflict.old.replicas().is_some() && !conflict.old.is_autoscaled();
    let handover = if *relation == WriterRelation::Orphan {
        let removed = listed(orphans.iter().map(|spec| spec.name()).collect());
        format!("{pruning_command}, which removes {removed}")
    } else if *relation == WriterRelation::LateHandover && can_be_scaled {
        format!("{} and deploy again", remedy::scale_service(old, 0))
    } else {
        format!("{} and deploy again", remedy::remove_service(old))
    };

    format!(
        "nothing was deployed, because service {old} would go on writing to {data} beside {new}: \
         give {new} other data; only if it replaces {old} and needs that data, run {handover}; if \
         both may write to the same files, set allow_overlap: true under x-swarm"
    )
}
