//! Starts and ends the containers of the model, and lets them read and write.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use actors_placement::kept_container::predecessor;
use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    objects::{Service, Task, TaskState},
    swarm::{
        ContainerExit, ContainerRestarts, DeclaredVolumes, FolderState, TaskProvenance, UsedPlace,
        container_exit::Cause, container_restarts::Phase,
    },
    wire::{self, ContainerStatus, ServiceSpec, secret_reference::Target},
};

use super::{
    super::{
        cluster::{MANAGER, WORKER},
        project::{ContainerPath, DATABASE, ROWS},
    },
    files::{LIBRARY, LOG, OWN_FILE, library_of},
    world::{StoredService, World},
};
use crate::{mounts::folder_places::FolderStart, sent_folder::testing::Tokens};

/// What a container has at a target.
#[derive(Clone, Debug)]
pub(super) enum Place {
    /// A folder of the manager.
    Folder(PathBuf),
    Volume(String),
    /// Files that only this container has.
    Private(Tokens),
}

#[derive(Clone)]
pub(super) struct Container {
    pub(super) spec: ServiceSpec,
    pub(super) node_id: String,
    pub(super) places: BTreeMap<String, Place>,
    pub(super) is_running: bool,
    pub(super) is_crashing: bool,
}

/// What a container finds at the two paths of the database.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Reading {
    pub(super) rows: Option<u32>,
    pub(super) log: Option<u32>,
}

impl World {
    pub(super) fn running_container(&self, service: &str) -> Option<&Container> {
        self.containers.get(service).filter(|container| container.is_running)
    }

    pub(super) fn is_running(&self, service: &str) -> bool {
        self.running_container(service).is_some()
    }

    pub(super) fn files_in(&self, place: &Place) -> Tokens {
        match place {
            Place::Folder(folder) => self.disk.files(folder),
            Place::Volume(name) => self.volumes[name].files.clone(),
            Place::Private(files) => files.clone(),
        }
    }

    pub(super) fn read(&self, path: ContainerPath) -> Option<u32> {
        let place = self.running_container(path.service)?.places.get(path.target)?;
        self.files_in(place).0.get(path.file).copied()
    }

    /// Returns `None` unless the service runs.
    pub(super) fn reading_of(&self, service: &'static str) -> Option<Reading> {
        self.is_running(service).then(|| Reading {
            rows: self.read(ContainerPath { service, ..ROWS }),
            log: self.read(ContainerPath { service, ..LOG }),
        })
    }

    pub(super) fn write(&mut self, path: ContainerPath, token: u32) {
        let container = self.containers.get_mut(path.service).expect("it runs");
        let place = container.places.entry(path.target.to_owned());

        let files = match place.or_insert_with(|| Place::Private(Tokens::default())) {
            Place::Folder(folder) => {
                let folder = folder.as_path();
                self.disk.write(&folder.join(path.file), token);
                self.folder_places.observe(folder, self.disk.facts(folder), 0);
                return;
            }
            Place::Volume(name) => {
                &mut self.volumes.get_mut(name.as_str()).expect("it is mounted").files
            }
            Place::Private(files) => files,
        };
        files.0.insert(path.file.to_owned(), token);
    }

    /// Ends the processes of a service. Its container stays.
    pub(super) fn end_container(&mut self, service: &str) {
        if let Some(container) = self.containers.get_mut(service) {
            container.is_running = false;
        }
    }

    /// Ends all containers and starts them again, as a reboot and `restart` do.
    pub(super) fn restart(&mut self) {
        for container in self.containers.values_mut() {
            container.is_running = false;
        }
        self.start_waiting_tasks();
    }

    pub(super) fn start_waiting_tasks(&mut self) {
        let mut waiting = Vec::new();
        for (name, service) in &self.store.services {
            if !service.spec.is_stopped() && !self.is_running(name) {
                waiting.push(service.clone());
            }
        }

        for service in waiting {
            self.try_to_start(&service);
        }
    }

    fn try_to_start(&mut self, service: &StoredService) {
        let is_lost = |volume: &String| {
            self.store.bound_volumes.contains(volume) && !self.volumes.contains_key(volume)
        };
        if service.volumes().iter().any(is_lost) || self.awaits_restore(service) {
            return;
        }

        let node_id = self.node_for(service);
        if node_id == MANAGER && !self.provide_folders(&service.spec) {
            return;
        }

        // A task whose volumes are apart waits, and names the move that the user then makes.
        for name in service.volumes() {
            self.volumes.entry(name.clone()).or_default().node_id.clone_from(&node_id);
            self.store.bound_volumes.insert(name);
        }
        self.note_places(service, &node_id);

        let own_files = self.files_taken_over(service, &node_id);
        self.create_container(service.spec.name(), service, node_id);
        if let Some(place) = own_files {
            let container = self.containers.get_mut(service.spec.name()).expect("it is new");
            container.places.insert(OWN_FILE.target.to_owned(), place);
        }
    }

