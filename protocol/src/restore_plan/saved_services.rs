//! Finds the uses of a backup from release 0.6 or earlier. Its catalog lists none, but its objects include the services.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;

use super::spec_uses::{distinct, image_use, path_uses, project_of, slots_of, volume_use};
use crate::{
    image_volume::VolumeOwner,
    local_volume::SLOT_SUFFIX,
    state::State,
    swarm::{JobRuns, PlaceUse, PlaceUses, ProjectPath, SavedVolume, ServiceImages, VolumeCatalog},
    wire::{Mount, Resource, ServiceSpec, StoreSnapshot, TaskSpec, TaskState},
};

/// What the objects of a backup say about its services. Each map has the ID of a service as its key.
#[derive(Debug, Default)]
pub struct SavedServices {
    specs: BTreeMap<String, ServiceSpec>,
    filled_slots: BTreeMap<String, BTreeSet<u64>>,
    images: BTreeMap<String, ServiceImages>,
}

impl SavedServices {
    /// Notes the next objects of the backup.
    pub fn add(&mut self, objects: StoreSnapshot) {
        for service in objects.services {
            let is_one_off = service.runs().is_some_and(JobRuns::is_one_off);
            if !is_one_off && let Some(spec) = service.spec {
                self.specs.insert(service.id, spec);
            }
        }

        for task in objects.tasks {
            if task.desired_state() != TaskState::Remove {
                self.filled_slots.entry(task.service_id).or_default().insert(task.slot);
            }
        }
        self.images.extend(objects.resources.iter().filter_map(images_in));
    }

    /// Returns the uses that the services had at the time of the backup with this catalog.
    pub fn uses(&self, catalog: &VolumeCatalog) -> PlaceUses {
        let paths = saved_paths(catalog);
        let mut listed = PlaceUses::default();

        for (id, spec) in &self.specs {
            let filled = self.filled_slots.get(id).cloned().unwrap_or_default();
            let slots = slots_of(spec, filled).into_iter();

            listed.deployed_services.insert(spec.name().to_owned(), project_of(spec).to_owned());
            listed.uses.extend(distinct(slots.flat_map(|slot| self.uses_of_slot(id, spec, slot))));
            listed.uses.extend(path_uses(spec, &paths));
        }
        listed
    }

    fn uses_of_slot(&self, id: &str, spec: &ServiceSpec, slot: u64) -> Vec<PlaceUse> {
        let Some(task) = &spec.task else { return Vec::new() };
        let use_of = |mount: &Mount| volume_use(spec, slot, mount, volume_in_slot(mount, slot));
        let mut uses = Vec::from_iter(task.binding_mounts().map(use_of));

        if let Some(images) = self.images.get(id).filter(|_| spec.binds_image_volumes()) {
            let owner = VolumeOwner::new(spec.name(), slot, id);
            for path in kept_paths(task, images) {
                uses.push(image_use(spec, slot, path, images.volume_at(owner, path)));
            }
        }
        uses
    }
}

/// Returns the ID of a service and its images, if a resource stores these.
fn images_in(resource: &Resource) -> Option<(String, ServiceImages)> {
    let service_id = resource.id.strip_prefix(ServiceImages::KIND)?.strip_prefix('/')?;
    let payload = resource.payload.as_ref()?;
    let images = ServiceImages::decode(&*payload.value).ok()?;

    Some((service_id.to_owned(), images))
}

fn saved_paths(catalog: &VolumeCatalog) -> Vec<ProjectPath> {
    let mut paths = Vec::new();
    for group in &catalog.groups {
        for path in group.volumes.iter().filter_map(SavedVolume::project_path) {
            paths.push(ProjectPath {
                node_id: group.node_id.clone(),
                is_written: true,
                ..path.clone()
            });
        }
    }
    paths
}

/// Returns the name of a mounted volume. One with any other template keeps that, and is found by its name alone.
fn volume_in_slot(mount: &Mount, slot: u64) -> String {
    match mount.source.strip_suffix(SLOT_SUFFIX) {
        Some(first) if slot == 1 => first.to_owned(),
        Some(first) => format!("{first}-{slot}"),
        None => mount.source.clone(),
    }
}

/// Returns the paths at which a task has a volume that is named after its service.
fn kept_paths<'p>(task: &'p TaskSpec, known: &'p ServiceImages) -> Vec<&'p String> {
    let Some(container) = task.container() else { return Vec::new() };
    let own_image = known.images.iter().find(|image| image.name == container.image);
    let Some(image) = own_image.or(known.images.first()) else { return Vec::new() };

    let mut paths = Vec::from_iter(image.paths.iter().filter(|path| !task.has_mount_at(path)));
    if !task.instructions().keeps_image_volumes() {
        paths.extend(task.anonymous_targets());
    }
    paths
}
