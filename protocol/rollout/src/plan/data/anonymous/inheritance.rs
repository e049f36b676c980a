//! Lets a service keep an anonymous volume that it has had through `volumes_from`, once the owner has left the files.

use protocol::{
    anonymous_volume::name_in_files,
    image_volume::{VolumeOwner, is_generated_name},
    wire::{Mount, mount::Type},
};

use super::{KnownVolumes, WrittenService, add_own_mount, mount_at, mounts, normal, rename};

/// Makes each such volume one of `services[heir]`, if its path would otherwise get a new anonymous volume.
pub(super) fn keep_volumes_of_removed_sources(
    services: &mut [WrittenService],
    heir: usize,
    known: KnownVolumes<'_>,
) {
    let service = services[heir].spec.name().to_owned();

    for earlier in earlier_mounts(&service, known) {
        let volume = earlier.first_volume();
        if !is_anonymous(&earlier, known) || has_owner(services, volume, known) {
            continue;
        }

        match mount_at(&services[heir].spec, &earlier.target).cloned() {
            Some(mount) if mount.is_named_by_files(known.project, &service) => {
                rename(services, &mount, volume, &service, known.project);
            }
            None if known.declares(&service, &earlier.target) => {
                add_own_mount(services, heir, volume, &earlier.target, known.project);
            }
            Some(_) | None => {}
        }
    }
}

/// Returns the whole volumes that a service mounts, or that it has written to before its removal.
fn earlier_mounts(service: &str, known: KnownVolumes<'_>) -> Vec<Mount> {
    if let Some(deployed) = known.running.get(service).and_then(|deployed| deployed.spec.as_ref()) {
        let is_whole_volume = |mount: &&Mount| {
            mount.r#type() == Type::Volume
                && mount.volume_options.as_ref().is_none_or(|options| options.subpath.is_empty())
        };
        return mounts(deployed).iter().filter(is_whole_volume).cloned().collect();
    }

    let uses = known.record.uses.iter();
    uses.filter(|one| one.service == service && one.subpath().is_empty())
        .map(|one| Mount::of_project_volume(known.project, &one.location, &one.target))
        .collect()
}

/// Whether a volume was created as an anonymous one of any service of the project. Only its name outlasts that service.
fn is_anonymous(mount: &Mount, known: KnownVolumes<'_>) -> bool {
    let volume = mount.first_volume();
    if known.record.external_volumes.iter().any(|external| external == volume) {
        return false;
    }
    let Some(name_in_project) = volume.strip_prefix(&format!("{}_", known.project)) else {
        return is_generated_name(volume);
    };

    let is_of_files = name_in_project.rsplit_once('_').is_some_and(|(key, _path)| {
        volume == name_in_files(known.project, key, &normal(&mount.target))
    });
    is_of_files || VolumeOwner::of_volume(volume).is_some()
}

/// Whether a volume is an anonymous one of a service in the files.
fn has_owner(services: &[WrittenService], volume: &str, known: KnownVolumes<'_>) -> bool {
    let image_owner = VolumeOwner::of_volume(volume).map(|owner| owner.service);

    services.iter().any(|WrittenService { spec, .. }| {
        image_owner == Some(spec.name())
            || known.earlier_volumes(spec).values().any(|earlier| earlier.name == volume)
    })
}
