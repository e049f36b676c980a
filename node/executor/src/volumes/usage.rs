//! Finds the size of local volumes and the time of their last write, by which operators tell copies apart.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use node_os::blocking::spawn_blocking;
use protocol::swarm::{LocalVolume, VolumeUsage};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};
use walkdir::{WalkDir, os::unix::MetadataExt};

/// How many descriptors one walk holds. A container decides how deep its folders are.
pub(super) const OPEN_FOLDERS_MAX: usize = 10;

/// How long a node reads folders for one listing. What is not read by then is reported as partial.
const READING_TIME: Duration = Duration::from_secs(3);

const FIRST_PASS_TIME: Duration = Duration::from_millis(500);

/// When a listing goes on without the usage, because the disk hangs or other listings are reading.
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(7);

/// The unit in which the kernel counts the blocks of a file.
const BLOCK_BYTES: u64 = 512;

/// Measures volumes for one listing at a time, so that a hung disk blocks only one thread. Clones share that limit.
#[derive(Clone)]
pub(super) struct VolumeMeter {
    turn: Arc<Semaphore>,
}

impl VolumeMeter {
    pub(super) fn new() -> Self {
        Self { turn: Arc::new(Semaphore::new(1)) }
    }

    /// Sets the usage of the volumes that can be measured in time.
    pub(super) async fn add_usage(&self, volumes: &mut [LocalVolume]) {
        let mut plain: Vec<_> = volumes.iter_mut().filter(|volume| is_plain(volume)).collect();
        let folders = plain.iter().map(|volume| PathBuf::from(&volume.path)).collect();

        let measured = timeout(MEASUREMENT_TIMEOUT, self.measure_in_turn(folders)).await;
        let Ok(Some(usages)) = measured else { return };

        for (volume, usage) in plain.iter_mut().zip(usages) {
            volume.usage = usage;
        }
    }

    async fn measure_in_turn(&self, folders: Vec<PathBuf>) -> Option<Vec<Option<VolumeUsage>>> {
        let turn = self.turn.clone().acquire_owned().await.ok()?;
        let measurement = spawn_blocking(move || {
            let _turn = turn;
            measure_all(&folders)
        });
        measurement.await.ok()
    }
}

/// Whether the files of a volume are in its folder. A driver or its options mount them there only during their use.
pub(super) fn is_plain(volume: &LocalVolume) -> bool {
    volume.driver == "local" && volume.options.is_empty()
}

/// Measures all folders within [`READING_TIME`]. A short first pass finishes the small folders, so that the large
/// folders can share all of the remaining time.
pub(crate) fn measure_all(folders: &[PathBuf]) -> Vec<Option<VolumeUsage>> {
    let start = Instant::now();
    let mut usages = vec![None; folders.len()];

    let mut unfinished: Vec<usize> = (0..folders.len()).collect();
    for end in [start + FIRST_PASS_TIME, start + READING_TIME] {
        for (done, &index) in unfinished.iter().enumerate() {
            let folders_left = u32::try_from(unfinished.len() - done).unwrap_or(u32::MAX);
            let now = Instant::now();
            let share = end.saturating_duration_since(now) / folders_left;
            usages[index] = measure(&folders[index], now + share);
        }
        unfinished.retain(|&index| usages[index].is_some_and(|usage| usage.is_partial));
    }
    usages
}

/// Adds up what a folder contains, without following links. Returns `None` if the folder cannot be reached.
fn measure(folder: &Path, deadline: Instant) -> Option<VolumeUsage> {
    if !folder.is_dir() {
        return None;
    }

    let mut usage = VolumeUsage::default();
    let mut last_write = None;
    let mut hard_linked_inodes = BTreeSet::new();
    // The folder itself is skipped, or a volume that was recreated empty would look recently used.
    let entries = WalkDir::new(folder).min_depth(1).same_file_system(true);
    for entry in entries.max_open(OPEN_FOLDERS_MAX) {
        if Instant::now() >= deadline {
            usage.is_partial = true;
            break;
        }
        let file = match entry.and_then(|entry| entry.metadata()) {
            Ok(file) => file,
            Err(error) => {
                let has_vanished = io::Error::from(error).kind() == io::ErrorKind::NotFound;
                usage.is_partial |= !has_vanished;
                continue;
            }
        };

        let has_other_names = file.is_file() && file.nlink() > 1;
        if has_other_names && !hard_linked_inodes.insert(file.ino()) {
            continue;
        }
        usage.disk_bytes += file.blocks() * BLOCK_BYTES;
        last_write = last_write.max(file.modified().ok());
    }

    usage.last_write = last_write.map(Into::into);
    Some(usage)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink, time::UNIX_EPOCH};

    use tempfile::TempDir;

    use super::*;

    const TABLE_BYTES: u64 = 1 << 20;

    /// Returns a folder whose only file is `base/table`.
    fn folder_with_table() -> TempDir {
        let folder = TempDir::new().unwrap();
        fs::create_dir(folder.path().join("base")).unwrap();
        let content = vec![1; TABLE_BYTES.try_into().unwrap()];
        fs::write(folder.path().join("base/table"), content).unwrap();
        folder
    }

    fn measure_fully(folder: &Path) -> Option<VolumeUsage> {
        measure(folder, Instant::now() + Duration::from_hours(1))
    }

    #[test]
    fn links_add_nothing_to_the_size() {
        let folder = folder_with_table();
        let outside = folder_with_table();
        fs::hard_link(folder.path().join("base/table"), folder.path().join("again")).unwrap();
        symlink(outside.path(), folder.path().join("outside")).unwrap();

        let usage = measure_fully(folder.path()).unwrap();

        assert_eq!(usage.disk_bytes / TABLE_BYTES, 1);
        assert!(!usage.is_partial);
    }

    #[test]
    fn last_write_is_that_of_the_newest_file() {
        let folder = folder_with_table();
        let in_2096 = UNIX_EPOCH + Duration::from_secs(4_000_000_000);
        fs::File::open(folder.path().join("base/table")).unwrap().set_modified(in_2096).unwrap();

        assert_eq!(measure_fully(folder.path()).unwrap().last_write, Some(in_2096.into()));
    }

    #[test]
    fn measurement_that_runs_out_of_time_is_partial() {
        assert!(measure(folder_with_table().path(), Instant::now()).unwrap().is_partial);
    }

    #[test]
    fn empty_folder_has_no_last_write() {
        assert_eq!(measure_fully(TempDir::new().unwrap().path()), Some(VolumeUsage::default()));
    }

    #[test]
    fn folder_that_cannot_be_reached_does_not_count_as_empty() {
        assert_eq!(measure_fully(&folder_with_table().path().join("absent")), None);
    }
}
