//! A manager with a project folder and a worker. The decisions are the real ones, and only their plumbing is modelled.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use project_plan::{data::record_after_removal, facts};
use protocol::{
    project_path::volume_of,
    swarm::{FolderState, ProjectData, ProjectPath, ProjectRecord, Relocation, SentFolderRecord},
    wire::{self, Mount, ServiceSpec, mount::Type},
};
use rollout::{plan::data::DataSnapshot, planner::Running};

use super::{
    DisabledRule,
    disk::ModelDisk,
    project::{ContainerPath, PROJECT},
};
use crate::{
    mounts::folder_places::{FolderPlaces, FolderStart},
    sent_folder::testing::Tokens,
};

pub(super) const MANAGER: &str = "m1";
pub(super) const WORKER: &str = "w1";

#[derive(Clone, Default)]
pub(super) struct ModelVolume {
    pub(super) files: Tokens,
    /// Empty until a task mounts it.
    pub(super) node_id: String,
    pub(super) record: SentFolderRecord,
}

pub(super) struct ModelService {
    pub(super) spec: ServiceSpec,
    /// `None` while the service is stopped.
    pub(super) task: Option<ModelTask>,
}

pub(super) struct ModelTask {
    /// The spec from which the task was made.
    pub(super) spec: ServiceSpec,
    pub(super) node_id: String,
    /// The number of its container's start among all starts. `None` while it does not run.
    pub(super) start: Option<u32>,
}

#[derive(Default)]
pub(super) struct ModelCluster {
    pub(super) disabled: Option<DisabledRule>,
    /// The disk of the manager. No path is mounted directly on the worker.
    pub(super) disk: ModelDisk,
    pub(super) project_folder: PathBuf,
    folder_places: FolderPlaces,
    pub(super) volumes: BTreeMap<String, ModelVolume>,
    pub(super) services: BTreeMap<String, ModelService>,
    pub(super) places: ProjectRecord,
    pub(super) record: ProjectData,
    pub(super) time: u128,
    start_count: u32,
}

impl ModelCluster {
    /// Asks the node about a path.
    pub(super) fn report_on(&mut self, path: &Path) -> FolderState {
        if self.disabled != Some(DisabledRule::RecognitionOfMovedFolders) {
            self.folder_places.recognise_moved(path, self.disk.facts(path).as_ref());
        }
        self.state_of(path)
    }

    fn state_of(&self, path: &Path) -> FolderState {
        self.folder_places.state(path, self.disk.facts(path).as_ref())
    }

    /// Places a task as the scheduler would: by its pin, by its volumes, beside a service that shares them, or beside any volume
    /// of the project. Returns `None` if its volumes lie elsewhere.
    fn new_task(&mut self, spec: ServiceSpec, all_specs: &[ServiceSpec]) -> Option<ModelTask> {
        let bound = volume_names(&spec).filter_map(|name| self.volumes.get(name));
        let homes = Vec::from_iter(
            bound.map(|volume| volume.node_id.as_str()).filter(|node_id| !node_id.is_empty()),
        );

        let is_shared = |name: &str| volume_names(&spec).any(|own| own == name);
        let sharers =
            Vec::from_iter(all_specs.iter().filter(|other| volume_names(other).any(is_shared)));
        let pin_of_sharer = sharers.iter().find_map(|sharer| sharer.pins().last());
        let required = spec.pins().last().or(homes.first().copied()).or(pin_of_sharer);

        let volume_nodes = self.volume_nodes();
        let mut volumes_of_sharers = sharers.iter().flat_map(|sharer| volume_names(sharer));
        let beside_sharer = volumes_of_sharers.find_map(|name| volume_nodes.get(name));
        let preferred = beside_sharer.or(volume_nodes.values().next());

        let node_id = required.or(preferred.map(String::as_str)).unwrap_or(WORKER).to_owned();
        if homes.iter().any(|home| *home != node_id) {
            return None;
        }

        for name in volume_names(&spec) {
            node_id.clone_into(&mut self.volumes.entry(name.to_owned()).or_default().node_id);
        }
        Some(ModelTask { spec, node_id, start: None })
    }

    /// Gives a task to each service that is not stopped, and lets the node try to start those that do not run.
    pub(super) fn start_waiting_tasks(&mut self) {
        let mut services = std::mem::take(&mut self.services);
        let all_specs = Vec::from_iter(services.values().map(|service| service.spec.clone()));

        for service in services.values_mut().filter(|service| !service.spec.is_stopped()) {
            if service.task.is_none() {
                service.task = self.new_task(service.spec.clone(), &all_specs);
            }
            if let Some(task) = service.task.as_mut().filter(|task| task.start.is_none())
                && self.try_to_start(&task.spec)
            {
                self.start_count += 1;
                task.start = Some(self.start_count);
            }
        }
        self.services = services;
    }

