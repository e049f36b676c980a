//! A manager with a project folder and a worker. The decisions are the real ones, and only their plumbing is modelled.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use projects::{
    DeployedProject,
    deployment::{NodeQuestions, prepare},
};
use protocol::{
    finding::Finding,
    project_path::volume_of,
    swarm::{
        DataFacts, FolderState, FolderUpload, Preparation, ProjectData, ProjectPath, Relocation,
        SentFolderRecord, StackPlaces,
    },
    wire::{self, Mount, ServiceSpec, TaskState, mount::Type, node_status::State},
};
use rollout::{
    mounts::{
        bind_mounts,
        moves::{PathChanges, expects_data_in, record_checked_places, record_folder},
        relocation,
    },
    plan::data::{DataSnapshot, plan_data, record_after_removal},
    planner::Running,
};

use super::{
    DisabledRule,
    disk::ModelDisk,
    project::{Checkout, ComposeFile, DATABASE, PROJECT},
};
use crate::{
    mounts::folder_places::{FolderPlaces, FolderStart},
    sent_folder::testing::Tokens,
};

pub(super) const MANAGER: &str = "m1";
const WORKER: &str = "w1";

#[derive(Clone, Default)]
struct ModelVolume {
    files: Tokens,
    /// Empty until a task mounts it.
    node_id: String,
    record: SentFolderRecord,
}

/// A service with its one task.
struct ModelService {
    spec: ServiceSpec,
    /// The spec from which the task was made.
    of_task: ServiceSpec,
    node_id: String,
    is_running: bool,
}

/// What `swarmctl up` is asked for.
pub(super) struct UpCommand<'c> {
    pub(super) file: ComposeFile,
    /// `None` for the checkout of the manager.
    pub(super) remote: Option<Checkout<'c>>,
    pub(super) leaves_data: bool,
}

#[derive(Default)]
pub(super) struct ModelCluster {
    pub(super) disabled: Option<DisabledRule>,
    /// The disk of the manager. No path is mounted directly on the worker.
    pub(super) disk: ModelDisk,
    pub(super) project_folder: PathBuf,
    folder_places: FolderPlaces,
    volumes: BTreeMap<String, ModelVolume>,
    services: BTreeMap<String, ModelService>,
    places: StackPlaces,
    record: ProjectData,
    time: u128,
}

impl ModelCluster {
    /// Deploys the project, and starts the new tasks. Returns the findings, or the refusal.
    pub(super) fn up(&mut self, command: &UpCommand<'_>) -> Result<Vec<Finding>, String> {
        self.time += 1;
        let local = Checkout { disk: &self.disk, folder: &self.project_folder, node_id: MANAGER };
        let checkout = command.remote.as_ref().unwrap_or(&local);

        let (mut preparation, mut facts) = self.prepare(checkout, command.file)?;

        let places = preparation.places.take().unwrap_or_default();
        let specs =
            Vec::from_iter(preparation.services.iter().filter_map(|service| service.spec.as_ref()));
        if command.leaves_data {
            facts.leaving_services.extend(specs.iter().map(|spec| spec.name().to_owned()));
        }

        let plan = plan_data(&specs, &[], &facts, &self.running(), &self.snapshot(&places));
        plan.check()?;

        let volumes = self.with_sent_folders(&preparation.folders, checkout)?;
        let findings = [preparation.findings.clone(), plan.findings].concat();

        self.volumes = volumes;
        self.places = places;
        self.record = plan.record;
        self.roll_out(preparation);
        Ok(findings)
    }

