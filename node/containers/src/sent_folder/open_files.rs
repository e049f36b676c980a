//! Finds out which files the processes of this machine have open for writing.

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    fs::{self, Metadata},
    os::unix::fs::MetadataExt,
    path::PathBuf,
};

/// The permission that the link of a descriptor has if its file is open for writing.
const WRITABLE: u32 = 0o200;

/// The links of all writable descriptors in `/proc`, by the names of their files. Their paths are those in containers.
pub(super) struct OpenFiles(BTreeMap<OsString, Vec<PathBuf>>);

impl OpenFiles {
    /// Lists the descriptors. It follows no link, because one could lead to a file system that hangs.
    pub(super) fn list() -> Self {
        let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
        let tables = processes.filter_map(|process| fs::read_dir(process.path().join("fd")).ok());

        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        for link in tables.flatten().flatten().map(|entry| entry.path()) {
            let Ok(target) = link.read_link() else { continue };
            let Some(name) = target.file_name().filter(|_| target.is_absolute()) else { continue };

            if link.symlink_metadata().is_ok_and(|own| own.mode() & WRITABLE != 0) {
                by_name.entry(name.to_owned()).or_default().push(link);
            }
        }
        Self(by_name)
    }

    /// Whether any file with this name is open, wherever it is.
    pub(super) fn has_name(&self, name: &OsStr) -> bool {
        self.0.contains_key(name)
    }

    pub(super) fn contains(&self, name: &OsStr, file: &Metadata) -> bool {
        let mut namesakes = self.0.get(name).into_iter().flatten().flat_map(fs::metadata);
        namesakes.any(|open| open.dev() == file.dev() && open.ino() == file.ino())
    }
}