    /// The node checks before it creates a missing folder, and again before the start.
    fn try_to_start(&mut self, spec: &ServiceSpec) -> bool {
        if !self.check_folders(spec) {
            return false;
        }

        for mount in spec.bind_mounts() {
            self.disk.create_folder(Path::new(&mount.source));
        }
        self.check_folders(spec)
    }

    fn check_folders(&mut self, spec: &ServiceSpec) -> bool {
        let fresh_start = spec.fresh_start().unwrap_or_default();

        spec.bind_mounts().filter(|mount| !mount.readonly).all(|mount| {
            let path = Path::new(&mount.source);
            let start = FolderStart {
                path,
                found: self.disk.facts(path),
                permission: fresh_start.time_for(&mount.source),
                records_new_folder: true,
            };
            self.folder_places.begin_start(start).is_ok()
                || self.disabled == Some(DisabledRule::CheckBeforeStart)
        })
    }

    /// Ends all containers and starts them again, as a reboot and `restart` do.
    pub(super) fn restart(&mut self) {
        for task in self.services.values_mut().filter_map(|service| service.task.as_mut()) {
            task.start = None;
        }
        self.start_waiting_tasks();
    }

    pub(super) fn stop(&mut self) {
        for service in self.services.values_mut() {
            service.spec.stop();
            service.task = None;
        }
    }

    pub(super) fn start(&mut self) {
        for service in self.services.values_mut() {
            service.spec.start();
        }
        self.start_waiting_tasks();
    }

    pub(super) fn down(&mut self) {
        self.record =
            record_after_removal(&self.running(), &self.snapshot(&self.places)).unwrap_or_default();
        self.services.clear();

        if self.disabled == Some(DisabledRule::Subpaths) {
            self.record.uses.iter_mut().for_each(|data_use| data_use.subpath = None);
        }
    }

    /// Runs the `volume use` that a refusal prints, and returns its folder. `None` if it prints no such command.
    pub(super) fn follow_volume_use(&mut self, refusal: &str) -> Option<PathBuf> {
        let is_named = |key: &String| {
            refusal.contains(&format!("volume use {} --node {MANAGER}", volume_of(PROJECT, key)))
        };
        let (_, place) = self.places.places.iter_mut().find(|(key, _)| is_named(key))?;

        place.folder_identity.clear();
        let path = PathBuf::from(&place.path);
        self.folder_places.accept(&path, self.disk.facts(&path));
        Some(path)
    }

    /// Drains the manager with `--move-volumes`, unless the leader would refuse that.
    pub(super) fn move_to_worker(&mut self) {
        let deployed_spec = |name: &str| self.services.get(name).map(|service| &service.spec);
        let mut record = ProjectRecord { data: Some(self.record.clone()), ..self.places.clone() };
        let paths = facts::paths_on_node(PROJECT, MANAGER, &record, deployed_spec);
        let pinned = Vec::from_iter(
            self.services.values().filter(|service| service.spec.pinned_node() == Some(MANAGER)),
        );

        let is_copied = |mount: &Mount| paths.iter().any(|path| path.provides(&mount.source));
        let can_move = pinned.iter().all(|service| service.spec.bind_mounts().all(is_copied));
        if pinned.is_empty() || !can_move || !paths.iter().all(|path| self.has_data(path)) {
            return;
        }

        let services = pinned.iter().map(|service| service.spec.name().to_owned()).collect();
        let moved =
            Relocation { from_node_id: MANAGER.into(), to_node_id: WORKER.into(), services, paths };
        for path in &moved.paths {
            let files = self.disk.files(Path::new(&path.path));
            self.volumes.insert(
                path.name(),
                ModelVolume { files, node_id: WORKER.into(), ..Default::default() },
            );
        }

        for volume in self.volumes.values_mut().filter(|volume| volume.node_id == MANAGER) {
            WORKER.clone_into(&mut volume.node_id);
        }

        let mut id_count = 0;
        facts::record_move(&mut record, &moved, || {
            id_count += 1;
            format!("{}-moved-{id_count}", self.time)
        });
        for name in &moved.services {
            let service = self.services.get_mut(name).expect("it is deployed");
            facts::follow_move(&mut service.spec, &moved, &record);
            service.task = None;
        }
        self.record = record.data.take().unwrap_or_default();
        self.places = record;
        self.start_waiting_tasks();
    }