    /// Does what `swarmctl` and `Projects/Prepare` do before the plan of the data.
    fn prepare(
        &self,
        checkout: &Checkout<'_>,
        file: ComposeFile,
    ) -> Result<(Preparation, DataFacts), String> {
        let origin = checkout.origin();
        let local_folder = (checkout.node_id == MANAGER).then_some(origin.folder.as_str());

        let mut places = self.places.clone();
        let mut changes = match local_folder {
            Some(_) => {
                PathChanges::follow(&mut places, MANAGER, &origin, |path| self.disk.exists(path))
            }
            None => PathChanges::default(),
        };

        let mut request = checkout.request(file);
        request.places = Some(places);
        let mut questions = NodeQuestions::of(&request);
        questions.add_folders(&self.places);

        let states = self.folder_states(questions);
        let mut preparation = prepare(request, &self.deployed_project());
        if let Some(refusal) = preparation.refusal {
            return Err(refusal.reason);
        }

        let places = preparation.places.get_or_insert_default();
        record_checked_places(places, &self.places, &states);
        changes.follow_reports(&states, places, |path| {
            self.disk.facts(path).is_none_or(|facts| !facts.has_files)
        });
        changes.refuse_paths_of_other_checkouts(PROJECT, places, local_folder);

        let specs = Vec::from_iter(
            preparation.services.iter_mut().filter_map(|service| service.spec.as_mut()),
        );
        changes.check(|path| specs.iter().any(|spec| expects_data_in(spec, path)))?;
        let replaced_paths = changes.permit_fresh_starts(specs, self.time);
        record_folder(places, checkout.node_id, &origin);

        let protects = Some(file.is_protected && self.disabled != Some(DisabledRule::Protection));
        let moved_folders = changes.moved_folders;
        Ok((
            preparation,
            DataFacts { protects, moved_folders, replaced_paths, ..Default::default() },
        ))
    }

    fn folder_states(&self, questions: NodeQuestions) -> BTreeMap<String, FolderState> {
        if self.disabled == Some(DisabledRule::ReportsOfNodes) {
            return BTreeMap::new();
        }

        let paths = questions.folders.into_values().flatten();
        paths.map(|path| (path.clone(), self.state_of(Path::new(&path)))).collect()
    }

    fn state_of(&self, path: &Path) -> FolderState {
        self.folder_places.state(path, self.disk.facts(path).as_ref())
    }

    /// Returns the volumes as they are once they have got the files of a checkout.
    fn with_sent_folders(
        &self,
        uploads: &[FolderUpload],
        checkout: &Checkout<'_>,
    ) -> Result<BTreeMap<String, ModelVolume>, String> {
        let mut volumes = self.volumes.clone();

        for upload in uploads {
            let wanted = checkout.disk.files(Path::new(&upload.source));
            let filled = ModelVolume {
                record: wanted.first_record(),
                files: wanted.clone(),
                ..Default::default()
            };
            let volume = volumes.entry(upload.volume.clone()).or_insert(filled);

            if self.disabled == Some(DisabledRule::Merge) {
                volume.files.0.extend(wanted.0);
            } else {
                volume.files.merge(&mut volume.record, &wanted).ok_or("a file is contested")?;
            }
        }
        Ok(volumes)
    }

    fn roll_out(&mut self, preparation: Preparation) {
        let mut before = std::mem::take(&mut self.services);

        for mut spec in preparation.services.into_iter().filter_map(|service| service.spec) {
            let name = spec.name().to_owned();
            for file in preparation.files.iter().filter(|file| file.service == name) {
                let secret = wire::SecretReference {
                    secret_name: file.secret.clone(),
                    ..Default::default()
                };
                spec.container_mut().expect("a container").secrets.push(secret);
            }

            let is_permitted =
                spec.annotations.as_ref().is_some_and(|own| own.fresh_start_permission().is_some());
            let keeps_task = |old: &ModelService| {
                old.of_task.task == spec.task && (old.is_running || !is_permitted)
            };
            let service = match before.remove(&name).filter(keeps_task) {
                Some(old) => ModelService { spec, ..old },
                None => self.new_task(spec),
            };
            self.services.insert(name, service);
        }
        self.start_waiting_tasks();
    }

    /// Places a task as the scheduler would: by its pin, or else by its volumes.
    fn new_task(&mut self, spec: ServiceSpec) -> ModelService {
        let of_volumes = volume_names(&spec)
            .find_map(|name| self.volumes.get(name).filter(|volume| !volume.node_id.is_empty()));
        let node_id = spec
            .pins()
            .last()
            .or(of_volumes.map(|volume| &*volume.node_id))
            .unwrap_or(WORKER)
            .to_owned();

        for name in volume_names(&spec) {
            node_id.clone_into(&mut self.volumes.entry(name.to_owned()).or_default().node_id);
        }
        ModelService { of_task: spec.clone(), spec, node_id, is_running: false }
    }

