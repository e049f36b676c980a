//! Decides whether each further change of a file will also change its stamp. Only then can later passes skip that file.
//!
//! | change without a new stamp | defence |
//! | --- | --- |
//! | in the same tick of the clock as the last one | the last change must be two seconds old |
//! | by a call that has set the time, and still copies its data | that change must also be from before an instant without running calls |
//! | through `mmap`, to a page that is dirty already | the pages are written to the disk first, which protects them again |
//! | by an asynchronous write that is on its way to the disk | the file must not be open with `O_DIRECT` |

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    path::Path,
    sync::{
        LazyLock, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use actors_runtime::environment::Clock;
use nix::sys::statfs::{
    BTRFS_SUPER_MAGIC, EXT4_SUPER_MAGIC, F2FS_SUPER_MAGIC, FsType, XFS_SUPER_MAGIC, fstatfs,
};
use node_os::clock::SystemClock;
use rustix::fs::{AtFlags, CWD, OFlags, StatxFlags, makedev, statx, syncfs};

use super::source::SourceEntry;

/// Two changes that are this far apart never get the same time.
pub(super) const TICK_MAX: Duration = Duration::from_secs(2);

/// These set the time when a clean page is written through `mmap`. tmpfs does not, and a network file system caches times.
const RELIABLE_FILE_SYSTEMS: [FsType; 4] =
    [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, BTRFS_SUPER_MAGIC, F2FS_SUPER_MAGIC];

/// Each flush waits for the disk. After this many in one pass, a single flush of the whole file system is faster.
const SINGLE_FLUSHES_MAX: usize = 256;

/// An instant at or after which no write of a task was running that had begun before it.
#[derive(Clone, Copy, Debug)]
pub(super) struct QuietInstant {
    /// Since 1970.
    time: Duration,
}

impl QuietInstant {
    /// The caller then has to see all writers stopped, or none running.
    pub(super) fn now() -> Self {
        let now = SystemClock.now();
        Self { time: since_epoch(now.seconds, now.nanos as u32) }
    }

    /// Returns an instant in the future, so that a test need not wait for its files to age.
    #[cfg(test)]
    pub(super) fn after_a_tick() -> Self {
        Self { time: Self::now().time + 2 * TICK_MAX }
    }
}

fn since_epoch(seconds: i64, nanos: u32) -> Duration {
    Duration::new(seconds.try_into().unwrap_or_default(), nanos)
}

/// The state of these decisions during one pass.
pub(super) struct Trust {
    /// Without one, nothing that has changed is trusted.
    quiet: Option<QuietInstant>,
    /// The device and the inode of each.
    direct_files: LazyLock<BTreeSet<(u64, u64)>>,
    single_flushes: AtomicUsize,
    /// The device that was flushed as a whole; `None` if that has failed.
    flushed_device: OnceLock<Option<u64>>,
}

impl Trust {
    pub(super) fn new(quiet: Option<QuietInstant>) -> Self {
        Self {
            quiet,
            direct_files: LazyLock::new(find_direct_files),
            single_flushes: AtomicUsize::new(0),
            flushed_device: OnceLock::new(),
        }
    }

    /// Whether the last change of an entry is complete. That is enough for anything but a regular file.
    pub(super) fn is_settled(&self, entry: &SourceEntry) -> bool {
        let changed = since_epoch(entry.status.st_ctime, entry.status.st_ctime_nsec as u32);
        let is_old = self.quiet.is_some_and(|quiet| changed + TICK_MAX < quiet.time);

        is_old && has_reliable_times(&entry.handle)
    }

    /// Makes each further write to a regular file change its stamp. Returns false if that is impossible.
    pub(super) fn protect(&self, entry: &SourceEntry, content: &File) -> io::Result<bool> {
        let device = entry.status.st_dev;
        if !self.is_settled(entry) || self.direct_files.contains(&(device, entry.status.st_ino)) {
            return Ok(false);
        }

        let is_one_of_many =
            self.single_flushes.fetch_add(1, Ordering::Relaxed) >= SINGLE_FLUSHES_MAX;
        if is_one_of_many {
            let flush_all = || syncfs(content).is_ok().then_some(device);
            let flushed_device = *self.flushed_device.get_or_init(flush_all);
            if flushed_device == Some(device) {
                return Ok(true);
            }
        }

        content.sync_data()?;
        Ok(true)
    }
}

pub(super) fn has_reliable_times(file: &File) -> bool {
    fstatfs(file).is_ok_and(|disk| RELIABLE_FILE_SYSTEMS.contains(&disk.filesystem_type()))
}

/// Returns the device and the inode of each file that a process can write with `O_DIRECT`.
fn find_direct_files() -> BTreeSet<(u64, u64)> {
    let entries_of = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten();
    let mut found = BTreeSet::new();

    for process in entries_of(Path::new("/proc")) {
        for descriptor in entries_of(&process.path().join("fdinfo")) {
            let info = fs::read_to_string(descriptor.path()).unwrap_or_default();
            if !writes_directly(&info) {
                continue;
            }

            // The flag keeps a lost file server from blocking the search.
            let file = process.path().join("fd").join(descriptor.file_name());
            if let Ok(status) = statx(CWD, file, AtFlags::STATX_DONT_SYNC, StatxFlags::INO) {
                found.insert((makedev(status.stx_dev_major, status.stx_dev_minor), status.stx_ino));
            }
        }
    }
    found
}

/// Reads the text of a file in `/proc/PID/fdinfo`, which `procfs` does not do.
fn writes_directly(info: &str) -> bool {
    let Some(octal) = info.lines().find_map(|line| line.strip_prefix("flags:")) else {
        return false;
    };
    let flags = OFlags::from_bits_retain(u32::from_str_radix(octal.trim(), 8).unwrap_or_default());

    flags.contains(OFlags::DIRECT) && flags.intersects(OFlags::WRONLY | OFlags::RDWR)
}
