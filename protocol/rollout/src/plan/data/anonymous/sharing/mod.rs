//! Completes `volumes_from` with the volumes that the files do not show, such as those that images declare.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    anonymous_volume::name_in_files,
    finding::{Finding, FindingCode},
    wire::{Mount, mount::Type},
};

use super::{
    EarlierVolume, KnownVolumes, WrittenService, add_mount, add_own_mount, mount_at, mounts,
    normal, unmount,
};

/// A path at which a source has a volume, and the sharing service has no mount of its own.
struct SharedPath {
    /// The index of the sharing service.
    sharer: usize,
    /// The index of the source.
    source: usize,
    path: String,
    is_read_only: bool,
}

/// Returns the indices of all services, so that each follows those whose volumes it has.
pub(super) fn sources_first(services: &[WrittenService]) -> Vec<usize> {
    let mut order = Vec::new();
    let mut seen = BTreeSet::new();

    for index in 0..services.len() {
        add_after_sources(services, index, &mut seen, &mut order);
    }
    order
}

fn add_after_sources(
    services: &[WrittenService],
    index: usize,
    seen: &mut BTreeSet<usize>,
    order: &mut Vec<usize>,
) {
    if !seen.insert(index) {
        return;
    }

    for source in source_indices(services, index) {
        add_after_sources(services, source, seen, order);
    }
    order.push(index);
}

fn source_indices(services: &[WrittenService], sharer: usize) -> impl Iterator<Item = usize> {
    services[sharer].sources.iter().filter_map(|source| index_of(services, &source.service))
}

fn index_of(services: &[WrittenService], name: &str) -> Option<usize> {
    services.iter().position(|service| service.spec.name() == name)
}

/// Returns the earlier anonymous volumes of `services[index]`, without those that it has had from a source. A name that
/// Docker has generated does not say which of the two owns the volume. The sources must have their volumes already.
pub(super) fn own_volumes(
    services: &[WrittenService],
    index: usize,
    known: KnownVolumes<'_>,
) -> BTreeMap<String, EarlierVolume> {
    let mut volumes = known.earlier_volumes(&services[index].spec);

    for source in source_indices(services, index) {
        let spec = &services[source].spec;
        let of_source = known.earlier_volumes(spec);

        volumes.retain(|path, earlier| {
            let mounted = mount_at(spec, path).map(Mount::first_volume);
            let shared = mounted.or(of_source.get(path).map(|volume| volume.name.as_str()));
            shared != Some(earlier.name.as_str())
        });
    }
    volumes
}

/// Mounts the volumes of its sources in `services[sharer]`. The sources must have their volumes already. A source may get
/// an explicit mount for a volume of its image, so that both name the same volume.
///
/// Returns a finding for each volume that the sharer does not get, for example because it has its own data at that path.
pub(super) fn share_volumes(
    services: &mut [WrittenService],
    sharer: usize,
    known: KnownVolumes<'_>,
) -> Vec<Finding> {
    let mut findings = Vec::new();

    for shared in shared_paths(services, sharer, known) {
        match shared.obstacle(services, known) {
            Some(obstacle) => findings.push(obstacle),
            None => shared.mount(services, known),
        }
    }
    findings
}

/// Decides from which source a service gets the volume at each path. Its own mounts win, and then the last source that has
/// anything at the path.
fn shared_paths(
    services: &[WrittenService],
    sharer: usize,
    known: KnownVolumes<'_>,
) -> Vec<SharedPath> {
    let WrittenService { spec, sources, .. } = &services[sharer];

    let mut taken = BTreeSet::from_iter(mounts(spec).iter().map(|mount| normal(&mount.target)));
    for target in sources.iter().flat_map(|item| &item.targets) {
        taken.remove(&normal(target));
    }

    let mut shared = Vec::new();
    for item in sources {
        if let Some(source) = index_of(services, &item.service) {
            for path in volume_paths(&services[source], known) {
                if taken.insert(path.clone()) {
                    let is_read_only = item.is_read_only;
                    shared.push(SharedPath { sharer, source, path, is_read_only });
                }
            }
        }

        // The sharer has got the other mounts of the source, such as its folders, when the files were read.
        taken.extend(item.targets.iter().map(|target| normal(target)));
    }
    shared
}

