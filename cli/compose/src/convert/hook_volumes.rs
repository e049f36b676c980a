//! Lets each `pre_start` hook see the volumes that the image of its service declares.

use std::collections::BTreeMap;

use protocol::{swarm::HookVolumes, wire::ServiceSpec};

/// Marks the hooks among some specs whose service has a single replica that keeps these volumes.
pub(super) fn share(specs: Vec<&mut ServiceSpec>) {
    let mut images_by_service = BTreeMap::new();
    for spec in &specs {
        let Some(container) = spec.container() else { continue };

        let is_single = spec.replicas_max().is_some_and(|replicas| replicas <= 1);
        if is_single && container.instructions().keeps_image_volumes() {
            images_by_service.insert(spec.name().to_owned(), container.image.clone());
        }
    }

    for job in specs {
        let Some(image) = job.hook_owner().and_then(|service| images_by_service.get(service))
        else {
            continue;
        };

        let has_image_of_service =
            job.container().is_some_and(|container| container.image == *image);
        let shared = HookVolumes { has_image_of_service, ..Default::default() };
        job.compose.get_or_insert_default().hook_volumes = Some(shared);
    }
}
