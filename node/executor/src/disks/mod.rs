//! Watches the disks of the engine and of local volumes, and turns their levels into conditions of the node.

mod tight;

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
    disk_space::{self, DiskSpace, SpaceLevel},
    mount_table::{MOUNT_TABLE, mounts_below},
};
use protocol::{
    condition::{ConditionKind, NodeCondition},
    swarm::TightDisk,
};
use tokio::{sync::watch, time::sleep};

use self::tight::LargestVolumes;

const MEASURE_INTERVAL: Duration = Duration::from_secs(3);

/// The types of mounted volumes that are measured. A lost file server would block the measurement of all disks.
const LOCAL_FILE_SYSTEMS: [&str; 7] = ["btrfs", "ext3", "ext4", "f2fs", "tmpfs", "xfs", "zfs"];

/// The file system of each folder.
type FolderDisks = BTreeMap<PathBuf, DiskSpace>;

/// One measurement of all watched disks.
#[derive(Clone, Default)]
struct DiskLevels {
    state: FolderDisks,
    engine: FolderDisks,
    volumes: FolderDisks,
    /// The folders in which each volume has a folder with its name.
    volume_parents: Vec<PathBuf>,
}

/// The folders whose disks are watched.
#[derive(Clone)]
pub struct WatchedFolders {
    pub state: PathBuf,
    pub engine: watch::Receiver<Option<EngineFolders>>,
    /// It has the volumes of processes.
    pub volumes: PathBuf,
}

/// Starts a child of `tree` that measures the disks, and returns their conditions. Conditions have no figures, so `figures`
/// gets those.
pub fn watch_disks(
    tree: &Tree,
    folders: WatchedFolders,
    figures: watch::Sender<Vec<TightDisk>>,
) -> watch::Receiver<Vec<NodeCondition>> {
    let (sender, conditions) = watch::channel(Vec::new());
    supervise(tree, "disk-watcher", move || {
        keep_measuring(folders.clone(), sender.clone(), figures.clone())
    });
    conditions
}

async fn keep_measuring(
    folders: WatchedFolders,
    published: watch::Sender<Vec<NodeCondition>>,
    figures: watch::Sender<Vec<TightDisk>>,
) {
    let mut levels = DiskLevels::default();
    let mut largest = LargestVolumes::default();
    loop {
        let folders = folders.clone();
        let Ok(measured) = spawn_blocking(move || levels.measure_again(folders)).await else {
            return;
        };
        levels = measured;
        figures.send_replace(tight::disks(&levels, &largest));

        let conditions = levels.conditions();
        if conditions != *published.borrow() {
            for condition in &conditions {
                tracing::warn!(%condition, "disk is running out of space");
            }
            published.send_replace(conditions);
        }

        // This can take seconds, so it follows the conditions.
        if largest.is_due(&levels) {
            let levels = levels.clone();
            let Ok(found) = spawn_blocking(move || LargestVolumes::find(&levels)).await else {
                return;
            };
            largest = found;
        }
        sleep(MEASURE_INTERVAL).await;
    }
}

impl DiskLevels {
    fn measure_again(&self, folders: WatchedFolders) -> Self {
        let engine = folders.engine.borrow().clone();
        let mut engine_folders = Vec::new();
        let mut volume_folders = vec![folders.volumes];
        if let Some(EngineFolders { root, images }) = engine {
            volume_folders.push(root.join("volumes"));
            engine_folders.extend([root, images]);
        }

        let mount_table = fs::read_to_string(MOUNT_TABLE).unwrap_or_default();
        let volume_disks =
            volume_folders.iter().flat_map(|folder| disks_of_volumes(folder, &mount_table));
        Self {
            state: measure(vec![folders.state], &self.state),
            engine: measure(engine_folders, &self.engine),
            volumes: measure(volume_disks.collect(), &self.volumes),
            volume_parents: volume_folders,
        }
    }

    fn conditions(&self) -> Vec<NodeCondition> {
        use ConditionKind::{EngineDiskFull, EngineDiskLow, VolumeDiskFull, VolumeDiskLow};

        let engine = condition(&self.engine, EngineDiskLow, EngineDiskFull);
        let volumes = condition(&self.volumes, VolumeDiskLow, VolumeDiskFull);
        engine.into_iter().chain(volumes).collect()
    }
}

fn measure(folders: Vec<PathBuf>, previous: &FolderDisks) -> FolderDisks {
    let levels = folders.into_iter().filter_map(|folder| {
        let before = previous.get(&folder).map(|space| space.level).unwrap_or_default();
        let space = disk_space::measure(&folder, before)?;
        Some((folder, space))
    });
    levels.collect()
}

fn fullest(disks: &FolderDisks) -> Option<(&PathBuf, &DiskSpace)> {
    disks.iter().max_by_key(|(_, space)| space.level)
}

/// Returns the condition of the fullest file system, if an operator has to act.
fn condition(
    levels: &FolderDisks,
    low: ConditionKind,
    full: ConditionKind,
) -> Option<NodeCondition> {
    let (folder, space) = fullest(levels)?;
    let (kind, amount) = match space.level {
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
        let at = |folder: &str, level| (folder.into(), DiskSpace { level, ..Default::default() });
        let levels = DiskLevels {
            engine: [at("/a", SpaceLevel::Full), at("/b", SpaceLevel::Low)].into(),
            volumes: [at("/c", SpaceLevel::Short)].into(),
            ..Default::default()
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
