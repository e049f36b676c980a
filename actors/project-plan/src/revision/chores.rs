//! Plans what the leader does beside writing specs: it empties volumes, lets folders overwrite files, and changes the
//! order of updates afterwards.

use protocol::{
    finding::{Finding, FindingCode},
    image_volume::VolumeOwner,
    local_volume::ArchiveChecksum,
    remedy,
    swarm::{
        ArchivePart, DataFacts, DeferredOrder, DeployStackRequest, ImportVolumeRequest,
        LocalVolume, ProjectFacts, RolloutChores, VolumeRenewal,
    },
    wire::{Service, ServiceSpec, Task},
};
use rollout::{
    health::{ReplicaCondition, has_ended, replica_conditions},
    object::mode::is_global,
    plan::{ClusterFacts, wanted_specs},
};

use crate::data::{
    renewal::{hidden_paths, renewal_of, users_of},
    with_earlier_images,
};

/// Returns the "chores" of a deployment, which are what the leader does beside writing specs: it empties ("renews")
/// volumes, overwrites files in volumes with uploaded ones, deletes unused secrets and configs, and sets the update
/// order of a service after the rollout. A request without facts about its project has no chores.
///
/// Adds a finding for each emptied volume. Fails if the user asks to empty a volume whose service cannot be stopped.
pub(super) fn plan(
    request: &DeployStackRequest,
    cluster: &ClusterFacts<'_>,
    findings: &mut Vec<Finding>,
) -> Result<RolloutChores, String> {
    let Some(project) = &request.facts else { return Ok(RolloutChores::default()) };
    let mut chores = RolloutChores {
        overwrites: project.overwrites.clone(),
        prunes_payloads: project.prunes_payloads,
        ..Default::default()
    };

    let can_restart = |sharer: &str| {
        project.services.contains_key(sharer)
            && wanted_specs(request).any(|wanted| wanted.name() == sharer)
            && !cluster.protected_services.contains(sharer)
            && check_renewal(sharer, cluster).is_ok()
    };

    for spec in wanted_specs(request) {
        let service = spec.name().to_owned();
        let Some(facts) = project.services.get(&service) else { continue };

        if let Some(order) = &facts.deferred_order {
            chores.deferred_orders.push(DeferredOrder { service: service.clone(), ..*order });
        }

        // These are the volumes of `up --renew-anon-volumes`. Those of a removed service with the same name stay intact.
        let mut volumes = facts.renewed_volumes.clone();
        volumes.retain(|volume| !is_of_earlier_service(&volume.name, &service, cluster));

        let is_renewal_requested = !volumes.is_empty();
        if is_renewal_requested {
            check_renewal(&service, cluster)?;
            for volume in &volumes {
                let statement = format!("volume {} is emptied", volume.name);
                findings.push(FindingCode::VolumeRenewed.of_service(&service, statement));
            }
            chores.renewals.push(VolumeRenewal { service, volumes, keeps_running: false });
        } else if let Some(renewal) =
            renewal_for_new_image(spec, project, cluster, can_restart, findings)
        {
            chores.renewals.extend(stops_of_sharers(&renewal, cluster));
            chores.renewals.push(renewal);
        }
    }

    // Volumes are emptied and overwritten in a phase of preparation, before the specs are written.
    chores.is_preparing = !chores.renewals.is_empty() || !chores.overwrites.is_empty();
    Ok(chores)
}

/// Returns the chores of a rollback to some specs, which renew the volumes of the replicas that it creates again. No client
/// searches the restored images, so each is taken to have files where the last searched image of its service has them.
pub(super) fn of_rollback(
    restored: &[&ServiceSpec],
    cluster: &ClusterFacts<'_>,
    findings: &mut Vec<Finding>,
) -> RolloutChores {
    let mut facts = ProjectFacts::default();
    for (service, filled) in &cluster.data.record.filled_paths {
        facts.services.entry(service.clone()).or_default().filled_paths.clone_from(&filled.paths);
    }
    let data = with_earlier_images(&DataFacts::default(), restored, &cluster.data);
    facts.data = Some(Box::new(data));

    // A rollback gives new tasks only to the services whose specs differ.
    let can_restart = |_sharer: &str| false;
    let mut renewals = Vec::new();
    for spec in restored.iter().filter(|spec| !spec.is_placeholder()) {
        renewals.extend(renewal_for_new_image(spec, &facts, cluster, can_restart, findings));
    }

    RolloutChores { is_preparing: !renewals.is_empty(), renewals, ..Default::default() }
}

