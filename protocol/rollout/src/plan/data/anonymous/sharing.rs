//! Gives a service with `volumes_from` the volumes that the images of its sources declare.

use protocol::{
    anonymous_volume::name_in_files,
    finding::{Finding, FindingCode},
    wire::Mount,
};

use super::{
    KnownVolumes, VolumeSource, WrittenService, add_mount, add_own_mount, mount_at, mounts, normal,
};

/// A path that the image of a source declares, and at which the sharing service mounts nothing.
struct SharedPath<'p> {
    sharer: &'p WrittenService,
    owner: &'p WrittenService,
    path: &'p str,
}

/// Adds the mounts, and returns a finding for each one that a deployed service does not get.
pub(super) fn share_image_volumes(
    services: &mut [WrittenService],
    known: KnownVolumes<'_>,
) -> Vec<Finding> {
    let mut findings = Vec::new();

    for sharer in 0..services.len() {
        for source in services[sharer].sources.clone() {
            findings.extend(share_from(services, sharer, &source, known));
        }
    }
    findings
}

/// Applies one `volumes_from` item of `services[sharer]`: mounts in that service each volume that the image of the
/// `source` service declares with `VOLUME`. The source may get an explicit mount too, so that both name the same
/// volume.
///
/// Returns a finding for each volume that the sharer does not get, for example because it has its own data at that
/// path. Does nothing if the source is not among `services`, or if its image is unknown.
fn share_from(
    services: &mut [WrittenService],
    sharer: usize,
    source: &VolumeSource,
    known: KnownVolumes<'_>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    let sharer_name = services[sharer].spec.name().to_owned();
    let Some(owner) = services.iter().position(|one| one.spec.name() == source.service) else {
        return findings;
    };

    for path in known.image(&source.service).into_iter().flat_map(|image| &image.paths) {
        // If the compose files mount a folder or a named volume over the image's path, the source does not use the
        // image's volume. The sharer has already got that mount when the files were read.
        let owner_spec = &services[owner].spec;
        let owner_mounts_other_data = mount_at(owner_spec, path)
            .is_some_and(|mount| !owner_spec.has_as_anonymous(known.project, mount));
        let sharer_has_mount = mount_at(&services[sharer].spec, path).is_some();
        if owner_mounts_other_data || sharer_has_mount {
            continue;
        }

        let shared = SharedPath { sharer: &services[sharer], owner: &services[owner], path };
        if let Some(obstacle) = shared.obstacle(known) {
            findings.push(obstacle);
            continue;
        }

        let mut mount = provide_volume(services, owner, path, known);
        mount.readonly |= source.is_read_only;
        add_mount(services, &sharer_name, &mount, known.project);
    }
    findings
}

/// Returns a mount of the volume that the image of a service declares at a path. The name of a new one would contain
/// an ID that the service does not have yet, so the service gets it as if its files declared it.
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

impl SharedPath<'_> {
    /// Says why the sharing service stays without the volume.
    fn obstacle(&self, known: KnownVolumes<'_>) -> Option<Finding> {
        let sharer = self.sharer.spec.name();
        let own_volumes = known.earlier_volumes(&self.sharer.spec);

        let remedy = if own_volumes.contains_key(&normal(self.path)) {
            "it has data of its own there; to share the path, mount one named volume in both"
        } else if self.was_deployed_without(known) && !self.sharer.is_recreated {
            "to mount it, deploy the service once with --force-recreate"
        } else {
            return None;
        };

        let statement = format!(
            "lacks the volume that the image of {} declares at {}",
            self.owner.spec.name(),
            self.path
        );
        Some(FindingCode::UnlikeCompose.of_service(sharer, statement).with_remedy(remedy))
    }

    /// Whether the service runs with the other volumes of its source, but not with this one, as release 0.6 has
    /// deployed it. An upgrade must not replace its containers.
    fn was_deployed_without(&self, known: KnownVolumes<'_>) -> bool {
        let deployed = known.running.get(self.sharer.spec.name());
        let Some(deployed) = deployed.and_then(|service| service.spec.as_ref()) else {
            return false;
        };

        let last_image = known.record.images.get(self.owner.spec.name());
        let is_old_path = last_image.is_some_and(|image| image.declares(self.path));
        let has_other_volumes = mounts(&self.owner.spec)
            .iter()
            .any(|mount| mount_at(deployed, &mount.target).is_some());

        is_old_path
            && has_other_volumes
            && !deployed.is_placeholder()
            && mount_at(deployed, self.path).is_none()
    }
}
