//! The paths in the kernel's tables of mounts.
//!
//! `procfs` leaves a space in a path encoded, and refuses a whole table for one path that is not UTF-8.

use std::path::{Path, PathBuf};

/// The kernel's list of the mounts that this process sees.
pub const MOUNT_TABLE: &str = "/proc/self/mounts";

/// The characters that the kernel writes as octal numbers. The backslash is last, so that nothing is
/// decoded twice.
const ESCAPES: [(&str, &str); 4] =
    [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];

/// Decodes a path of a table.
pub fn mount_point(field: &str) -> PathBuf {
    ESCAPES.iter().fold(field.to_owned(), |path, (code, text)| path.replace(code, text)).into()
}

/// Returns the mount points of [`MOUNT_TABLE`] that are at or below a path.
pub fn mounts_below(table: &str, path: &Path) -> Vec<PathBuf> {
    let points = table.lines().filter_map(|line| line.split(' ').nth(1)).map(mount_point);
    points.filter(|point| point.starts_with(path)).collect()
}