    /// Places a task by its pin, where its container is, or by its volumes.
    pub(super) fn node_for(&self, service: &StoredService) -> String {
        let earlier = self.containers.get(service.spec.name());
        let unchanged = earlier.filter(|container| container.spec.task == service.spec.task);
        let of_container = unchanged.map(|container| container.node_id.as_str());

        let names = service.volumes();
        let volumes = names.iter().filter_map(|name| self.volumes.get(name));
        let of_volume = volumes.map(|one| one.node_id.as_str()).find(|node_id| !node_id.is_empty());

        service.spec.pins().last().or(of_container).or(of_volume).unwrap_or(WORKER).to_owned()
    }

    /// Starts a container as an engine does, which creates whatever its node lacks.
    pub(super) fn create_container(
        &mut self,
        name: &str,
        service: &StoredService,
        node_id: String,
    ) {
        let mut places = service.places();
        for place in places.values_mut() {
            let is_here = match &*place {
                Place::Folder(_) => node_id == MANAGER,
                Place::Volume(volume) => {
                    self.volumes.get(volume).is_some_and(|copy| copy.node_id == node_id)
                }
                Place::Private(_) => true,
            };
            if !is_here {
                *place = Place::Private(Tokens::default());
            }
        }

        let settings = service.spec.container().expect("a container");
        for secret in &settings.secrets {
            let Some(Target::File(file)) = &secret.target else { continue };
            let files = self.secrets[&secret.secret_name].clone();
            places.insert(file.name.clone(), Place::Private(files));
        }

        let spec = service.spec.clone();
        let container = Container { spec, node_id, places, is_running: true, is_crashing: false };
        self.containers.insert(name.to_owned(), container);

        if name == LIBRARY.service
            && self.read(LIBRARY).is_none()
            && let Some(library) = library_of(&settings.image)
        {
            self.write(LIBRARY, library);
        }
    }

    /// The node checks before it creates a missing folder, and again before the start.
    fn provide_folders(&mut self, spec: &ServiceSpec) -> bool {
        let mut sources = spec.bind_mounts().map(|mount| Path::new(&mount.source));
        let is_superseded = sources.any(|path| self.state_of(path) == FolderState::Superseded);
        if is_superseded || !self.check_folders(spec) {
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
        })
    }

    fn note_places(&mut self, service: &StoredService, node_id: &str) {
        self.time += 1;
        let provenance = TaskProvenance { generation: self.time, ..Default::default() };
        let task = wire::Task {
            service_id: service.id.clone(),
            slot: 1,
            spec: service.spec.task.clone(),
            service_annotations: service.spec.annotations.clone(),
            compose_service: service.spec.compose.clone(),
            provenance: Some(Box::new(provenance)),
            ..Default::default()
        };

        let mut declared = DeclaredVolumes::default();
        if service.spec.name() == DATABASE {
            declared.paths.push(ROWS.target.to_owned());
        }

        let notes = self.notes.entry(node_id.to_owned()).or_default();
        for place in UsedPlace::of_task(&task, &declared) {
            notes.note(place);
        }
    }

    /// Returns the own files of the earlier container, if the leader lets the new task take that container over.
    fn files_taken_over(&self, service: &StoredService, node_id: &str) -> Option<Place> {
        let container = self.containers.get(service.spec.name())?;
        let own_files = container.places.get(OWN_FILE.target)?;

        let mut tx = Transaction::begin(&View::default());
        tx.create(Service::from(service.to_wire())).unwrap();
        tx.create(ended_task(service, container)).unwrap();
        let view = tx.seal(1, Timestamp::default()).view;

        predecessor(&view, &new_task(service, node_id)).map(|_| own_files.clone())
    }
}

pub(super) fn new_task(service: &StoredService, node_id: &str) -> Task {
    Task {
        id: "new".into(),
        service_id: service.id.as_str().into(),
        slot: 1,
        node_id: node_id.into(),
        spec: Arc::new(service.spec.task.clone().unwrap_or_default()),
        desired_state: TaskState::RUNNING,
        created_index: 2,
        ..service.spec.blank_task()
    }
}

fn ended_task(service: &StoredService, container: &Container) -> Task {
    let mut status = ContainerStatus { container_id: "container".into(), ..Default::default() };
    if container.is_crashing {
        let exit = ContainerExit { cause: Cause::Crash.into(), ..Default::default() };
        status.restarts = Some(Box::new(ContainerRestarts {
            phase: Phase::Waiting.into(),
            last_exit: Some(exit),
            ..Default::default()
        }));
    }

    let mut task = Task {
        id: "ended".into(),
        spec: Arc::new(container.spec.task.clone().unwrap_or_default()),
        desired_state: TaskState::SHUTDOWN,
        created_index: 1,
        ..new_task(service, &container.node_id)
    };
    task.status.state = TaskState::SHUTDOWN;
    task.status.container = Some(Arc::new(status));
    task
}