/// Returns the renewal that no flag has asked for. Adds a finding for each of its volumes, and for each path at which
/// the service does not get the files of its new image.
fn renewal_for_new_image(
    spec: &ServiceSpec,
    facts: &ProjectFacts,
    cluster: &ClusterFacts<'_>,
    can_restart: impl Fn(&str) -> bool,
    findings: &mut Vec<Finding>,
) -> Option<VolumeRenewal> {
    // Docker would not continue the rollout.
    let renewal = if cluster.has_docker_manager() {
        None
    } else {
        renewal_of(spec, facts, &cluster.running, &cluster.data, can_restart)
    };

    let renewed = renewal.as_ref().map(|renewal| renewal.volumes.as_slice()).unwrap_or_default();
    for volume in renewed {
        let statement = format!(
            "volume {} gets the files of the new image, and its earlier files are kept",
            volume.name
        );
        findings.push(FindingCode::VolumeRenewed.of_service(spec.name(), statement));
    }

    for path in hidden_paths(spec, facts, renewed, &cluster.running, &cluster.data) {
        let statement =
            format!("{path} keeps its anonymous volume, which hides the files of the new image");
        let remedy = "to get those files, and set the data of its anonymous volumes aside, run \
                      `swarmctl up -V` with the name of the service";
        findings
            .push(FindingCode::VolumeKept.of_service(spec.name(), statement).with_remedy(remedy));
    }
    renewal
}

/// Returns a stop for each service that has a renewed volume through `volumes_from`. Its image would otherwise fill
/// that volume first.
fn stops_of_sharers(renewal: &VolumeRenewal, cluster: &ClusterFacts<'_>) -> Vec<VolumeRenewal> {
    let mut stops = Vec::new();

    for copy in &renewal.volumes {
        for sharer in users_of(&copy.name, &cluster.running) {
            let volumes = vec![copy.clone()];
            stops.push(VolumeRenewal { service: sharer.to_owned(), volumes, keeps_running: false });
        }
    }
    stops
}

/// Lists the renewed copies in the facts of each service that is stopped for them, so that it gets new tasks.
pub(super) fn add_to_stopped_services(facts: &mut ProjectFacts, chores: &RolloutChores) {
    for renewal in chores.renewals.iter().filter(|renewal| !renewal.keeps_running) {
        if let Some(of_service) = facts.services.get_mut(&renewal.service) {
            of_service.renewed_volumes.clone_from(&renewal.volumes);
        }
    }
}

/// Whether a volume of an image is one that a new service does not get, although it is named after that service.
fn is_of_earlier_service(volume: &str, service: &str, cluster: &ClusterFacts<'_>) -> bool {
    VolumeOwner::of_volume(volume).is_some()
        && !cluster.running.contains_key(service)
        && !cluster.data.record.returns_volume_to(service, volume)
}

/// Fails unless a service can be stopped while its volumes are emptied. Otherwise its old image would fill them.
fn check_renewal(name: &str, cluster: &ClusterFacts<'_>) -> Result<(), String> {
    // Docker would not continue the rollout, and so never start the service again.
    if cluster.has_docker_manager() {
        let text = "nothing was deployed, because volumes cannot be emptied while Docker is a \
                    manager: demote that manager, or omit -V";
        return Err(text.to_owned());
    }

    let Some(service) = cluster.running.get(name) else { return Ok(()) };
    stop_obstacle(service, cluster.tasks_of(name)).map_or(Ok(()), Err)
}

/// Returns the error for a service that runs, and whose number of tasks the user does not set.
pub fn stop_obstacle(service: &Service, tasks: &[Task]) -> Option<String> {
    let spec = service.spec.as_ref().filter(|spec| !spec.has_schedule())?;

    let kind = if spec.is_job() {
        let restarts = replica_conditions(service, tasks).contains(&ReplicaCondition::Restarting);
        if has_ended(service, tasks) && !restarts {
            return None;
        }
        "a job that has not completed"
    } else if is_global(service) {
        "global"
    } else if spec.is_autoscaled() {
        "autoscaled"
    } else {
        return None;
    };

    let name = spec.name();
    Some(format!(
        "nothing was stopped, because {name} is {kind}: name the other services, or remove it \
         with {} until the next `up`",
        remedy::remove_service(name)
    ))
}

/// Returns the request and the archive of the import that sets the files of a copy aside.
pub fn emptying_import(copy: LocalVolume) -> (ImportVolumeRequest, [ArchivePart; 2]) {
    let mut checksum = ArchiveChecksum::default();
    let parts = [empty_archive(), Vec::new()].map(|data| checksum.part(data.into()));

    let LocalVolume { node_id, name, executor, .. } = copy;
    let request = ImportVolumeRequest { node_id, name, executor, part: None, replace: true };
    (request, parts)
}

/// Returns the archive of an empty folder as an engine creates it for a volume.
fn empty_archive() -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Directory);
    header.set_mode(0o755);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(0);

    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, "./", std::io::empty()).expect("it is written to memory");
    archive.into_inner().expect("it is written to memory")
}
