//! Watches the disks of the engine and of local volumes, and turns their levels into conditions of the node.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use actors_runtime::supervision::Tree;
use node_containers::EngineFolders;
use node_os::{
    background::supervise,
    blocking::spawn_blocking,
    disk_space::{SpaceLevel, space_level},
    mount_table::{MOUNT_TABLE, mounts_below},
};
use protocol::condition::{ConditionKind, NodeCondition};
use tokio::{sync::watch, time::sleep};

const MEASURE_INTERVAL: Duration = Duration::from_secs(3);

/// The types of mounted volumes that are measured. A lost file server would block the measurement of all disks.
const LOCAL_FILE_SYSTEMS: [&str; 7] = ["btrfs", "ext3", "ext4", "f2fs", "tmpfs", "xfs", "zfs"];

/// The level of the file system of each folder.
type FolderLevels = BTreeMap<PathBuf, SpaceLevel>;

/// One measurement of all watched disks.
#[derive(Default)]
struct DiskLevels {
    engine: FolderLevels,
    volumes: FolderLevels,
}

/// Starts a child of `tree` that measures the disks, and returns their conditions. `volume_folder` has the volumes
/// of processes.
pub fn watch_disks(
    tree: &Tree,
    engine: watch::Receiver<Option<EngineFolders>>,
    volume_folder: PathBuf,
) -> watch::Receiver<Vec<NodeCondition>> {
    let (sender, conditions) = watch::channel(Vec::new());
    supervise(tree, "disk-watcher", move || {
        keep_measuring(engine.clone(), volume_folder.clone(), sender.clone())
    });
    conditions
}

async fn keep_measuring(
    engine: watch::Receiver<Option<EngineFolders>>,
    volume_folder: PathBuf,
    published: watch::Sender<Vec<NodeCondition>>,
) {
    let mut levels = DiskLevels::default();
    loop {
        let engine = engine.borrow().clone();
        let volume_folder = volume_folder.clone();
        let measurement = spawn_blocking(move || levels.measure_again(engine, volume_folder));
        let Ok(measured) = measurement.await else { return };
        levels = measured;

        let conditions = levels.conditions();
        if conditions != *published.borrow() {
            for condition in &conditions {
                tracing::warn!(%condition, "disk is running out of space");
            }
            published.send_replace(conditions);
        }
        sleep(MEASURE_INTERVAL).await;
    }
}

impl DiskLevels {
    fn measure_again(&self, engine: Option<EngineFolders>, volume_folder: PathBuf) -> Self {
        let mut engine_folders = Vec::new();
        let mut volume_folders = vec![volume_folder];
        if let Some(EngineFolders { root, images }) = engine {
            volume_folders.push(root.join("volumes"));
            engine_folders.extend([root, images]);
        }

        let mount_table = fs::read_to_string(MOUNT_TABLE).unwrap_or_default();
        let volume_disks =
            volume_folders.iter().flat_map(|folder| disks_of_volumes(folder, &mount_table));
        Self {
            engine: measure(engine_folders, &self.engine),
            volumes: measure(volume_disks.collect(), &self.volumes),
        }
    }

    fn conditions(&self) -> Vec<NodeCondition> {
        use ConditionKind::{EngineDiskFull, EngineDiskLow, VolumeDiskFull, VolumeDiskLow};

        let engine = condition(&self.engine, EngineDiskLow, EngineDiskFull);
        let volumes = condition(&self.volumes, VolumeDiskLow, VolumeDiskFull);
        engine.into_iter().chain(volumes).collect()
    }
}

fn measure(folders: Vec<PathBuf>, previous: &FolderLevels) -> FolderLevels {
    let levels = folders.into_iter().filter_map(|folder| {
        let level = space_level(&folder, previous.get(&folder).copied().unwrap_or_default())?;
        Some((folder, level))
    });
    levels.collect()
}

/// Returns the condition of the fullest file system, if an operator has to act.
fn condition(
    levels: &FolderLevels,
    low: ConditionKind,
    full: ConditionKind,
) -> Option<NodeCondition> {
    let (folder, level) = levels.iter().max_by_key(|(_, level)| **level)?;
    let (kind, amount) = match level {
        SpaceLevel::Ample | SpaceLevel::Short => return None,
        SpaceLevel::Low => (low, "is running out of"),
        SpaceLevel::Full => (full, "has run out of"),
    };

    let message = format!("the file system of {} {amount} space or inodes", folder.display());
    Some(NodeCondition::new(kind, message))
}

/// Returns a path on each file system that holds volumes of `folder`. A volume can be a disk of its own.
fn disks_of_volumes(folder: &Path, mount_table: &str) -> Vec<PathBuf> {
    let local_mounts = mount_table.lines().filter(|line| {
        line.split(' ').nth(2).is_some_and(|kind| LOCAL_FILE_SYSTEMS.contains(&kind))
    });
    let mut disks: Vec<_> = local_mounts.flat_map(|line| mounts_below(line, folder)).collect();

    if has_volumes(folder) {
        disks.push(folder.to_owned());
    }
    disks
}

fn has_volumes(folder: &Path) -> bool {
    let Ok(entries) = fs::read_dir(folder) else { return false };
    entries.flatten().any(|entry| {
        let is_hidden = entry.file_name().to_string_lossy().starts_with('.');
        !is_hidden && entry.file_type().is_ok_and(|kind| kind.is_dir())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn condition_names_the_fullest_disk() {
        let levels = DiskLevels {
            engine: [("/a".into(), SpaceLevel::Full), ("/b".into(), SpaceLevel::Low)].into(),
            volumes: [("/c".into(), SpaceLevel::Short)].into(),
        };

        let message = "the file system of /a has run out of space or inodes";
        let expected = NodeCondition::new(ConditionKind::EngineDiskFull, message);
        assert_eq!(levels.conditions(), [expected]);
    }

    #[test]
    fn mounted_volumes_are_watched_unless_they_are_remote() {
        let table = "a / ext4 rw\nb /absent/db xfs rw\nc /absent/shared nfs4 rw\n";

        assert_eq!(disks_of_volumes(Path::new("/absent"), table), [Path::new("/absent/db")]);
    }
}
