//! Finds the containers that can write to some volumes.

use std::{collections::BTreeMap, fs, path::Path, slice, time::SystemTime};

use actors_agent::agent::traits::StorageError;
use bollard::query_parameters::ListContainersOptions;
use node_os::blocking::spawn_blocking;
use protocol::swarm::{LocalVolume, ProjectPath};

use crate::{
    EngineVolumes, NodeEngine,
    engine::answers::{self, items, text},
    mounted_paths::MountedPaths,
    mounts::folder_places::FolderPlaces,
    observed_container::ObservedContainer,
    read,
    volumes::used_by,
};

/// A container that can write to the volumes, whether or not it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Writer {
    pub(crate) id: String,
    /// As the engine lists it, such as `running`.
    pub(crate) state: String,
    /// The name of the volume at each path in the container.
    pub(crate) volumes: BTreeMap<String, String>,
}

impl EngineVolumes {
    /// Whether a container still runs on a folder or file that another one has replaced, although the record has the new one,
    /// or has none.
    pub async fn has_writer_on_earlier_folder(
        &self,
        listed: &LocalVolume,
    ) -> Result<bool, StorageError> {
        let Some(path) = listed.project_path.as_deref().filter(|_| listed.is_open) else {
            return Ok(false);
        };

        let places = FolderPlaces::load(self.node.state_folder());
        let recorded = places.replaced_at(Path::new(&path.path));
        let Some(replaced_at) = recorded.max(birth_of_file(path).await) else { return Ok(false) };

        for writer in list_writers(&self.node, slice::from_ref(listed)).await? {
            let container = ObservedContainer::look(&self.node.engine, &writer.id).await?;
            let running = container.filter(ObservedContainer::is_running);

            if running
                .and_then(|running| running.started)
                .is_some_and(|started| started < replaced_at)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns when a singly mounted file was created. A container that has started before has another file.
async fn birth_of_file(path: &ProjectPath) -> Option<SystemTime> {
    if !path.is_file {
        return None;
    }

    let file = path.path.clone();
    let birth = spawn_blocking(move || fs::metadata(file)?.created()).await;
    birth.ok().and_then(Result::ok)
}

/// Returns the containers with a writable mount of any of these volumes, sorted by their IDs.
pub(crate) async fn list_writers(
    node: &NodeEngine,
    volumes: &[LocalVolume],
) -> Result<Vec<Writer>, StorageError> {
    let options = ListContainersOptions { all: true, ..Default::default() };
    let listed = read(&node.engine, |docker| answers::list_containers(docker, options)).await?;

    let mut by_name =
        BTreeMap::from_iter(volumes.iter().map(|volume| (volume.name.clone(), volume.clone())));
    let paths = MountedPaths::load_for(node, &by_name).await?;
    let mut writers = Vec::new();

    for container in listed {
        let mut volumes = BTreeMap::new();
        for mount in items(&container["Mounts"]).filter(|mount| mount["RW"] == true) {
            if let Some(volume) = used_by(mount, &paths, &mut by_name) {
                volumes.insert(text(&mount["Destination"]).to_owned(), volume.name.clone());
            }
        }

        if !volumes.is_empty() {
            let id = text(&container["Id"]).to_owned();
            writers.push(Writer { id, state: text(&container["State"]).to_owned(), volumes });
        }
    }

    writers.sort_by(|one, other| one.id.cmp(&other.id));
    Ok(writers)
}
