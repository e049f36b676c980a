//! The cluster volumes on this node. Each has a folder with a record of its assignment and the two
//! paths at which its plugin mounts it. Nothing here deletes recursively: a path may still be mounted.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use actors_agent::agent::traits::StorageError;
use actors_runtime::csi::PluginError;
use futures_util::future::join_all;
use node_csi::CsiPlugin;
use node_os::{
    atomic_file::{MODE_PRIVATE, sync_folder, write_durable},
    blocking::spawn_blocking,
};
use prost::Message;
use protocol::wire::{self, NodeCsiInfo, VolumeAssignment, mount, task_spec::Runtime};
use tokio::time::timeout;

use super::process::is_name;

/// The entries in the folder of a volume.
const RECORD: &str = "assignment";
const STAGED: &str = "staged";
const PUBLISHED: &str = "published";

/// How long a plugin may take to describe the node. The agent waits for five seconds.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The CSI plugins of this node, and the volumes that they have published.
pub struct ClusterVolumes {
    folder: PathBuf,
    plugins: BTreeMap<String, CsiPlugin>,
    node_id: String,
    /// The answer of each plugin that was asked, if it has given one.
    described: RefCell<BTreeMap<String, Option<NodeCsiInfo>>>,
}

impl ClusterVolumes {
    /// `folder` exists, and its path is absolute. This connects to nothing.
    pub fn new(folder: PathBuf, plugins: &[CsiPlugin], node_id: String) -> Self {
        Self { folder, plugins: node_csi::by_name(plugins), node_id, described: RefCell::default() }
    }

    /// Returns what the plugins know about this node. One that does not answer keeps its last answer,
    /// because a changed description costs a new session.
    pub(super) async fn describe(&self) -> Vec<NodeCsiInfo> {
        let asked = self.plugins.iter().map(|(name, plugin)| async move {
            let late =
                |_| Err(PluginError::Temporary(format!("no answer within {DESCRIBE_TIMEOUT:?}")));
            let info = timeout(DESCRIBE_TIMEOUT, Box::pin(plugin.node_info(&self.node_id))).await;
            (name, info.unwrap_or_else(late))
        });
        let answers = join_all(asked).await;
        let mut described = self.described.borrow_mut();
        for (name, answer) in answers {
            match answer {
                Ok(info) => drop(described.insert(name.clone(), Some(info))),
                Err(_) if described.contains_key(name) => {}
                Err(error) => {
                    tracing::warn!(plugin = name, %error, "CSI plugin unavailable, retrying");
                    described.insert(name.clone(), None);
                }
            }
        }
        described.values().flatten().cloned().collect()
    }

