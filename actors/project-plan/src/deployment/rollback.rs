//! Has a rollback restore the sent folders of its revision.
//!
//! A task that starts brings its version of a folder into the volume. If a migration has done that and failed, the
//! services that share the folder still have their earlier specs, so the rollback would start no task.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    container_option::VolumeFill, objects::Service, swarm::StackService, wire::ServiceSpec,
};
use rollout::plan::force_new_tasks;

use super::{specs, specs_mut};

/// Makes a rollback restore the files of *sent folders*: project folders that were uploaded as an image, from which a
/// starting task fills a volume. `restored` has the specs to which the rollback returns, and `deployed` all services of the
/// cluster.
///
/// If a later deployment has sent other files for a volume, each restored service that mounts it gets a request to fill
/// it again, and new tasks to do so. Other specs stay unchanged.
pub fn restore_sent_folders(restored: &mut [StackService], deployed: &[&Service]) {
    let change_numbers = changed_volumes(restored, deployed);
    if change_numbers.is_empty() {
        return;
    }
    let mixed_volumes = volumes_with_several_images(restored);

    for spec in specs_mut(restored) {
        let Some(running) = deployed.iter().find(|service| service.name() == spec.name()) else {
            continue;
        };
        // A fill names a volume and the image from which that volume gets the files of a sent folder.
        let keeps_images = fills(spec).eq(fills(&running.spec));

        // A deployment of only some services leaves the others with an older image for a shared volume. Such a service
        // must not fill the volume, which would bring back files from before the restored revision.
        let is_outdated =
            |fill: &VolumeFill<'_>| keeps_images && mixed_volumes.contains(fill.volume);
        let current_fills = fills(spec).filter(|fill| !is_outdated(fill));
        let latest_change = current_fills.filter_map(|fill| change_numbers.get(fill.volume)).max();
        let Some(&change_number) = latest_change else {
            continue;
        };

        // The number identifies the request. If the running spec has it, an earlier leader has begun this same rollback,
        // and the tasks must not be replaced a second time.
        let is_requested = running.spec.facts().folder_restoration == Some(change_number);
        // A spec with other images gets new tasks anyway.
        if keeps_images && !is_requested {
            force_new_tasks(spec, &running.spec);
        }
        spec.edit_facts(|facts| facts.folder_restoration = Some(change_number));
    }
}

/// Returns the volumes for which the services of a revision name different images.
fn volumes_with_several_images(revision: &[StackService]) -> BTreeSet<String> {
    let mut first_images = BTreeMap::new();
    let mut volumes = BTreeSet::new();

    for fill in specs(revision).flat_map(fills) {
        let first_image = *first_images.entry(fill.volume).or_insert(fill.image);
        if fill.image != first_image {
            volumes.insert(fill.volume.to_owned());
        }
    }
    volumes
}

/// Returns the volumes for which a deployed service has an image that the revision lacks. Each has a number that
/// identifies its last change: the latest version of the spec of such a service.
fn changed_volumes(revision: &[StackService], deployed: &[&Service]) -> BTreeMap<String, u64> {
    let restored = Vec::from_iter(specs(revision).flat_map(fills));
    let mut changed = BTreeMap::<String, u64>::new();
    if restored.is_empty() {
        return changed;
    }

    for service in deployed {
        // The spec of a service that was never updated has no version of its own.
        let own_version = service.spec_version.filter(|version| *version > 0);
        let version = own_version.unwrap_or(service.meta.version);

        for fill in fills(&service.spec).filter(|fill| !restored.contains(fill)) {
            let latest = changed.entry(fill.volume.to_owned()).or_default();
            *latest = version.max(*latest);
        }
    }
    changed
}

fn fills(spec: &ServiceSpec) -> impl Iterator<Item = VolumeFill<'_>> {
    spec.container().into_iter().flat_map(|container| container.instructions().volume_fills())
}
