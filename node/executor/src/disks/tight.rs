//! The figures of the disks that have little space left, and the largest volume on each.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::MetadataExt,
    path::PathBuf,
    time::Duration,
};

use node_os::disk_space::{DiskSpace, SpaceLevel};
use protocol::swarm::TightDisk;
use tokio::time::Instant;

use super::DiskLevels;
use crate::volumes::measure_all;

/// How often the volumes of a disk are measured while it is low.
const SEARCH_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// The most disks in a report.
const DISKS_MAX: usize = 16;

/// Where a Docker engine has the files of a volume, below the folder with its name.
const ENGINE_DATA: &str = "_data";

/// The result of the last search, by device.
#[derive(Default)]
pub(super) struct LargestVolumes {
    found: BTreeMap<u64, MeasuredVolume>,
    devices: BTreeSet<u64>,
    searched_at: Option<Instant>,
}

struct MeasuredVolume {
    name: String,
    bytes: u64,
}

struct VolumeFolder {
    name: String,
    path: PathBuf,
    device: u64,
}

impl LargestVolumes {
    pub(super) fn is_due(&self, levels: &DiskLevels) -> bool {
        let devices = low_volume_devices(levels);
        let is_old = self.searched_at.is_none_or(|time| time.elapsed() >= SEARCH_INTERVAL);

        devices != self.devices || (is_old && !devices.is_empty())
    }

    /// Measures the volumes on the disks that are low. This blocks.
    pub(super) fn find(levels: &DiskLevels) -> Self {
        let devices = low_volume_devices(levels);
        let mut volumes = volume_folders(levels);
        volumes.retain(|volume| devices.contains(&volume.device));
        let usages = measure_all(&Vec::from_iter(volumes.iter().map(|volume| volume.path.clone())));

        let mut found = BTreeMap::<u64, MeasuredVolume>::new();
        for (VolumeFolder { name, device, .. }, usage) in volumes.into_iter().zip(usages) {
            let bytes = usage.unwrap_or_default().disk_bytes;
            if found.get(&device).is_none_or(|largest| largest.bytes < bytes) {
                found.insert(device, MeasuredVolume { name, bytes });
            }
        }
        Self { found, devices, searched_at: Some(Instant::now()) }
    }
}

fn low_volume_devices(levels: &DiskLevels) -> BTreeSet<u64> {
    let low = levels.volumes.values().filter(|space| space.level >= SpaceLevel::Low);
    low.map(|space| space.device).collect()
}

/// Lists the volumes. One that is mounted from a file server is left out, because a look at it can hang.
fn volume_folders(levels: &DiskLevels) -> Vec<VolumeFolder> {
    let mount_table = fs::read_to_string(super::MOUNT_TABLE).unwrap_or_default();

    let mut volumes = Vec::new();
    for parent in &levels.volume_parents {
        let mut unwatched = super::mounts_below(&mount_table, parent);
        unwatched.retain(|mount| !levels.volumes.contains_key(mount));

        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with('.')
                || unwatched.iter().any(|mount| mount.starts_with(entry.path()))
            {
                continue;
            }

            let of_engine = Some(entry.path().join(ENGINE_DATA)).filter(|data| data.is_dir());
            let path = of_engine.unwrap_or_else(|| entry.path());
            if let Some(folder) = path.metadata().ok().filter(fs::Metadata::is_dir) {
                volumes.push(VolumeFolder { name, path, device: folder.dev() });
            }
        }
    }
    volumes
}

/// Returns the disks for which the leader may have a problem, each once.
pub(super) fn disks(levels: &DiskLevels, largest: &LargestVolumes) -> Vec<TightDisk> {
    let is_tight = |space: &&DiskSpace| {
        space.level >= SpaceLevel::Low || space.available_bytes < space.size_bytes / 10
    };
    let all = levels.state.values().chain(levels.engine.values()).chain(levels.volumes.values());
    let by_device = BTreeMap::from_iter(all.filter(is_tight).map(|space| (space.device, space)));

    let describe = |(device, space): (u64, &DiskSpace)| {
        // A condition is about the fullest disk of its kind.
        let holds =
            |folders| super::fullest(folders).is_some_and(|(_, other)| other.device == device);
        let volume = largest.found.get(&device);

        TightDisk {
            has_state: holds(&levels.state),
            has_engine: holds(&levels.engine),
            has_volumes: holds(&levels.volumes),
            available_bytes: space.available_bytes,
            size_bytes: space.size_bytes,
            largest_volume: volume.map(|volume| volume.name.clone()).unwrap_or_default(),
            largest_volume_bytes: volume.map_or(0, |volume| volume.bytes),
        }
    };
    by_device.into_iter().take(DISKS_MAX).map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_disk_is_reported_once_with_its_largest_volume() {
        let parent = tempfile::tempdir().unwrap();
        for (volume, bytes) in [("logs", 10_000), ("shop_db", 900_000), ("uploads", 50_000)] {
            let data = parent.path().join(volume).join(ENGINE_DATA);
            fs::create_dir_all(&data).unwrap();
            fs::write(data.join("file"), vec![1; bytes]).unwrap();
        }
        let device = parent.path().metadata().unwrap().dev();
        let space = DiskSpace { device, level: SpaceLevel::Full, ..Default::default() };
        let levels = DiskLevels {
            engine: [("/engine".into(), space)].into(),
            volumes: [(parent.path().to_owned(), space)].into(),
            volume_parents: vec![parent.path().to_owned()],
            ..Default::default()
        };

        let [disk] = &disks(&levels, &LargestVolumes::find(&levels))[..] else {
            panic!("not one disk")
        };

        assert!(disk.has_engine && disk.has_volumes && !disk.has_state);
        assert_eq!(disk.largest_volume, "shop_db");
    }
}
