//! Keeps a `pre_start` hook from changing data that the old task of its service still has open.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    finding::{Finding, FindingCode},
    swarm::{ReplaceCause, RolloutChores, VolumeRenewal},
    wire::ServiceSpec,
    writers::Writer,
};
use rollout::{
    compare,
    group::group_of,
    health::is_active,
    plan::ClusterFacts,
    second_writer::{continuously_written, keeps_declared_volumes},
};

/// Plans to stop each service whose `pre_start` hooks would use its data while its old tasks still write to it, as
/// when a hook migrates the files of a running database. A hook is a job among the `wanted` specs that names the
/// service as its owner.
///
/// Adds each stop to `chores`, and its reason to `causes`. Returns a finding for each service that is stopped only
/// for its hooks, and a warning for each that should be stopped but cannot be.
pub(super) fn stop_writers(
    wanted: &[&ServiceSpec],
    cluster: &ClusterFacts<'_>,
    chores: &mut RolloutChores,
    causes: &mut BTreeMap<String, ReplaceCause>,
) -> Vec<Finding> {
    let with_hooks = BTreeSet::from_iter(wanted.iter().filter_map(|spec| spec.hook_owner()));
    let mut findings = Vec::new();

    for spec in wanted.iter().filter(|spec| with_hooks.contains(spec.name())) {
        let name = spec.name();
        // A hook can also reach the data through the anonymous volumes that the image of its service declares.
        let mut hooks = wanted.iter().filter(|job| job.hook_owner() == Some(name));
        let shares_image_volumes = hooks
            .any(|job| job.compose.as_ref().is_some_and(|compose| compose.hook_volumes.is_some()));
        if !replaces_writer(spec, shares_image_volumes, cluster) {
            continue;
        }

        if !can_stop(spec, cluster) {
            let finding = FindingCode::SecondWriter
                .of_service(name, "its pre_start hooks run while its old tasks use the data");
            findings.push(finding.with_remedy("if that is unsafe, stop the service before `up`"));
            continue;
        }

        // The leader stops every service in `renewals` before the rollout, in order to empty the listed volumes. An
        // entry without volumes therefore only stops the service.
        let is_stopped_anyway =
            chores.renewals.iter().any(|renewal| renewal.service == name && !renewal.keeps_running);
        if !is_stopped_anyway {
            chores.renewals.push(VolumeRenewal { service: name.to_owned(), ..Default::default() });
            chores.is_preparing = true;

            // The stop alone keeps the container, so it must not hide a request for a new one.
            if causes.get(name) != Some(&ReplaceCause::Forced) {
                causes.insert(name.to_owned(), ReplaceCause::StoppedForHooks);
            }

            let statement = "stops before its pre_start hooks run, because they use its data";
            findings.push(FindingCode::NewTasks.of_service(name, statement));
        }
    }
    findings
}

/// Whether a spec replaces running tasks that tolerate no other writer.
fn replaces_writer(
    spec: &ServiceSpec,
    shares_image_volumes: bool,
    cluster: &ClusterFacts<'_>,
) -> bool {
    let name = spec.name();
    let Some((service, deployed)) = cluster.running.get(name).zip(cluster.deployed_spec(name))
    else {
        return false;
    };

    let is_exclusive = Writer::of_service(spec)
        .is_some_and(|writer| writer.is_exclusive(cluster.is_required_by_default));
    let tasks = cluster.tasks_of(name);
    let has_image_volumes = shares_image_volumes && tasks.iter().any(keeps_declared_volumes);
    let has_own_data =
        has_image_volumes || (is_exclusive && !continuously_written(deployed).is_empty());
    let gets_new_tasks = compare::updated(deployed, spec.clone())
        .is_some_and(|written| !compare::has_same_tasks(deployed, &written));

    has_own_data && is_active(service, tasks) && gets_new_tasks
}

/// Whether a service has a gap in each update anyway. The members of a group must not stop together, and
/// Docker would not continue the rollout.
fn can_stop(spec: &ServiceSpec, cluster: &ClusterFacts<'_>) -> bool {
    let is_single = spec.replicas() == Some(1) && !spec.is_autoscaled();
    let tasks_overlap = spec.has_start_first_order() || spec.uses_canaries();

    is_single && !tasks_overlap && group_of(spec).is_none() && !cluster.has_docker_manager()
}
