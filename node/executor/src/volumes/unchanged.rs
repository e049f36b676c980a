//! Notices what has happened to the source of a backup while it was read.

use std::{
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use actors_agent::agent::traits::StorageError;
use actors_runtime::environment::Clock;
use node_os::clock::SystemClock;
use protocol::swarm::LocalVolume;
use walkdir::{WalkDir, os::unix::MetadataExt};

use super::{
    identity::{add_identities, fingerprint},
    staging::on_disk,
    usage::OPEN_FOLDERS_MAX,
};

/// The very folder that the leader has found to have the data of a volume.
pub(super) struct TopFolder {
    path: PathBuf,
    fingerprint: String,
}

impl TopFolder {
    /// Compares a volume in an order with its present state. Returns `None` for a single file, which programs save by
    /// replacing it.
    pub(super) async fn of(
        ordered: &LocalVolume,
        found: &LocalVolume,
    ) -> Result<Option<Self>, StorageError> {
        let path = PathBuf::from(&found.path);
        let top = Self { fingerprint: read_fingerprint(&path).await?, path };

        let is_same = match &ordered.project_path {
            Some(checked) if checked.is_file => return Ok(None),
            Some(checked) => checked.identity.is_empty() || checked.identity == top.fingerprint,
            None => ordered.identity.is_none() || has_identity(found).await?,
        };
        if is_same { Ok(Some(top)) } else { Err(top.replaced()) }
    }

    /// Fails if the folder is gone, or if another one has taken its place.
    pub(super) async fn check(&self) -> Result<(), StorageError> {
        let is_same = read_fingerprint(&self.path).await? == self.fingerprint;
        if is_same { Ok(()) } else { Err(self.replaced()) }
    }

    fn replaced(&self) -> StorageError {
        let path = &self.path;
        StorageError(format!("{path:?} was replaced during its backup: check that it has the data"))
    }
}

async fn read_fingerprint(folder: &Path) -> Result<String, StorageError> {
    on_disk(folder, |folder| Ok(fingerprint(folder))).await
}

/// A folder that takes the place of a volume's data has no identity.
async fn has_identity(found: &LocalVolume) -> Result<bool, StorageError> {
    let mut identified = vec![found.clone()];
    add_identities(&mut identified).await?;

    Ok(identified[0].identity.is_some())
}

/// A time that can be compared with a `ctime`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ChangeTime {
    seconds: i64,
    nanos: i64,
}

impl ChangeTime {
    pub(super) fn now() -> Self {
        let now = SystemClock.now();
        Self { seconds: now.seconds, nanos: now.nanos.into() }
    }
}

/// Returns an entry of a folder that has changed after `start`, and counts the entries in `visited`. It blocks.
pub(super) fn find_change(
    folder: &Path,
    start: ChangeTime,
    visited: &AtomicU64,
) -> Result<Option<PathBuf>, walkdir::Error> {
    for entry in WalkDir::new(folder).max_open(OPEN_FOLDERS_MAX) {
        visited.fetch_add(1, Ordering::Relaxed);
        let entry = entry?;
        let status = entry.metadata()?;

        // A time in the future is from before the clock was set back.
        let changed = ChangeTime { seconds: status.ctime(), nanos: status.ctime_nsec() };
        if start < changed && changed <= ChangeTime::now() {
            return Ok(Some(entry.into_path()));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::MetadataExt as _};

    use protocol::swarm::{CopyIdentity, ProjectPath};

    use super::*;

    #[tokio::test]
    async fn folder_that_was_replaced_since_the_check_of_the_leader_is_refused() {
        let project = tempfile::tempdir().unwrap();
        let data = project.path().join("data");
        fs::create_dir(&data).unwrap();
        let found = LocalVolume { path: data.display().to_string(), ..Default::default() };
        let ordered = |is_file| {
            let path = ProjectPath { identity: fingerprint(&data), is_file, ..Default::default() };
            LocalVolume { project_path: Some(path.into()), ..Default::default() }
        };
        let (folder, file) = (ordered(false), ordered(true));
        let named = LocalVolume { identity: Some(CopyIdentity::default()), ..Default::default() };
        let top = TopFolder::of(&folder, &found).await.unwrap().unwrap();
        top.check().await.unwrap();

        fs::rename(&data, project.path().join("data.old")).unwrap();
        fs::create_dir(&data).unwrap();

        assert!(top.check().await.is_err());
        assert!(TopFolder::of(&folder, &found).await.is_err());
        assert!(TopFolder::of(&named, &found).await.is_err());
        assert!(TopFolder::of(&file, &found).await.unwrap().is_none());
    }

    #[test]
    fn only_a_write_after_the_start_is_a_change() {
        let volume = tempfile::tempdir().unwrap();
        let file = volume.path().join("rows");
        fs::write(&file, "before").unwrap();
        let start = ChangeTime::now();
        let change = || find_change(volume.path(), start, &AtomicU64::default()).unwrap();
        assert_eq!(change(), None);

        // The clock of a file system is coarse.
        while file.metadata().unwrap().ctime() <= start.seconds {
            fs::write(&file, "after").unwrap();
            std::thread::sleep(std::time::Duration::from_millis(20));
        }

        assert_eq!(change(), Some(file));
    }
}
