//! Lists, creates and removes the named volumes of tasks in the engine. They have the label of this executor. All
//! others belong to the engine's own users, and are listed only if the leader asks for them by name.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    rc::Rc,
};

use actors_agent::agent::traits::StorageError;
use bollard::{
    Docker,
    models::VolumeCreateRequest,
    query_parameters::{ListContainersOptions, RemoveVolumeOptions},
};
use node_os::blocking::spawn_blocking;
use protocol::swarm::{
    ArchivePart, CompareFolderRequest, DataPath, FolderComparison, FolderState, LocalVolume,
    ProjectPath, UsedPlace,
};
use serde_json::Value;
use tokio::sync::mpsc;

use super::{
    CALL_TIMEOUT, JournaledFile, NodeEngine,
    engine::EngineError,
    engine::answers::{self, items, pairs, text},
    look_up,
    plan::{NODE_LABEL, OWNER, OWNER_LABEL, TASK_LABEL},
    read, sent_folder,
};
use crate::{
    kind::{ENGINE, ExecutorKind},
    mounted_paths::MountedPaths,
    mounts::compose_volumes,
    mounts::folder_places::{FolderFacts, FolderPlaces},
    mounts::source_disks::{Presence, SourceDisks, mount_points},
    mounts::superseded_folders::find_mark,
    mounts::used_places,
};

/// Lists and removes the volumes of tasks in this node's engine.
#[derive(Clone)]
pub struct EngineVolumes {
    pub(super) node: Rc<NodeEngine>,
    pub(super) kind: ExecutorKind,
}

impl EngineVolumes {
    /// Whether this node has an engine and runs containers in it. A stopped engine with containers of this node
    /// is an error, because its volumes still exist, and may have the newest data.
    pub async fn is_available(&self) -> Result<bool, StorageError> {
        if !self.node.has_socket() && self.node.records.is_empty() {
            return Ok(false);
        }

        Ok(!self.is_engine_unused().await?)
    }

