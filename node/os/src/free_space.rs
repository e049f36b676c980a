//! Checks that a disk has the space to start a task.

use std::{
    io::{self, ErrorKind},
    path::Path,
};

use nix::{
    fcntl::posix_fallocate,
    sys::statvfs::{FsFlags, statvfs},
};

/// The space below which a disk counts as full. The records of a task need some tens of kibibytes.
const FREE_BYTES_MIN: u32 = 256 << 10;

/// The same for inodes. The directory of a task needs about ten.
const FREE_FILES_MIN: u32 = 16;

// A tenth of the disk stays free for the log, within these limits.
const LOG_RESERVE_BYTES_MIN: u64 = 256 << 20;
const LOG_RESERVE_BYTES_MAX: u64 = 4 << 30;

/// Fails if the file system of `folder` is full or read-only. It is not written while it has room.
pub fn check(folder: &Path) -> io::Result<()> {
    let Ok(found) = statvfs(folder) else { return Ok(()) };
    // File systems without a limit have a total of 0.
    if found.files() > 0 && found.files_free() < FREE_FILES_MIN.into() {
        return Err(io::Error::new(ErrorKind::StorageFull, "No space left on device: no inodes"));
    }
    let bytes = u128::from(found.blocks_available()) * u128::from(found.fragment_size());
    let is_low = found.blocks() > 0 && bytes < FREE_BYTES_MIN.into();
    if !is_low && !found.flags().contains(FsFlags::ST_RDONLY) {
        return Ok(());
    }
    // Only an attempt shows whether this user has reserved blocks left.
    let allocated = tempfile::tempfile_in(folder)
        .and_then(|file| Ok(posix_fallocate(&file, 0, FREE_BYTES_MIN.into())?));
    let kinds = [ErrorKind::StorageFull, ErrorKind::QuotaExceeded, ErrorKind::ReadOnlyFilesystem];
    allocated.or_else(|error| if kinds.contains(&error.kind()) { Err(error) } else { Ok(()) })
}

/// Fails unless `bytes` fit on the disk of a folder beside a reserve for the raft log, and returns that reserve as the error.
/// The folder need not exist. A file system that reports no size is not checked.
pub fn check_beside_log(folder: &Path, bytes: u64) -> Result<(), u64> {
    let Some([available, size]) = folder.ancestors().find_map(available_and_size) else {
        return Ok(());
    };

    let reserve = (size / 10).clamp(LOG_RESERVE_BYTES_MIN, LOG_RESERVE_BYTES_MAX);
    let fits = size == 0 || available >= reserve.saturating_add(bytes);
    if fits { Ok(()) } else { Err(reserve) }
}

/// Returns two numbers of bytes for the file system of `folder`: the space that is available
/// without privileges, and the total size.
pub fn available_and_size(folder: &Path) -> Option<[u64; 2]> {
    let file_system = statvfs(folder).ok()?;
    // The widths of these numbers differ between platforms.
    let block_bytes = u128::from(file_system.fragment_size());

    let available = u128::from(file_system.blocks_available()) * block_bytes;
    let size = u128::from(file_system.blocks()) * block_bytes;
    Some([available as u64, size as u64])
}
