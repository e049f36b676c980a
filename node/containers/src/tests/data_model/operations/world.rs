//! The store of the managers and the disks of two nodes, and how the real functions get to see them.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use project_plan::DeployedProject;
use protocol::{
    image_volume::VolumeOwner,
    project_path::volume_of,
    swarm::{
        FolderState, ImagePaths, LocalVolume, ProjectData, ProjectPath, ProjectRecord, UsedPlaces,
    },
    wire::{self, ServiceSpec, TaskState, mount::Type},
};
use rollout::{plan::data::DataSnapshot, planner::Running};

use super::{
    super::{
        cluster::{MANAGER, ModelVolume, WORKER},
        deployment::node,
        disk::ModelDisk,
        project::{DATABASE, PROJECT, ROWS},
    },
    checkout::{Origin, ShopCheckout},
    containers::{Container, Place, Reading},
};
use crate::{
    mounts::{folder_places::FolderPlaces, superseded_folders::SupersededFolders},
    sent_folder::testing::Tokens,
};

#[derive(Clone)]
pub(super) struct StoredService {
    pub(super) id: String,
    pub(super) spec: ServiceSpec,
}

impl StoredService {
    pub(super) fn to_wire(&self) -> wire::Service {
        wire::Service { id: self.id.clone(), spec: Some(self.spec.clone()), ..Default::default() }
    }

    /// Returns what its containers have at each target, including the volume of the database's image.
    pub(super) fn places(&self) -> BTreeMap<String, Place> {
        let task = self.spec.task.as_ref().expect("a task");
        let mut places = BTreeMap::new();

        if task.instructions().keeps_image_volumes() {
            let volume = VolumeOwner::new(self.spec.name(), 1, &self.id).volume_at(ROWS.target);
            places.insert(ROWS.target.to_owned(), Place::Volume(volume));
        }

        for mount in &task.container().expect("a container").mounts {
            let place = if mount.r#type() == Type::Bind {
                Place::Folder(PathBuf::from(&mount.source))
            } else if mount.source.is_empty() {
                Place::Private(Tokens::default())
            } else {
                Place::Volume(mount.source.clone())
            };
            places.insert(mount.target.clone(), place);
        }
        places
    }

    pub(super) fn volumes(&self) -> Vec<String> {
        let name_of = |place: Place| match place {
            Place::Volume(name) => Some(name),
            Place::Folder(_) | Place::Private(_) => None,
        };
        self.places().into_values().filter_map(name_of).collect()
    }
}

/// All that a repair takes back in time.
#[derive(Clone, Default)]
pub(super) struct ModelStore {
    pub(super) services: BTreeMap<String, StoredService>,
    /// The places and homes, without `data`.
    pub(super) places: ProjectRecord,
    pub(super) data: ProjectData,
    pub(super) bound_volumes: BTreeSet<String>,
    pub(super) revision: Vec<ServiceSpec>,
    pub(super) previous_revision: Vec<ServiceSpec>,
    /// The written folders that have moved to the worker.
    pub(super) originals: Vec<ProjectPath>,
    /// The keys of the places whose restore is unfinished.
    pub(super) restore_marks: Vec<String>,
}

impl ModelStore {
    pub(super) fn record(&self) -> ProjectRecord {
        ProjectRecord { data: Some(self.data.clone()), ..self.places.clone() }
    }

    pub(super) fn put_record(&mut self, mut record: ProjectRecord) {
        self.data = record.data.take().unwrap_or_default();
        self.places = record;
    }

    pub(super) fn running(&self) -> Running {
        self.services.iter().map(|(name, service)| (name.clone(), service.to_wire())).collect()
    }
}

#[derive(Clone, Default)]
pub(super) struct World {
    pub(super) store: ModelStore,
    pub(super) backup_of_store: ModelStore,
    /// By the name of their service.
    pub(super) containers: BTreeMap<String, Container>,
    /// Each volume has one copy.
    pub(super) volumes: BTreeMap<String, ModelVolume>,
    pub(super) secrets: BTreeMap<String, Tokens>,
    /// What each node has noted about the places of its tasks.
    pub(super) notes: BTreeMap<String, UsedPlaces>,

    /// The disk of the manager. No path is mounted directly on the worker.
    pub(super) disk: ModelDisk,
    /// Where `./data` on the manager leads, if it is a link.
    pub(super) link_target: Option<PathBuf>,
    pub(super) folder_places: FolderPlaces,
    pub(super) superseded: SupersededFolders,