    /// Returns a task whose cluster mounts have the path of their volume as source. Without a volume
    /// the source is empty, which executors refuse.
    pub(super) fn with_paths(&self, task: &wire::Task) -> wire::Task {
        let mut changed = task.clone();
        let runtime = changed.spec.as_mut().and_then(|spec| spec.runtime.as_mut());
        let Some(Runtime::Container(container)) = runtime else { return changed };
        for mount in container.mounts.iter_mut().filter(|one| one.r#type() == mount::Type::Cluster)
        {
            let mut attachments = task.volumes.iter();
            let attachment =
                attachments.find(|one| one.source == mount.source && one.target == mount.target);
            let folder = attachment.and_then(|attachment| self.folder_of(&attachment.id).ok());
            let path = folder.map(|folder| folder.join(PUBLISHED)).unwrap_or_default();
            mount.source = path.to_string_lossy().into_owned();
        }
        changed
    }

    /// Returns the records. A damaged one is left out: the next assignment of its volume replaces it.
    pub(super) fn recorded(&self) -> Result<Vec<VolumeAssignment>, StorageError> {
        let entries = fs::read_dir(&self.folder).map_err(|error| failed(&self.folder, &error))?;
        let records = entries.flatten().filter_map(|entry| {
            let bytes = fs::read(entry.path().join(RECORD)).ok()?;
            let volume = VolumeAssignment::decode(&*bytes).ok()?;
            (entry.file_name() == *volume.id).then_some(volume)
        });
        Ok(records.collect())
    }

    pub(super) async fn publish(
        &self,
        volume: VolumeAssignment,
        secrets: BTreeMap<String, String>,
    ) -> Result<(), PluginError> {
        let folder = self.folder_of(&volume.id).map_err(temporary)?;
        let plugin = self.plugin(&volume)?;
        let record = volume.encode_to_vec();
        let parent = self.folder.clone();
        in_folder(&folder, move |folder| {
            fs::create_dir_all(folder.join(STAGED))?;
            write_durable(folder, RECORD, &record, MODE_PRIVATE)?;
            sync_folder(&parent)
        })
        .await?;
        let [staged, published] = [STAGED, PUBLISHED].map(|name| folder.join(name));
        plugin.publish(volume, secrets, [&staged, &published]).await
    }

    pub(super) async fn unpublish(&self, volume: VolumeAssignment) -> Result<(), PluginError> {
        let folder = self.folder_of(&volume.id).map_err(temporary)?;
        if !in_folder(&folder, |folder| folder.join(RECORD).try_exists()).await? {
            return Ok(());
        }
        let [staged, published] = [STAGED, PUBLISHED].map(|name| folder.join(name));
        let plugin = self.plugin(&volume)?;
        plugin.unpublish(volume.volume_id, [&staged, &published]).await?;
        in_folder(&folder, remove_empty).await
    }

    pub(super) fn folder_of(&self, id: &str) -> Result<PathBuf, StorageError> {
        let invalid = || StorageError(format!("volume ID {id:?} is not a valid directory name"));
        is_name(id).then(|| self.folder.join(id)).ok_or_else(invalid)
    }

    fn plugin(&self, volume: &VolumeAssignment) -> Result<&CsiPlugin, PluginError> {
        let driver = volume.driver.as_ref().map_or("", |driver| &driver.name);
        self.plugins.get(driver).ok_or_else(|| PluginError::unknown("this node", driver))
    }
}

/// Deletes the record of a volume, and the directories that are empty. Fails while one is mounted.
fn remove_empty(folder: &Path) -> io::Result<()> {
    for name in [PUBLISHED, STAGED] {
        match fs::remove_dir(folder.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    fs::remove_file(folder.join(RECORD))?;
    if let Err(error) = fs::remove_dir(folder) {
        tracing::warn!(path = %folder.display(), %error, "files left by a CSI plugin are kept");
    }
    Ok(())
}

/// Runs file operations on another thread, because a mounted path can hang.
async fn in_folder<T: Send + 'static>(
    folder: &Path,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, PluginError> {
    let path = folder.to_owned();
    let done = spawn_blocking(move || work(&path)).await;
    done.unwrap_or_else(|error| Err(error.into()))
        .map_err(|error| temporary(failed(folder, &error)))
}

fn temporary(StorageError(text): StorageError) -> PluginError {
    PluginError::Temporary(text)
}

fn failed(folder: &Path, error: &io::Error) -> StorageError {
    StorageError(format!("cannot use {}: {error}", folder.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(id: &str) -> VolumeAssignment {
        let driver = Some(wire::Driver { name: "disks".into(), ..Default::default() });
        VolumeAssignment { id: id.into(), driver, ..Default::default() }
    }

    #[tokio::test]
    async fn volume_is_recorded_before_its_plugin_is_called_and_damaged_records_are_skipped() {
        let folder = tempfile::tempdir().unwrap();
        let plugin = format!("disks={}/none.sock", folder.path().display()).parse().unwrap();
        let volumes = ClusterVolumes::new(folder.path().into(), &[plugin], "n".into());
        assert_eq!(volumes.unpublish(volume("a")).await, Ok(()), "it was never published");
        for id in ["a", "b"] {
            let error = volumes.publish(volume(id), BTreeMap::new()).await.unwrap_err().to_string();
            assert!(error.starts_with("CSI plugin disks is not reachable at /"), "{error}");
        }
        volumes.unpublish(volume("a")).await.expect_err("the plugin may have mounted it");
        fs::write(folder.path().join("b").join(RECORD), [0xff; 9]).unwrap();
        assert_eq!(volumes.recorded(), Ok(vec![volume("a")]));
        let error = volumes.publish(volume("../a"), BTreeMap::new()).await.unwrap_err().to_string();
        assert_eq!(error, "volume ID \"../a\" is not a valid directory name");
    }

    #[test]
    fn files_that_a_plugin_leaves_are_not_deleted() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join(PUBLISHED).join("data");
        fs::create_dir(folder.path().join(PUBLISHED)).unwrap();
        fs::write(&data, "kept").unwrap();
        fs::write(folder.path().join(RECORD), "").unwrap();
        remove_empty(folder.path()).unwrap();
        assert!(data.exists() && !folder.path().join(RECORD).exists());
    }

    #[test]
    fn cluster_mounts_get_the_path_of_their_volume_and_no_other() {
        let mount = |kind: mount::Type, source: &str| wire::Mount {
            r#type: kind.into(),
            source: source.into(),
            target: "/t".into(),
            ..Default::default()
        };
        let task = |sources: [&str; 3]| {
            let kinds = [mount::Type::Cluster, mount::Type::Cluster, mount::Type::Volume];
            let mounts = kinds.into_iter().zip(sources).map(|(kind, source)| mount(kind, source));
            let container = wire::ContainerSpec { mounts: mounts.collect(), ..Default::default() };
            let runtime = Some(Runtime::Container(container));
            let (id, source, target) = ("v1".into(), "group:g".into(), "/t".into());
            wire::Task {
                spec: Some(wire::TaskSpec { runtime, ..Default::default() }),
                volumes: vec![wire::VolumeAttachment { id, source, target }],
                ..Default::default()
            }
        };
        let volumes = ClusterVolumes::new("/csi".into(), &[], "n".into());
        let changed = volumes.with_paths(&task(["group:g", "/etc", "group:g"]));
        assert_eq!(changed, task(["/csi/v1/published", "", "group:g"]));
    }
}
