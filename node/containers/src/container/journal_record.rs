//! Records on the disk of the node whether the journals of a container are saved.

use std::{
    collections::BTreeMap,
    fs, io,
    path::Path,
    time::{Duration, SystemTime},
};

use node_os::atomic_file::{MODE_PRIVATE, write_durable};

/// What the node knows about the journals of a container with singly mounted files.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum JournalRecord {
    /// The container may have journals that exist nowhere else.
    Unsaved,
    /// The container has not run since its journals were saved. It has journals for the files at these paths, and they
    /// belong to the content with this modification time.
    Saved(BTreeMap<String, SystemTime>),
}

impl JournalRecord {
    /// Returns `None` for a container that has not run, or has no singly mounted file. The file of `Unsaved` is empty.
    pub(super) fn load(path: &Path) -> Option<Self> {
        let content = fs::read(path).ok()?;
        let Ok(nanos_by_target) = serde_json::from_slice::<BTreeMap<String, u64>>(&content) else {
            return Some(Self::Unsaved);
        };

        let time = |nanos| SystemTime::UNIX_EPOCH + Duration::from_nanos(nanos);
        let times = nanos_by_target.into_iter().map(|(target, nanos)| (target, time(nanos)));
        Some(Self::Saved(times.collect()))
    }

    /// Writes the record, so that it outlasts a power failure.
    pub(super) fn store(&self, path: &Path) -> io::Result<()> {
        let content = match self {
            Self::Unsaved => Vec::new(),
            Self::Saved(times) => {
                let in_nanos = times.iter().map(|(target, time)| (target, unix_nanos(*time)));
                serde_json::to_vec(&BTreeMap::from_iter(in_nanos))?
            }
        };

        let folder = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
        let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
        write_durable(folder, &name.to_string_lossy(), &content, MODE_PRIVATE)
    }
}

fn unix_nanos(time: SystemTime) -> u64 {
    let since_1970 = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    since_1970.as_nanos().try_into().unwrap_or(u64::MAX)
}