    /// Follows the remedy for a task that waits because its volumes lie on another node.
    pub(super) fn move_volumes_to_task(&mut self, service: &str) {
        let spec = &self.services[service].spec;
        let node_id = spec.pins().last().unwrap_or(WORKER);

        for name in volume_names(spec) {
            node_id.clone_into(&mut self.volumes.entry(name.to_owned()).or_default().node_id);
        }
        self.start_waiting_tasks();
    }

    /// Returns the node of each volume that a task has mounted.
    pub(super) fn volume_nodes(&self) -> BTreeMap<String, String> {
        let bound = self.volumes.iter().filter(|(_, volume)| !volume.node_id.is_empty());

        bound.map(|(name, volume)| (name.clone(), volume.node_id.clone())).collect()
    }

    fn has_data(&self, path: &ProjectPath) -> bool {
        let mut mounted = path.inner_paths.iter().chain([&path.path]).map(Path::new);
        self.disk.exists(Path::new(&path.path))
            && mounted.all(|inner| self.state_of(inner) <= FolderState::Intact)
    }

    fn task(&self, service: &str) -> Option<&ModelTask> {
        self.services.get(service)?.task.as_ref()
    }

    /// Whether a service has a node, which then has to start it.
    pub(super) fn is_placed(&self, service: &str) -> bool {
        self.task(service).is_some()
    }

    pub(super) fn is_running(&self, service: &str) -> bool {
        self.last_start(service).is_some()
    }

    /// Returns the number of the start since which a service runs.
    pub(super) fn last_start(&self, service: &str) -> Option<u32> {
        self.task(service)?.start
    }

    /// Returns the mounts of a service's task.
    fn mounts(&self, service: &str) -> &[Mount] {
        let container = self.task(service).and_then(|task| task.spec.container());
        container.map_or(&[], |container| &container.mounts)
    }

    /// Returns the mount at a path. `None` if its task has got a secret instead.
    pub(super) fn mount(&self, path: ContainerPath) -> Option<&Mount> {
        self.mounts(path.service).iter().find(|mount| mount.target == path.target)
    }

    /// Whether a move has made the volume at a path, so that all of it counts as data.
    pub(super) fn is_moved_volume(&self, path: ContainerPath) -> bool {
        self.mount(path).is_some_and(|mount| self.volumes[&mount.source].record.versions.is_empty())
    }

    /// Reads a file as a new container would.
    pub(super) fn read(&self, path: ContainerPath) -> Option<u32> {
        let mount = self.mount(path)?;

        if mount.r#type() == Type::Bind {
            let is_on_manager = self.task(path.service)?.node_id == MANAGER;
            let file = Path::new(&mount.source).join(path.file);
            return self.disk.read(&file).filter(|_| is_on_manager);
        }
        self.volumes[&mount.source].files.0.get(&path_in_volume(mount, path.file)).copied()
    }

    /// Writes a file as a running container.
    pub(super) fn write(&mut self, path: ContainerPath, token: u32) {
        let mount = self.mount(path).expect("the service has this mount").clone();
        if mount.r#type() != Type::Bind {
            let volume = self.volumes.get_mut(&mount.source).expect("it is mounted");
            volume.files.0.insert(path_in_volume(&mount, path.file), token);
            return;
        }

        let folder = Path::new(&mount.source);
        self.disk.write(&folder.join(path.file), token);
        if self.disabled != Some(DisabledRule::WatchOfEmptyFolders) {
            self.folder_places.observe(folder, self.disk.facts(folder), 0);
        }
    }

    pub(super) fn running(&self) -> Running {
        let stored = |(name, service): (&String, &ModelService)| {
            (
                name.clone(),
                wire::Service {
                    id: name.clone(),
                    spec: Some(service.spec.clone()),
                    ..Default::default()
                },
            )
        };
        self.services.iter().map(stored).collect()
    }

    pub(super) fn snapshot(&self, places: &ProjectRecord) -> DataSnapshot {
        let mut snapshot = DataSnapshot::default();
        PROJECT.clone_into(&mut snapshot.project);
        snapshot.record = self.record.clone();
        snapshot.bound_volumes = self.volume_nodes();

        let sent = places.places.iter().filter(|(_, place)| place.is_volume());
        snapshot.sent_volumes = sent.map(|(key, _)| volume_of(PROJECT, key)).collect();
        snapshot
    }
}

pub(super) fn volume_names(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    spec.task.iter().flat_map(|task| task.binding_mounts()).map(|mount| mount.source.as_str())
}

fn path_in_volume(mount: &Mount, file: &str) -> String {
    let subpath = mount.volume_options.as_ref().map_or("", |options| &options.subpath);
    Path::new(subpath).join(file).display().to_string()
}
