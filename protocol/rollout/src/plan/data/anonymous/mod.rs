//! Decides which volume each anonymous path of a project gets. Such a volume belongs to a container and its successors,
//! whether the files or the image declare it. The two kinds have different names, so a path that changes its kind keeps
//! the name that it has had.

pub mod compose;
mod inheritance;
pub mod jobs;
mod sharing;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, path::Path};

use protocol::{
    container_option::Instruction,
    finding::{Finding, FindingCode},
    image_volume::VolumeOwner,
    injected_bug,
    local_volume::SLOT_SUFFIX,
    swarm::{ImagePaths, ProjectData, Sticky, data_use::Kind},
    wire::{Mount, Service, ServiceSpec, service_spec::Mode},
    writers::Writer,
};

use super::normalized;
use crate::{object::service::name, planner::Running};

/// An item of `volumes_from`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeSource {
    /// The full name of the service.
    pub service: String,
    pub is_read_only: bool,
    /// The paths at which the files have given the sharing service a mount of this one.
    pub targets: Vec<String>,
}

/// A service or a hook as the files describe it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WrittenService {
    /// Its key under `services`.
    pub key: String,
    pub spec: ServiceSpec,
    /// The items of its `volumes_from`, from the last to the first. That is the order of their precedence.
    pub sources: Vec<VolumeSource>,
    /// Whether the command replaces its containers in any case.
    pub is_recreated: bool,
}

/// What is known about the volumes that a project has, and about its new images.
#[derive(Clone, Copy)]
pub struct KnownVolumes<'k> {
    pub project: &'k str,
    pub record: &'k ProjectData,
    pub running: &'k Running,
    /// By the name of the service. An unknown image is taken to declare the same as the last one.
    pub images: &'k BTreeMap<String, ImagePaths>,
}

/// The anonymous volume that the first slot of a service has had at a path.
struct EarlierVolume {
    name: String,
    /// Whether the container gets it only through a mount in its spec.
    needs_mount: bool,
}

/// Gives the services the mounts with which their anonymous paths keep their data, and those that `volumes_from` takes
/// from images. The findings name the volumes that a service does not get. Those with the code `data-left-behind` must
/// stop the deployment unless the user accepts them.
pub fn assign(services: &mut [WrittenService], known: KnownVolumes<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();

    // As in Docker, a path gets the first of these: a volume of the service itself, that of a source, that of its image.
    for index in sharing::sources_first(services) {
        let keeps_volumes = services[index].spec.hook_owner().is_none()
            && !injected_bug!(AnonymousVolumeNotInherited);

        if keeps_volumes {
            findings.extend(keep_earlier_volumes(services, index, known));
        }
        if !injected_bug!(ImageVolumesNotShared) {
            findings.extend(sharing::share_volumes(services, index, known));
        }
        if keeps_volumes {
            inheritance::keep_volumes_of_removed_sources(services, index, known);
        }
        jobs::mount_image_volumes(services, index, known);
    }
    findings.extend(services.iter().flat_map(|service| lost_with_canaries(&service.spec, known)));
    findings
}

/// Names each volume of the image that the canaries of a service would begin to empty in every update. A canary runs beside
/// the old task, so unlike start-first it cannot be changed into an update that hands the volume on.
fn lost_with_canaries(spec: &ServiceSpec, known: KnownVolumes<'_>) -> Vec<Finding> {
    let service = spec.name();
    let is_required_by_default = true;
    let needs_its_data =
        Writer::of_service(spec).is_some_and(|writer| writer.is_exclusive(is_required_by_default));
    if !spec.uses_canaries() || !needs_its_data {
        return Vec::new();
    }

    let mut findings = Vec::new();
    for path in known.image(service).into_iter().flat_map(|image| &image.paths) {
        if mount_at(spec, path).is_some() || known.is_new_in_each_task(service, path) {
            continue;
        }

        let statement = format!(
            "{path} is a volume of its image, and with canaries it starts empty in each new task"
        );
        let remedy = "to keep its data, remove canary; if it needs none, set allow_overlap: true \
                      under x-swarm";
        findings
            .push(FindingCode::DataLeftBehind.of_service(service, statement).with_remedy(remedy));
    }
    findings
}

