//! Remembers on which disk the source of each bind mount is. If that disk is not mounted after a reboot, the source
//! would be created again below its mount point, and a database would start empty.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use node_os::{
    atomic_file::{MODE_PRIVATE, write_durable},
    mount_table::{MOUNT_TABLE, mounts_below},
};

/// The name of the record in its folder.
const FILE: &str = "source-disks.json";

/// How many sources are remembered. Further ones are not protected.
const SOURCES_MAX: usize = 10_000;

const ROOT: &str = "/";

/// The mount point of each source that is not on the root file system.
#[derive(Debug, Default)]
pub(crate) struct SourceDisks {
    by_source: BTreeMap<PathBuf, PathBuf>,
    has_changed: bool,
}

/// Whether the source of a bind mount exists.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Presence {
    Exists,
    /// It is a folder without entries, as a mount point is without its disk.
    Empty,
    Missing,
}

impl Presence {
    /// Looks at a path. Blocks.
    pub(crate) fn of(path: &Path) -> Self {
        match fs::read_dir(path).map(|mut entries| entries.next()) {
            Ok(None) => Self::Empty,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Self::Missing,
            Ok(Some(_)) | Err(_) => Self::Exists,
        }
    }
}

impl SourceDisks {
    /// Reads the record in a folder. A damaged one counts as empty.
    pub(crate) fn load(folder: &Path) -> Self {
        let text = fs::read(folder.join(FILE)).unwrap_or_default();
        Self { by_source: serde_json::from_slice(&text).unwrap_or_default(), has_changed: false }
    }

    pub(crate) fn save(&self, folder: &Path) -> io::Result<()> {
        if !self.has_changed {
            return Ok(());
        }
        write_durable(folder, FILE, &serde_json::to_vec(&self.by_source)?, MODE_PRIVATE)
    }

    /// Returns the mount point of the disk that a missing source was on, if nothing is mounted there now. Otherwise
    /// records the present disk of the source.
    pub(crate) fn absent_disk(
        &mut self,
        source: &Path,
        presence: Presence,
        mount_points: &[PathBuf],
    ) -> Option<PathBuf> {
        let earlier = self.by_source.get(source);
        let is_missing = match presence {
            Presence::Exists => false,
            Presence::Empty => earlier.is_some_and(|disk| disk == source),
            Presence::Missing => true,
        };
        if is_missing && earlier.is_some_and(|disk| !mount_points.contains(disk)) {
            return earlier.cloned();
        }

        let mut folders = source.ancestors().filter(|folder| *folder != Path::new(ROOT));
        let present = folders.find(|folder| mount_points.iter().any(|point| point == folder));
        if present == earlier.map(PathBuf::as_path) {
            return None;
        }

        self.has_changed = true;
        self.by_source.remove(source);
        if let Some(disk) = present.filter(|_| self.by_source.len() < SOURCES_MAX) {
            self.by_source.insert(source.to_owned(), disk.to_owned());
        }
        None
    }
}

/// Returns all mount points of this machine.
pub(crate) fn mount_points() -> io::Result<Vec<PathBuf>> {
    let table = fs::read(MOUNT_TABLE)?;
    Ok(mounts_below(&String::from_utf8_lossy(&table), Path::new(ROOT)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "/srv/disk/pg";

    /// Returns the record as the next daemon reads it, after the source was seen on its disk.
    fn after_reboot() -> SourceDisks {
        let folder = tempfile::tempdir().unwrap();
        let mut disks = SourceDisks::default();
        disks.absent_disk(Path::new(SOURCE), Presence::Missing, &["/".into(), "/srv/disk".into()]);

        disks.save(folder.path()).unwrap();
        SourceDisks::load(folder.path())
    }

    #[test]
    fn missing_source_waits_only_while_its_disk_is_not_mounted() {
        let absent = |points: &[PathBuf]| {
            after_reboot().absent_disk(Path::new(SOURCE), Presence::Missing, points)
        };

        assert_eq!(absent(&["/".into()]), Some("/srv/disk".into()));
        assert_eq!(absent(&["/".into(), "/srv/disk".into()]), None);
    }

    #[test]
    fn empty_mount_point_is_no_source() {
        let disk = Path::new("/srv/disk");
        let mut disks = SourceDisks::default();
        disks.absent_disk(disk, Presence::Exists, &[disk.into()]);

        assert_eq!(disks.absent_disk(disk, Presence::Empty, &[]).as_deref(), Some(disk));
    }

    #[test]
    fn source_that_an_operator_has_created_gives_up_its_disk() {
        let mut disks = after_reboot();

        for presence in [Presence::Empty, Presence::Missing] {
            assert_eq!(disks.absent_disk(Path::new(SOURCE), presence, &["/".into()]), None);
        }
    }
}
