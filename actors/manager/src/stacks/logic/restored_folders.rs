//! Has a rollback restore the sent folders of its revision.
//!
//! A task that starts brings its version of a folder into the volume. If a migration has done that and failed, the
//! services that share the folder still have their earlier specs, so the rollback would start no task.

use std::collections::{BTreeMap, BTreeSet};

use actors_state::store::View;
use protocol::{container_option::VolumeFill, swarm::StackContent, wire::ServiceSpec};
use rollout::plan::force_new_tasks;

use super::content;

/// Gives each service that mounts a changed folder a label that has its next task restore it, and new tasks.
pub(crate) fn request(view: &View, content: &mut StackContent) {
    let changed = changed_volumes(view, content);
    let mixed = volumes_with_several_images(content);

    for spec in content.services.iter_mut().filter_map(|service| service.spec.as_mut()) {
        let Some(running) = view.service_named(spec.name()).map(|service| &*service.spec) else {
            continue;
        };
        let keeps_images = fills(spec).eq(fills(running));
        // After a deployment of only some services, the others name an older image than their folder had.
        let restored = fills(spec).filter(|fill| !(keeps_images && mixed.contains(fill.volume)));
        let Some(version) = restored.filter_map(|fill| changed.get(fill.volume)).max() else {
            continue;
        };

        // A service that has the label was written by this rollback, before the leader changed.
        let requested = running.annotations.as_ref().and_then(|own| own.folder_restoration());
        if keeps_images && requested != Some(*version) {
            force_new_tasks(spec, running);
        }
        spec.annotations.get_or_insert_default().set_folder_restoration(*version);
    }
}

fn volumes_with_several_images(revision: &StackContent) -> BTreeSet<String> {
    let mut first_images = BTreeMap::new();
    let all = content::specs(revision).flat_map(fills);
    let others =
        all.filter(|fill| *first_images.entry(fill.volume).or_insert(fill.image) != fill.image);
    others.map(|fill| fill.volume.to_owned()).collect()
}

/// Returns the volumes for which a running service has an image that the revision lacks. Each has the latest version of
/// such a service's spec, which identifies the change.
fn changed_volumes(view: &View, revision: &StackContent) -> BTreeMap<String, u64> {
    let restored = Vec::from_iter(content::specs(revision).flat_map(fills));
    let mut changed = BTreeMap::new();
    if restored.is_empty() {
        return changed;
    }

    for service in view.services() {
        for fill in fills(&service.spec).filter(|fill| !restored.contains(fill)) {
            let latest: &mut u64 = changed.entry(fill.volume.to_owned()).or_default();
            // The spec of a service that was never updated has no version of its own.
            let version =
                service.spec_version.filter(|version| *version > 0).unwrap_or(service.meta.version);
            *latest = version.max(*latest);
        }
    }
    changed
}

fn fills(spec: &ServiceSpec) -> impl Iterator<Item = VolumeFill<'_>> {
    spec.container().into_iter().flat_map(|container| container.instructions().volume_fills())
}
