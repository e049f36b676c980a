//! Records on the disk of the node whether the journals of a container are saved.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    time::SystemTime,
};

use node_os::atomic_file::{MODE_PRIVATE, write_durable};
use serde::{Deserialize, Serialize};

/// What the node knows about the journals of a container with singly mounted files. The maps have the paths of these
/// files in the container as keys.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum JournalRecord {
    /// The container may have journals that exist nowhere else. They belong into these folders, even if the mounted paths
    /// lead to other files by then. The map is empty if the node has not seen the start.
    Unsaved(BTreeMap<String, PathBuf>),
    /// The container has not run since its journals were saved. They belong to the content with these modification times.
    Saved(BTreeMap<String, SystemTime>),
}

impl JournalRecord {
    /// Returns `None` for a container that has not run, or has no singly mounted file. A damaged record counts as unsaved.
    pub(super) fn load(path: &Path) -> Option<Self> {
        let content = fs::read(path).ok()?;
        Some(serde_json::from_slice(&content).unwrap_or(Self::Unsaved(BTreeMap::new())))
    }

    /// Writes the record, so that it outlasts a power failure.
    pub(super) fn store(&self, path: &Path) -> io::Result<()> {
        let folder = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
        let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;

        write_durable(folder, &name.to_string_lossy(), &serde_json::to_vec(self)?, MODE_PRIVATE)
    }
}