/// Changes the mounts of `services[index]` so that each anonymous volume, such as one at `/var/lib/mysql`, stays the
/// volume that the service has had at that path. Either the compose files (`volumes: [/var/lib/mysql]`) or the image
/// (`VOLUME`) declare such a volume, and the two name it differently. Without this, a path that passes from one to
/// the other would start empty. Hooks and services that share the volume change with it.
///
/// Returns a finding for each path at which some replicas cannot keep their data.
fn keep_earlier_volumes(
    services: &mut [WrittenService],
    index: usize,
    known: KnownVolumes<'_>,
) -> Vec<Finding> {
    let service = services[index].spec.name().to_owned();
    let mut findings = Vec::new();

    for (path, earlier) in sharing::own_volumes(services, index, known) {
        let spec = &services[index].spec;
        let is_declared_by_image = known.declares(&service, &path);

        match mount_at(spec, &path).cloned() {
            // The compose files declare an anonymous volume at the path.
            Some(mount) if mount.is_named_by_files(known.project, &service) => {
                // Each replica gets its own volume, and the earlier ones came from the image. A mount can name only
                // the first replica's. So if the image still provides them all, the mount is dropped in its favour.
                let only_image_keeps_all = mount.is_per_slot() && !earlier.needs_mount;
                let is_left_to_image =
                    only_image_keeps_all && is_declared_by_image && keeps_image_volumes(spec);

                if mount.first_volume() != earlier.name {
                    rename(services, &mount, &earlier.name, &service, known.project);
                }
                if is_left_to_image {
                    unmount(&mut services[index].spec, &mount.target);
                } else if only_image_keeps_all && !known.has_single_replica(&service) {
                    findings.push(left_by_replicas(&service, &path));
                }
            }
            // The files have dropped their mount, and the image would give the path a new, empty volume.
            None if earlier.needs_mount && is_declared_by_image => {
                add_own_mount(services, index, &earlier.name, &path, known.project);
            }
            // Nothing changes, or the user has mounted something else or nothing. The plan of the data reports what that loses.
            Some(_) | None => {}
        }
    }
    findings
}

fn left_by_replicas(service: &str, path: &str) -> Finding {
    let statement = format!(
        "{path} keeps its data only in the first replica, because the new image no longer declares \
         the volumes of the others"
    );
    let remedy = format!("to use that data, deploy an image with `VOLUME {path}`");

    FindingCode::DataLeftBehind.of_service(service, statement).with_remedy(remedy)
}

impl KnownVolumes<'_> {
    /// Returns what the image that a service is about to get declares.
    fn image(&self, service: &str) -> Option<&ImagePaths> {
        self.images.get(service).or(self.record.images.get(service))
    }

    fn declares(&self, service: &str, path: &str) -> bool {
        self.image(service).is_some_and(|image| image.declares(path))
    }

    /// Whether a service is deployed with a new volume at a path in each task. An unknown image is taken to declare the path.
    fn is_new_in_each_task(&self, service: &str, path: &str) -> bool {
        let deployed = self.running.get(service).and_then(|deployed| deployed.spec.as_ref());
        let overlaps =
            deployed.is_some_and(|spec| spec.has_overlapping_tasks() && !spec.is_placeholder());

        overlaps && self.record.images.get(service).is_none_or(|image| image.declares(path))
    }

    fn has_single_replica(&self, service: &str) -> bool {
        let deployed = self.running.get(service).and_then(|deployed| deployed.spec.as_ref());
        deployed.and_then(ServiceSpec::replicas) == Some(1)
    }

    /// Returns the anonymous volumes of a service, by their paths. A deployed spec has precedence over the record.
    fn earlier_volumes(&self, wanted: &ServiceSpec) -> BTreeMap<String, EarlierVolume> {
        let service = wanted.name();
        let Some(deployed) = self.running.get(service) else {
            return self.recorded_volumes(wanted);
        };
        let mut volumes = BTreeMap::new();

        for path in self.record.images.get(service).into_iter().flat_map(|image| &image.paths) {
            if let Some(name) = self.image_volume(deployed, path) {
                volumes.insert(normal(path), EarlierVolume { name, needs_mount: false });
            }
        }

        let Some(spec) = &deployed.spec else { return volumes };
        for mount in mounts(spec).iter().filter(|mount| spec.has_as_anonymous(self.project, mount))
        {
            let name = mount.first_volume().to_owned();
            volumes.insert(normal(&mount.target), EarlierVolume { name, needs_mount: true });
        }
        volumes
    }

    /// Returns the anonymous volumes of a service that has been removed, by their paths.
    fn recorded_volumes(&self, wanted: &ServiceSpec) -> BTreeMap<String, EarlierVolume> {
        let service = wanted.name();
        let mut volumes = BTreeMap::new();

        // No use records the volumes that an image has given to several replicas, but their service gets its ID back.
        if let Some(id) = self.record.reserved_service_ids.get(service)
            && let Some(image) = self.record.images.get(service)
            && !is_global(wanted)
        {
            for path in &image.paths {
                let name = VolumeOwner::new(service, 1, id).volume_at(path);
                volumes.insert(normal(path), EarlierVolume { name, needs_mount: false });
            }
        }

        // The volumes of a global service are named after the slot 0, so only a mount takes them from one mode to the other.
        for one in self.record.unbound_uses_of(service) {
            let was_global = VolumeOwner::of_volume(&one.location).is_some_and(|of| of.slot == 0);
            let name = one.location.clone();
            let needs_mount = was_global != is_global(wanted);
            volumes.insert(one.target.clone(), EarlierVolume { name, needs_mount });
        }

        let uses = self.record.uses.iter().chain(&self.record.per_node_uses);
        for one in uses.filter(|one| one.service == service) {
            if one.is_anonymous(self.project) {
                let name = one.location.clone();
                // A global service has no slots, so its image would give it a volume with another name.
                let needs_mount = one.kind() != Kind::ImageVolume || is_global(wanted);
                volumes.insert(one.target.clone(), EarlierVolume { name, needs_mount });
            } else {
                volumes.remove(&one.target);
            }
        }
        volumes
    }

    /// Returns the volume that a deployed service has at a path if its image declares that path; `None` if its spec
    /// mounts something there, or does not keep such volumes.
    fn image_volume(&self, deployed: &Service, path: &str) -> Option<String> {
        let spec = deployed.spec.as_ref()?;
        if !keeps_image_volumes(spec) || mount_at(spec, path).is_some() {
            return None;
        }

        let service = name(deployed);
        let first_slot = if is_global(spec) { 0 } else { 1 };
        let recorded = self.record.image_uses(service).find(|one| one.target == normal(path));

        Some(match recorded {
            Some(one) => one.location.clone(),
            None => VolumeOwner::new(service, first_slot, &deployed.id).volume_at(path),
        })
    }
}