    /// Creates a volume with the label of this executor unless it exists, and returns its
    /// directory.
    pub async fn create(
        &self,
        name: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<PathBuf, StorageError> {
        let labels = labels.clone().into_iter().chain([(OWNER_LABEL.to_owned(), OWNER.to_owned())]);
        let request = VolumeCreateRequest {
            name: Some(name.to_owned()),
            labels: Some(labels.collect()),
            ..Default::default()
        };

        let target = format!("/volumes/{name}");
        let create = |docker: Docker| async move {
            answers::accepted(docker.create_volume(request).await)?;
            answers::get(docker, &target).await
        };
        let created = self.node.engine.call(CALL_TIMEOUT, create).await?;

        let path = PathBuf::from(text(&created["Mountpoint"]));
        if !path.is_absolute() {
            return Err(StorageError(format!("the engine names no directory for volume {name}")));
        }
        Ok(path)
    }

    /// Returns the volumes that tasks have created, and those in `names` even if they are foreign: created by
    /// another user of the engine. A node without an engine has no volumes here.
    pub async fn list(&self, names: &BTreeSet<&str>) -> Result<Vec<LocalVolume>, StorageError> {
        if !self.is_available().await? {
            return Ok(Vec::new());
        }

        let found = read(&self.node.engine, |docker| answers::get(docker, "/volumes")).await?;
        let volumes = items(&found["Volumes"])
            .filter_map(local_volume)
            .filter(|volume| !volume.is_foreign || names.contains(&*volume.name));
        self.with_users(volumes.collect()).await
    }

    /// Adds their containers to volumes, or to paths of projects, and sorts them by name.
    pub async fn with_users(
        &self,
        volumes: Vec<LocalVolume>,
    ) -> Result<Vec<LocalVolume>, StorageError> {
        let mut by_name = volumes.into_iter().map(|volume| (volume.name.clone(), volume)).collect();
        self.add_users(&mut by_name).await?;
        Ok(by_name.into_values().collect())
    }

    /// Fails if the disk of a mounted path is absent, so that its empty mount point is not taken for the data.
    pub async fn check_disk(&self, source: PathBuf) -> Result<(), StorageError> {
        let Some(folder) = self.node.config.record_folder.parent() else { return Ok(()) };
        let mut disks = SourceDisks::load(folder);

        let look = move || disks.absent_disk(&source, Presence::of(&source), &mount_points().ok()?);
        match spawn_blocking(look).await.unwrap_or_default() {
            Some(disk) => {
                Err(StorageError(format!("the disk at {} is absent: mount it", disk.display())))
            }
            None => Ok(()),
        }
    }

    /// Returns the worst state of a directly mounted path, and of the mounted paths inside it. Those to which a
    /// recorded folder has moved are recorded first.
    pub async fn folder_state(&self, asked: &ProjectPath) -> Result<FolderState, StorageError> {
        let mark = find_mark(self.node.state_folder(), Path::new(&asked.path))
            .await
            .map_err(|error| StorageError(format!("cannot use {}: {error}", asked.path)))?;
        if mark.is_some() {
            return Ok(FolderState::Superseded);
        }

        let found = look_at_all(asked).await?;

        let recognise_all = |places: &mut FolderPlaces| {
            for (path, facts) in &found {
                places.recognise_moved(path, facts.as_ref());
            }
        };
        if let Err(error) = FolderPlaces::update(self.node.state_folder(), recognise_all) {
            tracing::warn!(path = asked.path, %error, "moved folder not recorded");
        }

        let places = FolderPlaces::load(self.node.state_folder());

        let states = found.iter().map(|(path, facts)| places.state(path, facts.as_ref()));
        Ok(states.max().unwrap_or_default())
    }

    /// Gives each directly mounted path the identity of the folder that is recorded for it, or an empty one.
    pub fn add_recorded_identities(&self, paths: &mut [ProjectPath]) {
        let places = FolderPlaces::load(self.node.state_folder());

        for asked in paths {
            let identity = places.identity(Path::new(&asked.path)).unwrap_or_default();
            identity.clone_into(&mut asked.identity);
        }
    }

    /// Lets tasks start on whatever a directly mounted path has now.
    pub async fn accept_folder(&self, accepted: &ProjectPath) -> Result<(), StorageError> {
        let found = look_at_all(accepted).await?;
        let accept_all = |places: &mut FolderPlaces| {
            for (path, facts) in found {
                places.accept(&path, facts);
            }
        };

        FolderPlaces::update(self.node.state_folder(), accept_all)
            .map_err(|error| StorageError(format!("cannot record {}: {error}", accepted.path)))
    }

    /// Returns the notes of this node about the places to which a project has written.
    pub async fn used_places(&self, project: &str) -> Result<Vec<UsedPlace>, StorageError> {
        let state_folder = self.node.state_folder().to_owned();
        let project = project.to_owned();

        let examined = spawn_blocking(move || used_places::examine(&state_folder, &project)).await;
        examined.map_err(|panic| StorageError(panic.to_string()))
    }

    /// Returns the volumes and filled folders that the containers of Docker Compose have in a project, whether or not they run.
    pub async fn compose_volumes(&self, project: &str) -> Result<Vec<UsedPlace>, StorageError> {
        if !self.is_available().await? {
            return Ok(Vec::new());
        }

        let options = ListContainersOptions { all: true, ..ListContainersOptions::default() };
        let list = |docker| answers::list_containers(docker, options);
        let containers = read(&self.node.engine, list).await?;

        let of_container = |container| compose_volumes::of_container(container, project);
        Ok(compose_volumes::with_data(containers.iter().flat_map(of_container).collect()).await)
    }

    /// Returns some of the paths that count as data in the volume of a sent folder. Any other volume has none.
    pub async fn data_paths(&self, volume: &LocalVolume) -> Vec<DataPath> {
        sent_folder::data_paths(volume).await.unwrap_or_default()
    }

    /// Returns a file of this node with its saved journals. `None` for a folder.
    pub fn journaled_file(&self, path: &Path) -> Option<JournaledFile> {
        JournaledFile::on_node(path, &self.node.journal_store())
    }

    /// Returns one volume without its users, even if no task has created it. The caller has checked the name.
    pub async fn locate(&self, name: &str) -> Result<Option<LocalVolume>, StorageError> {
        let target = format!("/volumes/{name}");
        Ok(look_up(&self.node.engine, &target).await?.as_ref().and_then(local_volume))
    }

    /// Compares a volume with the folder that a deployment sends. The caller has checked the name.
    pub async fn compare_folder(
        &self,
        request: CompareFolderRequest,
        listing: mpsc::Receiver<ArchivePart>,
    ) -> Result<FolderComparison, StorageError> {
        sent_folder::compare(&self.node, request, listing).await
    }

    /// Whether the engine gets no containers from this node, because it is in swarm mode.
    async fn is_engine_unused(&self) -> Result<bool, EngineError> {
        // With `--executor docker`, the node uses its engine in any case.
        if self.kind == ExecutorKind::Docker {
            return Ok(false);
        }
        // The label `ENGINE` is present only if there is a reason not to use the engine.
        let engine = self.node.new_description().await?.engine;
        Ok(engine.is_some_and(|engine| engine.labels.contains_key(ENGINE)))
    }

    /// Records in each volume which containers mount it, and whether any of them runs. A task of this node
    /// that has not exited is recorded by its task ID, and every other container by its name.
    async fn add_users(
        &self,
        volumes: &mut BTreeMap<String, LocalVolume>,
    ) -> Result<(), EngineError> {
        let paths = MountedPaths::load_for(&self.node, volumes).await?;
        let options = ListContainersOptions { all: true, ..ListContainersOptions::default() };
        let list = |docker| answers::list_containers(docker, options);
        for container in read(&self.node.engine, list).await? {
            let labels = &container["Labels"];
            let is_task =
                labels[NODE_LABEL] == self.node.config.node_id && container["State"] != "exited";
            let task = labels[TASK_LABEL].as_str().filter(|_| is_task);
            let name = text(&container["Names"][0]).trim_start_matches('/');
            let is_running =
                ["running", "paused", "restarting"].contains(&text(&container["State"]));

            for mount in items(&container["Mounts"]) {
                let is_reading = is_running && mount["RW"] == false;
                if is_reading && let Some(path) = paths.find(mount, volumes) {
                    match task {
                        Some(creator) => {
                            path.reading_task_ids.push(self.node.takeovers.owner(creator))
                        }
                        None => path.outside_readers.push(name.to_owned()),
                    }
                }

                let Some(volume) = used_by(mount, &paths, volumes) else { continue };
                match task {
                    Some(creator) => volume.task_ids.push(self.node.takeovers.owner(creator)),
                    None => volume.containers.push(name.to_owned()),
                }
                // A volume cannot move while a running container has it open. If that container is no task, the
                // error names it, because the operator has to stop it.
                volume.is_open |= is_running;
                if is_running && task.is_none() {
                    volume.outside_containers.push(name.to_owned());
                }
            }
        }
        Ok(())
    }

    /// Removes a volume that `list` has returned.
    pub async fn remove(&self, name: String) -> Result<(), StorageError> {
        let remove = |docker: Docker| async move {
            docker.remove_volume(&name, None::<RemoveVolumeOptions>).await
        };
        Ok(self.node.engine.call(CALL_TIMEOUT, remove).await?)
    }
}

/// Returns what is at a path of a project, and at each mounted path inside it.
async fn look_at_all(
    asked: &ProjectPath,
) -> Result<Vec<(PathBuf, Option<FolderFacts>)>, StorageError> {
    let paths = Vec::from_iter(asked.inner_paths.iter().chain([&asked.path]).map(PathBuf::from));
    let look = |path: PathBuf| FolderFacts::of(&path).map(|facts| (path, facts));

    let found =
        spawn_blocking(move || paths.into_iter().map(look).collect::<io::Result<_>>()).await;
    found
        .unwrap_or_else(|panic| Err(panic.into()))
        .map_err(|error| StorageError(format!("cannot use {}: {error}", asked.path)))
}

/// Returns the volume that a mount of a container uses, or the path of a project to which it can write.
pub(super) fn used_by<'v>(
    mount: &Value,
    paths: &MountedPaths,
    volumes: &'v mut BTreeMap<String, LocalVolume>,
) -> Option<&'v mut LocalVolume> {
    let source = Path::new(text(&mount["Source"]));
    let name = mount["Name"].as_str().or_else(|| sent_folder::parts::volume_of_link(source));
    let is_listed =
        |name: &&str| volumes.get(*name).is_some_and(|copy| copy.project_path.is_none());
    if let Some(name) = name.filter(is_listed) {
        return volumes.get_mut(name);
    }

    paths.find(mount, volumes).filter(|_| mount["RW"] == true)
}

/// Converts a volume that the engine has listed. A volume without this executor's owner label is
/// foreign: no task has created it. The owner label is internal, and is left out of the result.
fn local_volume(listed: &Value) -> Option<LocalVolume> {
    let mut labels: BTreeMap<String, String> = pairs(&listed["Labels"]);
    let owner = labels.remove(OWNER_LABEL);

    Some(LocalVolume {
        name: listed["Name"].as_str()?.to_owned(),
        driver: text(&listed["Driver"]).to_owned(),
        path: text(&listed["Mountpoint"]).to_owned(),
        labels,
        options: pairs(&listed["Options"]),
        is_foreign: owner.as_deref() != Some(OWNER),
        ..LocalVolume::default()
    })
}