    /// The newest content of the source file in the repository.
    pub(super) source: u32,
    pub(super) time: i64,
    /// How many further lasting changes are made before the one that a power cut follows.
    pub(super) effects_before_cut: Option<u32>,
    /// What the database has read when it started after that cut.
    pub(super) reading_after_cut: Option<Reading>,
}

impl World {
    /// Follows each lasting change. Returns whether the machines have lost their power and have started again.
    pub(super) fn loses_power(&mut self) -> bool {
        let Some(remaining) = self.effects_before_cut else { return false };
        self.effects_before_cut = remaining.checked_sub(1);
        if remaining > 0 {
            return false;
        }

        self.restart();
        self.reading_after_cut = self.reading_of(DATABASE);
        true
    }

    /// Follows each lasting change of a command that the leader continues after a power cut.
    pub(super) fn survive_power_cut(&mut self) {
        self.loses_power();
    }

    /// Pulls the repository in a project folder.
    pub(super) fn check_out(&mut self, origin: Origin) -> ShopCheckout {
        if !origin.is_on_manager() {
            let mut disk = ModelDisk::default();
            origin.pull(&mut disk, self.source);
            return ShopCheckout { origin, disk, link_target: None };
        }

        origin.pull(&mut self.disk, self.source);
        ShopCheckout { origin, disk: self.disk.clone(), link_target: self.link_target.clone() }
    }

    /// Returns the rows on which Compose would run in the project folder of the manager.
    pub(super) fn rows_in_project_folder(&self) -> Option<u32> {
        let folder = self.link_target.clone().unwrap_or(Origin::Manager.folder().join("data"));
        self.disk.read(&folder.join(ROWS.file))
    }

    /// Returns what the manager's node says about a path.
    pub(super) fn state_of(&self, path: &Path) -> FolderState {
        let found = self.disk.facts(path);

        if self.superseded.get(path).is_some_and(|mark| mark.applies_to(found.as_ref())) {
            return FolderState::Superseded;
        }
        self.folder_places.state(path, found.as_ref())
    }

    /// Returns the node of each bound volume. A repaired store can name volumes that were deleted since.
    pub(super) fn bindings(&self) -> BTreeMap<String, String> {
        let mut bindings = BTreeMap::new();

        for name in &self.store.bound_volumes {
            let node_id = self.volumes.get(name).map_or(WORKER, |volume| volume.node_id.as_str());
            bindings.insert(name.clone(), node_id.to_owned());
        }
        bindings
    }

    pub(super) fn snapshot(&self, places: &ProjectRecord) -> DataSnapshot {
        let sent = places.places.iter().filter(|(_, place)| place.is_volume());
        let mut snapshot = DataSnapshot {
            project: PROJECT.to_owned(),
            record: self.store.data.clone(),
            bound_volumes: self.bindings(),
            sent_volumes: sent.map(|(key, _)| volume_of(PROJECT, key)).collect(),
            ..Default::default()
        };

        if self.store.services.contains_key(DATABASE) {
            snapshot.images = declared_paths();
        }
        for name in self.store.data.first_images.keys() {
            if self.store.bound_volumes.contains(name) {
                let copy = LocalVolume { name: name.clone(), ..Default::default() };
                snapshot.anonymous_copies.insert(name.clone(), vec![copy]);
            }
        }
        snapshot
    }

    pub(super) fn deployed_project(&self) -> DeployedProject {
        let mut tasks = Vec::new();
        for (name, service) in &self.store.services {
            let Some(container) = self.running_container(name) else { continue };

            let status =
                wire::TaskStatus { state: TaskState::Running.into(), ..Default::default() };
            tasks.push(wire::Task {
                service_id: service.id.clone(),
                slot: 1,
                node_id: container.node_id.clone(),
                spec: container.spec.task.clone(),
                desired_state: TaskState::Running.into(),
                status: Some(status),
                ..Default::default()
            });
        }

        let bindings = self.bindings().into_iter();
        DeployedProject {
            name: PROJECT.to_owned(),
            record: self.store.data.clone(),
            places: self.store.places.clone(),
            bound_nodes: bindings.map(|(volume, node_id)| (volume, [node_id].into())).collect(),
            id_prefix: self.time.to_string(),
            services: self.store.running().into_values().collect(),
            tasks,
            nodes: vec![node(MANAGER), node(WORKER)],
            ..Default::default()
        }
    }
}

/// Returns the volumes that the images declare, by their services.
pub(super) fn declared_paths() -> BTreeMap<String, ImagePaths> {
    BTreeMap::from([(DATABASE.to_owned(), ImagePaths { paths: vec![ROWS.target.to_owned()] })])
}