    /// Lets the node try to start each task that does not run.
    pub(super) fn start_waiting_tasks(&mut self) {
        let waiting = self.services.values().filter(|service| !service.is_running);

        for spec in Vec::from_iter(waiting.map(|service| service.of_task.clone())) {
            // The node checks before it creates a missing folder, and again before the start.
            let has_started = self.check_folders(&spec) && {
                bind_mounts(&spec)
                    .for_each(|mount| self.disk.create_folder(Path::new(&mount.source)));
                self.check_folders(&spec)
            };
            self.services.get_mut(spec.name()).expect("it exists").is_running = has_started;
        }
    }

    fn check_folders(&mut self, spec: &ServiceSpec) -> bool {
        let permission = spec.annotations.as_ref().and_then(|own| own.fresh_start_permission());

        bind_mounts(spec).filter(|mount| !mount.readonly).all(|mount| {
            let path = Path::new(&mount.source);
            let start = FolderStart {
                path,
                found: self.disk.facts(path),
                permission: permission.map_or(0, |time| time.parse().expect("a number")),
                records_new_folder: true,
            };
            self.folder_places.begin_start(start).is_ok()
                || self.disabled == Some(DisabledRule::CheckBeforeStart)
        })
    }

    /// Ends all containers, as a reboot does.
    pub(super) fn crash(&mut self) {
        self.services.values_mut().for_each(|service| service.is_running = false);
    }

    pub(super) fn down(&mut self) {
        self.record =
            record_after_removal(&self.running(), &self.snapshot(&self.places)).unwrap_or_default();
        self.services.clear();

        if self.disabled == Some(DisabledRule::Subpaths) {
            self.record.uses.iter_mut().for_each(|data_use| data_use.subpath = None);
        }
    }

    /// Runs the `volume use` that a refusal prints. Returns false if it prints none.
    pub(super) fn follow_volume_use(&mut self, refusal: &str) -> bool {
        let is_named = |key: &String| {
            refusal.contains(&format!("volume use {} --node {MANAGER}", volume_of(PROJECT, key)))
        };
        let Some((_, place)) = self.places.paths.iter_mut().find(|(key, _)| is_named(key)) else {
            return false;
        };

        place.folder_identity.clear();
        let path = Path::new(&place.path);
        self.folder_places.accept(path, self.disk.facts(path));
        true
    }

    /// Drains the manager with `--move-volumes`, unless the leader would refuse that.
    pub(super) fn move_to_worker(&mut self) {
        let deployed_spec = |name: &str| self.services.get(name).map(|service| &service.spec);
        let paths = self.places.paths_on_node(PROJECT, MANAGER, &self.record, deployed_spec);
        let pinned = Vec::from_iter(
            self.services.values().filter(|service| service.spec.pins().last() == Some(MANAGER)),
        );

        let is_copied = |mount: &Mount| paths.iter().any(|path| path.provides(&mount.source));
        let can_move = pinned.iter().all(|service| bind_mounts(&service.spec).all(is_copied));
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

        for name in &moved.services {
            let mut spec = self.services[name].spec.clone();
            relocation::apply(&moved, &mut spec);
            let service = self.new_task(spec);
            self.services.insert(name.clone(), service);
        }
        relocation::record_places(&moved, &mut self.places);
        relocation::record_data(&moved, &mut self.record);
        self.start_waiting_tasks();
    }

    fn has_data(&self, path: &ProjectPath) -> bool {
        let mut mounted = path.inner_paths.iter().chain([&path.path]).map(Path::new);
        self.disk.exists(Path::new(&path.path))
            && mounted.all(|inner| self.state_of(inner) <= FolderState::Intact)
    }

    pub(super) fn has_service(&self, (name, _): (&str, &str)) -> bool {
        self.services.contains_key(name)
    }

