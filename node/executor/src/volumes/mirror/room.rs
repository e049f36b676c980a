//! Decides whether a disk has room for mirrors.

use std::path::Path;

use node_os::free_space::check_beside_log;
use rustix::fs::statvfs;

/// A tenth of the inodes stays free for the log and for the tasks, but no more than this.
const RESERVED_INODES_MAX: u64 = 100_000;

/// What a mirror has to leave free on its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reserve {
    /// For a mirror that is deleted after its use: the space that the log of a manager needs, and some inodes.
    ForLog,
    /// For a mirror that stays: that space, and at least a fifth of the bytes and of the inodes.
    Fifth,
}

impl Reserve {
    /// Whether the disk of an existing folder keeps this reserve after it has taken more bytes.
    pub(super) fn allows(self, folder: &Path, bytes: u64) -> bool {
        check_beside_log(folder, bytes).is_ok()
            && match self {
                Self::ForLog => keeps_some_inodes(folder),
                Self::Fifth => keeps_fifth_free(folder, bytes),
            }
    }
}

/// The bytes or the inodes of a file system. Their sum leaves out the reserve of root, as the percentage of `df` does.
struct Capacity {
    used: u64,
    available: u64,
}

impl Capacity {
    /// A file system without a limit reports nothing at all.
    fn keeps_fifth_free(&self, added: u64) -> bool {
        let total = self.used.saturating_add(self.available);
        total == 0 || self.available >= (total / 5).saturating_add(added)
    }
}

/// A file system without a limit reports no inodes at all.
fn keeps_some_inodes(folder: &Path) -> bool {
    statvfs(folder).is_ok_and(|disk| disk.f_ffree >= (disk.f_files / 10).min(RESERVED_INODES_MAX))
}

fn keeps_fifth_free(folder: &Path, added_bytes: u64) -> bool {
    let Ok(disk) = statvfs(folder) else { return false };

    let bytes = Capacity {
        used: disk.f_blocks.saturating_sub(disk.f_bfree).saturating_mul(disk.f_frsize),
        available: disk.f_bavail.saturating_mul(disk.f_frsize),
    };
    let inodes =
        Capacity { used: disk.f_files.saturating_sub(disk.f_ffree), available: disk.f_ffree };
    bytes.keeps_fifth_free(added_bytes) && inodes.keeps_fifth_free(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fifth_must_be_free_after_the_copy() {
        let half_full = Capacity { used: 50, available: 50 };

        assert!(half_full.keeps_fifth_free(30));
        assert!(!half_full.keeps_fifth_free(31));
        assert!(Capacity { used: 0, available: 0 }.keeps_fifth_free(31));
    }
}
