//! Gives a one-shot service lasting volumes for the paths that its image declares. Compose starts the same container at each
//! `up`, whereas each task of a job would get new ones.

use protocol::{
    anonymous_volume::name_in_files,
    swarm::Sticky,
    wire::{ServiceSpec, service_spec::Mode},
};

use super::{KnownVolumes, WrittenService, add_own_mount, mount_at, normal};

/// Whether a spec is a job that runs one container for each deployment, and waits for its data. A scheduled job does not
/// count, because the volume of a client's image, as for `pg_dump`, would tie all its runs to one node.
pub fn is_one_shot(spec: &ServiceSpec) -> bool {
    let is_single =
        matches!(spec.mode, Some(Mode::ReplicatedJob(job)) if job.total_completions <= 1);
    let waits_for_data = spec.task.as_ref().is_some_and(|task| task.sticky() != Sticky::Prefer);

    is_single && waits_for_data && !spec.has_schedule() && spec.hook_owner().is_none()
}

/// Lets `services[index]`, if it is one-shot, mount a volume at each such path, as if its files declared it.
pub(super) fn mount_image_volumes(
    services: &mut [WrittenService],
    index: usize,
    known: KnownVolumes<'_>,
) {
    let WrittenService { key, spec, sources, .. } = &services[index];
    let Some(image) = known.image(spec.name()).filter(|_| is_one_shot(spec)) else { return };

    let is_shared = |path: &str| sources.iter().any(|source| known.declares(&source.service, path));

    let mut earlier = known.earlier_volumes(spec);
    let mut volumes = Vec::new();
    for path in image.paths.iter().filter(|path| mount_at(spec, path).is_none() && !is_shared(path))
    {
        let volume = match earlier.remove(&normal(path)) {
            Some(earlier) => earlier.name,
            None => name_in_files(known.project, key, &normal(path)),
        };
        volumes.push((volume, path));
    }

    for (volume, path) in volumes {
        add_own_mount(services, index, &volume, path, known.project);
    }
}