/// Gives the `written` volume of `owner` its earlier name, also in the hooks and the services that share it.
fn rename(
    services: &mut [WrittenService],
    written: &Mount,
    earlier_name: &str,
    owner: &str,
    project: &str,
) {
    let renamed = Mount { source: earlier_name.to_owned(), ..written.clone() };

    for WrittenService { spec, .. } in services {
        let is_owner = spec.name() == owner;
        if is_owner {
            spec.take_as_anonymous(project, &renamed);
        }

        let suffix = if is_owner && written.is_per_slot() { SLOT_SUFFIX } else { "" };
        let Some(container) = spec.container_mut() else { continue };
        for mount in container.mounts.iter_mut().filter(|mount| mount.source == written.source) {
            mount.source = format!("{earlier_name}{suffix}");
        }
    }
}

fn unmount(spec: &mut ServiceSpec, target: &str) {
    if let Some(container) = spec.container_mut() {
        container.mounts.retain(|mount| Path::new(&mount.target) != Path::new(target));
    }
}

/// Gives a service an anonymous volume, and returns its mount. `volume` is its name in the first slot.
fn add_own_mount(
    services: &mut [WrittenService],
    index: usize,
    volume: &str,
    path: &str,
    project: &str,
) -> Mount {
    let spec = &mut services[index].spec;
    let service = spec.name().to_owned();
    let has_several_replicas = spec.replicas().is_some_and(|replicas| replicas > 1);
    let suffix = if has_several_replicas { SLOT_SUFFIX } else { "" };

    let mount = Mount::of_project_volume(project, &format!("{volume}{suffix}"), &normal(path));
    spec.take_as_anonymous(project, &mount);
    add_mount(services, &service, &mount, project);
    mount
}

/// Adds a mount to a service and its hooks, with the settings that the files would imply if they had that mount.
fn add_mount(services: &mut [WrittenService], service: &str, mount: &Mount, project: &str) {
    for WrittenService { spec, .. } in services {
        // A hook runs once, and does not reach the volume of each replica.
        let is_hook = spec.hook_owner() == Some(service) && !mount.is_per_slot();
        if spec.name() != service && !is_hook {
            continue;
        }

        let is_global = is_global(spec);
        let task = spec.task.get_or_insert_default();
        let stays_with_volumes = !is_global && task.sticky() == Sticky::Default;
        if stays_with_volumes {
            task.placement.get_or_insert_default().set_sticky(Sticky::Require);
        }

        let Some(container) = task.container_mut() else { continue };
        container.mounts.push(mount.clone());
        if stays_with_volumes {
            let sharing = Instruction::ShareVolumes { stack: project };
            container.add_instruction(sharing).expect("the name of a project is valid");
        }
    }
}

fn mounts(spec: &ServiceSpec) -> &[Mount] {
    spec.container().map_or(&[], |container| &container.mounts)
}

fn mount_at<'s>(spec: &'s ServiceSpec, path: &str) -> Option<&'s Mount> {
    mounts(spec).iter().find(|mount| Path::new(&mount.target) == Path::new(path))
}

fn normal(path: &str) -> String {
    normalized(Path::new(path))
}

fn is_global(spec: &ServiceSpec) -> bool {
    matches!(spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)))
}

fn keeps_image_volumes(spec: &ServiceSpec) -> bool {
    spec.task.as_ref().is_some_and(|task| task.instructions().keeps_image_volumes())
}
