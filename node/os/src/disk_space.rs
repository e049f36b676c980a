//! Tells how full a file system is, in bytes or in inodes (`docs/operate/node-health.md#disk-space`).

use std::{os::unix::fs::MetadataExt, path::Path};

use nix::sys::statvfs::statvfs;

const BYTE_CAPS: ThresholdCaps = ThresholdCaps { low: 5 << 30, full: 256 << 20 };
const INODE_CAPS: ThresholdCaps = ThresholdCaps { low: 100_000, full: 1_000 };

/// How full a file system is. The fullest level is the greatest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SpaceLevel {
    /// Nothing has to be done.
    #[default]
    Ample,
    /// The daemon frees what it can, so that no operator has to.
    Short,
    /// An operator has to act soon.
    Low,
    /// Writes fail, or are about to.
    Full,
}

/// Upper bounds of the thresholds, because a fixed share of a large disk is still plenty of space.
struct ThresholdCaps {
    low: u128,
    full: u128,
}

/// The bytes or the inodes of a file system. Without a limit, the total is 0.
#[derive(Clone, Copy, Debug)]
struct Capacity {
    available: u128,
    total: u128,
}

impl Capacity {
    fn level(self, caps: &ThresholdCaps, previous: SpaceLevel) -> SpaceLevel {
        let two_percent = self.total / 50;
        let full = two_percent.min(caps.full);
        let low = (self.total / 10).min(caps.low).max(two_percent);

        for (level, threshold) in
            [(SpaceLevel::Full, full), (SpaceLevel::Low, low), (SpaceLevel::Short, 2 * low)]
        {
            let margin = if previous >= level { threshold / 2 } else { 0 };
            if self.available < threshold + margin {
                return level;
            }
        }
        SpaceLevel::Ample
    }
}

/// How full one file system is.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskSpace {
    /// The same for all folders of the file system.
    pub device: u64,
    pub level: SpaceLevel,
    pub available_bytes: u64,
    pub size_bytes: u64,
}

/// Measures the file system of `folder`, unless that is not accessible. This blocks.
///
/// The `previous` level lasts until half as much again as its threshold is available, so that
/// usage near a threshold does not change the level again and again.
pub fn measure(folder: &Path, previous: SpaceLevel) -> Option<DiskSpace> {
    let found = statvfs(folder).ok()?;
    let block_bytes = u128::from(found.fragment_size());

    let bytes = Capacity {
        available: u128::from(found.blocks_available()) * block_bytes,
        total: u128::from(found.blocks()) * block_bytes,
    };
    let inodes = Capacity { available: found.files_free().into(), total: found.files().into() };
    Some(DiskSpace {
        device: folder.metadata().ok()?.dev(),
        level: bytes.level(&BYTE_CAPS, previous).max(inodes.level(&INODE_CAPS, previous)),
        available_bytes: bytes.available.try_into().unwrap_or(u64::MAX),
        size_bytes: bytes.total.try_into().unwrap_or(u64::MAX),
    })
}

#[cfg(test)]
mod tests {
    use super::{
        SpaceLevel::{Ample, Full, Low, Short},
        *,
    };

    fn megabytes(available: u128, total: u128) -> Capacity {
        Capacity { available: available * 1_000_000, total: total * 1_000_000 }
    }

    #[test]
    fn thresholds_suit_small_and_large_disks() {
        for (disk, expected) in [
            (megabytes(100, 400), Ample),
            (megabytes(70, 400), Short),
            (megabytes(30, 400), Low),
            (megabytes(0, 400), Full),
            (megabytes(20_000, 252_000), Ample),
            (megabytes(1_000, 252_000), Low),
            (megabytes(200, 252_000), Full),
            (megabytes(70_000, 4_000_000), Low),
        ] {
            assert_eq!(disk.level(&BYTE_CAPS, Ample), expected, "{disk:?}");
        }
    }

    #[test]
    fn level_ends_only_well_above_its_threshold() {
        for (available, expected) in [(10, Full), (13, Low), (50, Low), (61, Short), (300, Ample)] {
            assert_eq!(megabytes(available, 400).level(&BYTE_CAPS, Full), expected, "{available}");
        }
    }

    #[test]
    fn inodes_run_out_only_where_they_are_limited() {
        assert_eq!(Capacity { available: 0, total: 5_000 }.level(&INODE_CAPS, Ample), Full);
        assert_eq!(Capacity { available: 0, total: 0 }.level(&INODE_CAPS, Ample), Ample);
    }
}
