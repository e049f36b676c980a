//! The snapshots of the state of a cluster: one backup file, and beside it a file for each blob of an image.
//!
//! restic also stores a snapshot if it cannot read some files, and the leader may die before it deletes that. So a tag says
//! how many blobs belong to the snapshot, and a reader counts them.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use crate::{
    error::Error,
    repository::{Repository, SavedFile},
    snapshot::{ListedSnapshot, add_backup, restore_folder},
    workspace::Workspace,
};

/// The path of the backup file in a snapshot.
pub const STATE_FILE: &str = "/state.backup";

const BLOB_FOLDER: &str = "/images";
const BLOB_LIST_FILE: &str = "blobs";
const BLOB_COUNT_TAG: &str = "blobs=";

/// Each state gets the next number, so that a wrong clock cannot make an older one look like the newest.
const NUMBER_TAG: &str = "number=";

/// Begins a tag `manager=NODE=ADDRESS`. Only raft knows these addresses, so the objects lack them.
const MANAGER_TAG: &str = "manager=";

/// A private folder for the backup file. Dropping it deletes the file.
pub struct StateFolder(Workspace);

impl StateFolder {
    /// Returns where the caller writes the backup file.
    pub fn file(&self) -> PathBuf {
        self.path_of(STATE_FILE)
    }

    fn path_of(&self, in_snapshot: &str) -> PathBuf {
        self.0.path().join(relative(in_snapshot))
    }
}

/// A complete snapshot of the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedState {
    pub snapshot_id: String,
    /// In milliseconds since 1970.
    pub taken_at: i64,
    pub blob_count: usize,
    /// By the IDs of their nodes.
    pub manager_addresses: BTreeMap<String, String>,
}

impl Repository {
    pub fn state_folder(&self) -> Result<StateFolder, Error> {
        self.destination.programs.workspace().map(StateFolder)
    }

    /// Saves the backup file, and the files with these names in `blob_folder`.
    pub async fn save_state(
        &self,
        folder: StateFolder,
        blob_folder: &Path,
        blob_names: &[String],
        manager_addresses: &BTreeMap<String, String>,
    ) -> Result<SavedFile, Error> {
        // Through this link, the blobs have the same path on each manager.
        let link = folder.path_of(BLOB_FOLDER);
        let linked = std::path::absolute(blob_folder).and_then(|target| symlink(target, &link));
        linked.map_err(|error| Error::of_file(&link, &error))?;

        let list = folder.path_of(BLOB_LIST_FILE);
        let lines = blob_names.iter().map(|name| format!("{}/{name}\n", relative(BLOB_FOLDER)));
        std::fs::write(&list, String::from_iter(lines))
            .map_err(|error| Error::of_file(&list, &error))?;

        let previous = self.states().await?.into_iter().next();
        let number = previous.as_ref().map_or(0, number_of) + 1;

        // With a parent, unchanged blobs are not read again.
        let mut launch = self.restic_in(&folder.0)?;
        add_backup(&mut launch, previous.as_ref().map(|snapshot| snapshot.id.as_str()))?;
        launch.command.arg(format!("--tag={NUMBER_TAG}{number}"));
        launch.command.arg(format!("--tag={BLOB_COUNT_TAG}{}", blob_names.len()));
        for (node_id, address) in manager_addresses {
            launch.command.arg(format!("--tag={MANAGER_TAG}{node_id}={address}"));
        }
        launch.command.args(["--files-from-verbatim", BLOB_LIST_FILE, relative(STATE_FILE)]);

        let snapshot = self.complete_snapshot(launch.start()?).await?;
        Ok(SavedFile {
            snapshot_id: snapshot.id,
            path: STATE_FILE.to_owned(),
            bytes: snapshot.bytes,
        })
    }

    /// Returns the newest complete state, or `None` if there is none. It takes no lock.
    pub async fn newest_state(&self) -> Result<Option<SavedState>, Error> {
        if !self.exists().await? {
            return Ok(None);
        }

        for snapshot in self.states().await? {
            if let Some(state) = self.complete_state(&snapshot).await? {
                return Ok(Some(state));
            }
        }
        Ok(None)
    }

    /// Returns the snapshots, the newest first, whether they are complete or not.
    async fn states(&self) -> Result<Vec<ListedSnapshot>, Error> {
        let mut snapshots = self.snapshots().await?;

        snapshots.sort_by_key(|snapshot| Reverse(number_of(snapshot)));
        Ok(snapshots)
    }

    async fn complete_state(&self, snapshot: &ListedSnapshot) -> Result<Option<SavedState>, Error> {
        let Some(blob_count) = tagged_count(snapshot, BLOB_COUNT_TAG) else { return Ok(None) };

        let mut files = self.entries(&snapshot.id, &[]).await?;
        files.retain(|entry| entry.kind == "file");
        let has_state = files.iter().any(|file| file.path == STATE_FILE);

        let managers =
            snapshot.tags.iter().filter_map(|tag| tag.strip_prefix(MANAGER_TAG)?.split_once('='));
        let state = SavedState {
            snapshot_id: snapshot.id.clone(),
            taken_at: snapshot.taken_at(),
            blob_count,
            manager_addresses: managers.map(|(id, address)| (id.into(), address.into())).collect(),
        };
        Ok((has_state && files.len() == blob_count + 1).then_some(state))
    }

    /// Restores the blobs of a state below `target`, which must not exist. Returns the folder that has them.
    pub async fn restore_blobs(&self, state: &SavedState, target: &Path) -> Result<PathBuf, Error> {
        let programs = &self.destination.programs;
        restore_folder(programs, self.reader(&[])?, &state.snapshot_id, BLOB_FOLDER, target).await
    }
}

fn number_of(snapshot: &ListedSnapshot) -> usize {
    tagged_count(snapshot, NUMBER_TAG).unwrap_or(0)
}

/// Returns the number in the tag that begins with a prefix.
fn tagged_count(snapshot: &ListedSnapshot, prefix: &str) -> Option<usize> {
    let digits = snapshot.tags.iter().find_map(|tag| tag.strip_prefix(prefix))?;
    digits.parse().ok()
}

fn relative(path: &str) -> &str {
    path.trim_start_matches('/')
}