/// Returns the paths at which a service has a volume, from a mount or from its image.
fn volume_paths(service: &WrittenService, known: KnownVolumes<'_>) -> BTreeSet<String> {
    let spec = &service.spec;
    let volumes = mounts(spec).iter().filter(|mount| mount.r#type() == Type::Volume);
    let declared = known.image(spec.name()).into_iter().flat_map(|image| &image.paths);

    let mut paths = BTreeSet::from_iter(volumes.map(|mount| normal(&mount.target)));
    paths.extend(declared.filter(|path| mount_at(spec, path).is_none()).map(|path| normal(path)));
    paths
}

/// Returns a mount of the volume that a service has at a path. The name of a new volume of its image would contain an ID
/// that the service does not have yet, so the service gets it as if its files declared it.
fn provide_volume(
    services: &mut [WrittenService],
    owner: usize,
    path: &str,
    known: KnownVolumes<'_>,
) -> Mount {
    let WrittenService { key, spec, .. } = &services[owner];
    if let Some(mount) = mount_at(spec, path) {
        return mount.clone();
    }

    let existing = match known.running.get(spec.name()) {
        Some(deployed) => known.image_volume(deployed, path),
        None => known.recorded_volumes(spec).remove(&normal(path)).map(|volume| volume.name),
    };
    if let Some(volume) = existing {
        return Mount::of_project_volume(known.project, &volume, &normal(path));
    }

    let volume = name_in_files(known.project, key, path);
    add_own_mount(services, owner, &volume, path, known.project)
}

impl SharedPath {
    /// Gives the sharing service and its hooks the volume, in place of any that the files have taken from another source.
    fn mount(&self, services: &mut [WrittenService], known: KnownVolumes<'_>) {
        let sharer = services[self.sharer].spec.name().to_owned();
        let mut mount = provide_volume(services, self.source, &self.path, known);
        mount.readonly |= self.is_read_only;

        // All replicas get the volume of the source's first replica, unless they are deployed with one each.
        let deployed = known.running.get(&sharer).and_then(|service| service.spec.as_ref());
        let deployed_mount = deployed.and_then(|spec| mount_at(spec, &self.path));
        let stays_per_slot = deployed_mount.is_some_and(Mount::is_per_slot);
        if !stays_per_slot {
            mount.source = mount.first_volume().to_owned();
        }

        let is_mounted = mount_at(&services[self.sharer].spec, &self.path).is_some_and(|present| {
            let volume = if stays_per_slot { present.first_volume() } else { &present.source };
            volume == mount.first_volume()
        });
        if is_mounted {
            return;
        }

        for WrittenService { spec, .. } in services.iter_mut() {
            if spec.name() == sharer || spec.hook_owner() == Some(sharer.as_str()) {
                unmount(spec, &self.path);
            }
        }
        add_mount(services, &sharer, &mount, known.project);
    }

    /// Says why the sharing service stays without the volume. If the files give it another mount, the leader judges the change.
    fn obstacle(&self, services: &[WrittenService], known: KnownVolumes<'_>) -> Option<Finding> {
        let sharer = &services[self.sharer];
        if mount_at(&sharer.spec, &self.path).is_some() {
            return None;
        }

        let remedy = if self.has_own_data(services, known) {
            "it has data of its own there; to share the path, mount one named volume in both"
        } else if self.was_deployed_without(services, known) && !sharer.is_recreated {
            "to mount it, deploy the service once with --force-recreate"
        } else {
            return None;
        };

        let source = services[self.source].spec.name();
        let statement = format!("lacks the volume that {source} has at {}", self.path);
        let finding = FindingCode::UnlikeCompose.of_service(sharer.spec.name(), statement);
        Some(finding.with_remedy(remedy))
    }

    /// Whether the sharing service has used a volume of its own at the path. A removed service may have had the volume of a
    /// source at any path of its image, so only a recorded use counts.
    fn has_own_data(&self, services: &[WrittenService], known: KnownVolumes<'_>) -> bool {
        let KnownVolumes { record, running, .. } = known;
        let sharer = services[self.sharer].spec.name();

        let mut uses = record.uses.iter().chain(&record.per_node_uses).chain(&record.unbound_uses);
        let is_recorded = uses.any(|one| one.service == sharer && one.target == self.path);

        (running.contains_key(sharer) || is_recorded)
            && own_volumes(services, self.sharer, known).contains_key(&self.path)
    }

    /// Whether the service runs with the other volumes of its source, but not with this one, as release 0.6 has
    /// deployed it. An upgrade must not replace its containers.
    fn was_deployed_without(&self, services: &[WrittenService], known: KnownVolumes<'_>) -> bool {
        let source = &services[self.source].spec;
        let deployed = known.running.get(services[self.sharer].spec.name());
        let Some(deployed) = deployed.and_then(|service| service.spec.as_ref()) else {
            return false;
        };

        let last_image = known.record.images.get(source.name());
        let is_old_path = last_image.is_some_and(|image| image.declares(&self.path));
        let has_other_volumes =
            mounts(source).iter().any(|mount| mount_at(deployed, &mount.target).is_some());

        is_old_path
            && has_other_volumes
            && !deployed.is_placeholder()
            && mount_at(deployed, &self.path).is_none()
    }
}

#[cfg(test)]
mod tests;
