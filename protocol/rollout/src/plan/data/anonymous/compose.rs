//! Lets a service take over the anonymous volumes of the container that Docker Compose has created for it.

use protocol::{
    image_volume::is_generated_name,
    swarm::{ProjectData, Sticky, UsedPlace},
    wire::ServiceSpec,
};

use super::{WrittenService, is_global, mount_at};

/// Stands for the name of an anonymous volume in the answer to a deployer, who must not be able to mount it.
pub const HIDDEN_ANONYMOUS_VOLUME: &str = "(anonymous)";

/// Adds to a `record` those `volumes` of Compose that their services can take over, so that [`super::assign`] mounts them as
/// after `down`. The leader stops a deployment that lacks any of the others.
pub fn take_over(record: &mut ProjectData, services: &[WrittenService], volumes: &[UsedPlace]) {
    for volume in volumes.iter().filter(|volume| is_generated_name(&volume.location)) {
        let Some(service) = services.iter().find(|one| one.spec.name() == volume.service) else {
            continue;
        };

        // Several replicas or nodes have a volume each, and a mount can name only one.
        let has_rival = volumes
            .iter()
            .any(|other| other.has_target_of(volume) && other.location != volume.location);
        let is_own = !is_borrowed(service, volume, volumes);
        if has_rival || !is_own || has_recorded_data(record, volume) || !waits(&service.spec) {
            continue;
        }

        record.uses.push(volume.to_use());
        if mount_at(&service.spec, &volume.target).is_none() {
            // Until the new image is known, it is taken to declare the same as that of the container.
            let image = record.images.entry(volume.service.clone()).or_default();
            image.paths.push(volume.target.clone());
        }
    }
}

/// Whether a service has a volume through `volumes_from`, and so gets it from its owner.
fn is_borrowed(service: &WrittenService, volume: &UsedPlace, volumes: &[UsedPlace]) -> bool {
    let mut users = volumes.iter().filter(|other| other.location == volume.location);
    users.any(|user| service.sources.iter().any(|source| source.service == user.service))
}

/// Whether the path of a volume has had other data in the cluster. Only the user can choose between the two.
fn has_recorded_data(record: &ProjectData, volume: &UsedPlace) -> bool {
    let mut uses = record.uses.iter().chain(&record.per_node_uses);
    let image = record.images.get(&volume.service);
    let has_unbound_volume = record.reserved_service_ids.contains_key(&volume.service)
        && image.is_some_and(|image| image.declares(&volume.target));

    has_unbound_volume
        || uses.any(|one| one.service == volume.service && one.target == volume.target)
}

/// Whether the tasks of a service go to the node of a volume, and wait there until the container of Compose has stopped.
fn waits(spec: &ServiceSpec) -> bool {
    let may_start_anyway = spec.task.as_ref().is_some_and(|task| task.sticky() == Sticky::Prefer);

    !is_global(spec) && !spec.has_overlapping_tasks() && !may_start_anyway
}