    pub(super) fn is_running(&self, (name, _): (&str, &str)) -> bool {
        self.services.get(name).is_some_and(|service| service.is_running)
    }

    /// Returns the mount at the path of a service. `None` if it has got a secret instead.
    pub(super) fn mount(&self, (name, target): (&str, &str)) -> Option<&Mount> {
        let mounts = &self.services.get(name)?.of_task.container()?.mounts;
        mounts.iter().find(|mount| mount.target == target)
    }

    /// Whether a move has made the volume of a service, so that all of it counts as data.
    pub(super) fn is_moved_volume(&self, service: (&str, &str)) -> bool {
        self.mount(service)
            .is_some_and(|mount| self.volumes[&mount.source].record.versions.is_empty())
    }

    /// Reads a file as a new container of a service would.
    pub(super) fn read(&self, service: (&str, &str), file: &str) -> Option<u32> {
        let mount = self.mount(service)?;

        if mount.r#type() == Type::Bind {
            let is_on_manager = self.services[service.0].node_id == MANAGER;
            return self.disk.read(&Path::new(&mount.source).join(file)).filter(|_| is_on_manager);
        }
        self.volumes[&mount.source].files.0.get(&path_in_volume(mount, file)).copied()
    }

    /// Writes a file as the database.
    pub(super) fn write(&mut self, file: &str, token: u32) {
        let mount = self.mount(DATABASE).expect("the database has its mount").clone();
        if mount.r#type() != Type::Bind {
            let volume = self.volumes.get_mut(&mount.source).expect("it is mounted");
            volume.files.0.insert(path_in_volume(&mount, file), token);
            return;
        }

        let folder = Path::new(&mount.source);
        self.disk.write(&folder.join(file), token);
        if self.disabled != Some(DisabledRule::WatchOfEmptyFolders) {
            self.folder_places.observe(folder, self.disk.facts(folder), 0);
        }
    }

    fn running(&self) -> Running {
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

    fn deployed_project(&self) -> DeployedProject {
        let task = |(name, service): (&String, &ModelService)| wire::Task {
            service_id: name.clone(),
            node_id: service.node_id.clone(),
            desired_state: TaskState::Running.into(),
            ..Default::default()
        };

        DeployedProject {
            name: PROJECT.to_owned(),
            services: self.running().into_values().collect(),
            tasks: self.services.iter().map(task).collect(),
            nodes: vec![node(MANAGER), node(WORKER)],
            ..Default::default()
        }
    }

    fn snapshot(&self, places: &StackPlaces) -> DataSnapshot {
        let mut snapshot = DataSnapshot::default();
        PROJECT.clone_into(&mut snapshot.project);
        snapshot.record = self.record.clone();

        let bound = self.volumes.iter().filter(|(_, volume)| !volume.node_id.is_empty());
        snapshot.bound_volumes =
            bound.map(|(name, volume)| (name.clone(), volume.node_id.clone())).collect();

        let sent = places.paths.iter().filter(|(_, place)| place.is_volume());
        snapshot.sent_volumes = sent.map(|(key, _)| volume_of(PROJECT, key)).collect();
        snapshot
    }
}

fn volume_names(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    spec.task.iter().flat_map(|task| task.binding_mounts()).map(|mount| mount.source.as_str())
}

fn path_in_volume(mount: &Mount, file: &str) -> String {
    let subpath = mount.volume_options.as_ref().map_or("", |options| &options.subpath);
    Path::new(subpath).join(file).display().to_string()
}

fn node(id: &str) -> wire::Node {
    let docker = wire::PluginDescription { r#type: "Runtime".into(), name: "docker".into() };
    let engine = wire::EngineDescription {
        engine_version: "26.0.0".into(),
        plugins: vec![docker],
        ..Default::default()
    };
    let mut description = wire::NodeDescription { engine: Some(engine), ..Default::default() };
    description.set_own_version();

    wire::Node {
        id: id.to_owned(),
        spec: Some(wire::NodeSpec::default()),
        description: Some(description),
        status: Some(wire::NodeStatus { state: State::Ready.into(), ..Default::default() }),
        ..Default::default()
    }
}
