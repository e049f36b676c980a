//! Remembers on which folders the tasks of projects have started, so that no later task starts without their data.
//!
//! A folder gets no marker, because `initdb` refuses one. Its inode can change although its data is right, as after a restore
//! by hand, and programs empty their own folders. So only a missing folder, or another one that is empty, holds a task.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use node_os::atomic_file::{MODE_PRIVATE, write_durable};
use protocol::{project_path::may_be_data, swarm::FolderState};
use serde::{Deserialize, Serialize};
use walkdir::{DirEntry, WalkDir};

use super::used_folders::boot_of_temporary_path;
use crate::OPEN_FOLDERS_MAX;

/// The name of the record in its folder.
const FILE: &str = "folder-places.json";

/// How many folders are remembered. Further ones are not protected.
const FOLDERS_MAX: usize = 10_000;

/// A folder with more empty folders than this counts as filled.
const EMPTY_FOLDERS_MAX: usize = 1_000;

/// What is at the path of a folder, or of a singly mounted file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FolderFacts {
    /// Its inode and its time of birth.
    pub(crate) identity: String,
    pub(crate) has_files: bool,
}

impl FolderFacts {
    /// Looks at a path. Returns `None` if it does not exist. Blocks.
    pub(crate) fn of(path: &Path) -> io::Result<Option<Self>> {
        let metadata = match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            found => found?,
        };
        let birth = metadata.created().unwrap_or(UNIX_EPOCH).duration_since(UNIX_EPOCH);

        Ok(Some(Self {
            identity: format!("{}-{}", metadata.ino(), birth.unwrap_or_default().as_nanos()),
            has_files: if metadata.is_dir() { has_files(path) } else { metadata.len() > 0 },
        }))
    }
}

/// Whether a folder has a file at any depth. Empty folders do not count, because a clone has them, and so has a folder in which another
/// task has created its mount. What this daemon may not read belongs to the user of a container, and so counts.
pub(super) fn has_files(folder: &Path) -> bool {
    let may_count = |entry: &DirEntry| may_be_data(entry.file_name());
    let entries = WalkDir::new(folder).min_depth(1).max_open(OPEN_FOLDERS_MAX);
    let entries = entries.into_iter().filter_entry(may_count);

    entries.enumerate().any(|(position, entry)| {
        position >= EMPTY_FOLDERS_MAX || !entry.is_ok_and(|entry| entry.file_type().is_dir())
    })
}

/// The folder on which the last task has started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FolderPlace {
    facts: FolderFacts,
    /// The newest permission that its tasks have had. Only a newer one accepts another folder.
    permission: u64,
    /// For a path that a reboot may delete, the ID of the boot.
    boot: Option<String>,
    /// When this folder took the place of another one. Containers that have started before still have that one.
    replaced_at: Option<SystemTime>,
}

/// The recorded folders of this node, by their paths.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FolderPlaces(BTreeMap<PathBuf, FolderPlace>);

/// A task that is about to start on a folder.
pub(crate) struct FolderStart<'s> {
    pub(crate) path: &'s Path,
    /// `None` if the path does not exist.
    pub(crate) found: Option<FolderFacts>,
    /// The time of the deployment that has named a loss of the task's data; 0 if there is none.
    pub(crate) permission: u64,
    /// Whether the folder is recorded if it is new. The output folder of a job is not.
    pub(crate) records_new_folder: bool,
}

impl FolderPlaces {
    /// Reads the record in a folder. A damaged one counts as empty.
    pub(crate) fn load(folder: &Path) -> Self {
        let text = fs::read(folder.join(FILE)).unwrap_or_default();
        let mut places: BTreeMap<PathBuf, FolderPlace> =
            serde_json::from_slice(&text).unwrap_or_default();

        let boot = boot_of_temporary_path(Path::new("/tmp"));
        places.retain(|_, place| place.boot.is_none() || place.boot == boot);
        Self(places)
    }

    /// Changes the record in a folder. Nothing may be awaited meanwhile, because all tasks share it.
    pub(crate) fn update<T>(folder: &Path, change: impl FnOnce(&mut Self) -> T) -> io::Result<T> {
        let before = Self::load(folder);
        let mut places = before.clone();
        let result = change(&mut places);

        if places != before {
            write_durable(folder, FILE, &serde_json::to_vec(&places.0)?, MODE_PRIVATE)?;
        }
        Ok(result)
    }

    pub(crate) fn contains(&self, path: &Path) -> bool {
        self.0.contains_key(path)
    }

    /// Returns when the recorded folder at a path took the place of another one.
    pub(crate) fn replaced_at(&self, path: &Path) -> Option<SystemTime> {
        self.0.get(path)?.replaced_at
    }

    /// Returns what identifies the recorded folder with files at a path. Without a time of birth nothing does, because
    /// file systems reuse an inode at once.
    pub(crate) fn identity(&self, path: &Path) -> Option<&str> {
        let FolderFacts { identity, has_files } = &self.0.get(path)?.facts;
        (*has_files && !identity.ends_with("-0")).then_some(identity.as_str())
    }

    /// Compares what is at a path with its record.
    pub(crate) fn state(&self, path: &Path, found: Option<&FolderFacts>) -> FolderState {
        let Some(FolderPlace { facts: last, .. }) = self.0.get(path) else {
            return FolderState::Unrecorded;
        };

        match found {
            None if last.has_files => FolderState::Deleted,
            None => FolderState::DeletedEmpty,
            Some(found) if found.identity == last.identity || !last.has_files => {
                FolderState::Intact
            }
            Some(found) if found.has_files => FolderState::Replaced,
            Some(_) => FolderState::Emptied,
        }
    }

    /// Records a path to which a recorded folder has moved, so that its data is protected there before any task starts on it.
    pub(crate) fn recognise_moved(&mut self, path: &Path, found: Option<&FolderFacts>) {
        let Some(found) = found else { return };
        if !found.has_files || self.contains(path) {
            return;
        }

        let earlier = self.0.values().find(|place| place.facts.identity == found.identity);
        if let Some(permission) = earlier.map(|place| place.permission) {
            self.record(path, Some(found.clone()), permission);
        }
    }

    /// Records a start, and returns the state in which it has found the folder. Fails with that state if the task must wait.
    pub(crate) fn begin_start(
        &mut self,
        start: FolderStart<'_>,
    ) -> Result<FolderState, FolderState> {
        let state = self.state(start.path, start.found.as_ref());
        let last_permission = self.0.get(start.path).map_or(0, |place| place.permission);

        if state.holds_tasks() && start.permission <= last_permission {
            return Err(state);
        }
        if start.records_new_folder || self.contains(start.path) {
            self.record(start.path, start.found, start.permission.max(last_permission));
        }
        Ok(state)
    }

    /// Notes what a running task has put into its folder. Returns whether the recorded folder has files.
    pub(crate) fn observe(
        &mut self,
        path: &Path,
        found: Option<FolderFacts>,
        permission: u64,
    ) -> bool {
        let Some(place) = self.0.get_mut(path) else {
            // An earlier release has started the task.
            self.record(path, found, permission);
            return self.0.get(path).is_some_and(|place| place.facts.has_files);
        };

        if let Some(found) = found.filter(|found| found.identity == place.facts.identity) {
            place.facts.has_files |= found.has_files;
        }
        place.facts.has_files
    }

    /// Lets tasks start on whatever is at a recorded path now.
    pub(crate) fn accept(&mut self, path: &Path, found: Option<FolderFacts>) {
        if let Some(place) = self.0.get(path) {
            self.record(path, found, place.permission);
        }
    }

    fn record(&mut self, path: &Path, found: Option<FolderFacts>, permission: u64) {
        let last = self.0.remove(path);
        let Some(facts) = found else { return };
        if self.0.len() >= FOLDERS_MAX {
            tracing::warn!(path = %path.display(), FOLDERS_MAX, "too many folders recorded, this one is not protected");
            return;
        }

        let replaced_at = match last {
            Some(last) if last.facts.identity == facts.identity => last.replaced_at,
            Some(_) => UNIX_EPOCH.elapsed().ok().map(|since| UNIX_EPOCH + since),
            None => None,
        };
        let boot = boot_of_temporary_path(path);
        self.0.insert(path.to_owned(), FolderPlace { facts, permission, boot, replaced_at });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATH: &str = "/srv/shop/data";

    fn folder(identity: &str, has_files: bool) -> FolderFacts {
        FolderFacts { identity: identity.to_owned(), has_files }
    }

    fn start(places: &mut FolderPlaces, found: Option<FolderFacts>, permission: u64) -> bool {
        let start =
            FolderStart { path: Path::new(PATH), found, permission, records_new_folder: true };
        places.begin_start(start).is_ok()
    }

    fn after_start_on(found: FolderFacts) -> FolderPlaces {
        let mut places = FolderPlaces::default();
        assert!(start(&mut places, Some(found), 0));
        places
    }

    #[test]
    fn only_a_missing_folder_or_another_empty_one_holds_a_task() {
        for (found, starts) in [
            (Some(folder("first", false)), true),
            (Some(folder("second", true)), true),
            (Some(folder("second", false)), false),
            (None, false),
        ] {
            let mut places = after_start_on(folder("first", true));
            assert_eq!(start(&mut places, found.clone(), 0), starts, "{found:?}");
        }
    }

    #[test]
    fn folder_counts_as_filled_only_once_it_was_seen_with_files() {
        let mut places = after_start_on(folder("first", false));
        assert!(start(&mut places.clone(), Some(folder("second", false)), 0));

        assert!(places.observe(Path::new(PATH), Some(folder("first", true)), 0));

        assert!(!start(&mut places, Some(folder("second", false)), 0));
    }

    #[test]
    fn only_a_folder_that_tasks_have_had_is_recorded_at_a_new_path() {
        let new_path = Path::new("/srv/new/data");

        for (identity, state) in
            [("first", FolderState::Deleted), ("other", FolderState::Unrecorded)]
        {
            let mut places = after_start_on(folder("first", true));

            places.recognise_moved(new_path, Some(&folder(identity, true)));

            assert_eq!(places.state(new_path, None), state, "{identity}");
        }
    }

    #[test]
    fn only_a_folder_with_files_and_a_time_of_birth_has_an_identity() {
        for (found, expected) in [
            (folder("7-1", true), Some("7-1")),
            (folder("7-1", false), None),
            (folder("7-0", true), None),
        ] {
            let places = after_start_on(found);
            assert_eq!(places.identity(Path::new(PATH)), expected);
        }
    }

    #[test]
    fn permission_accepts_only_one_loss() {
        let mut places = after_start_on(folder("first", true));

        assert!(start(&mut places, Some(folder("second", false)), 7));
        places.observe(Path::new(PATH), Some(folder("second", true)), 7);

        assert!(!start(&mut places, Some(folder("third", false)), 7));
    }

    #[test]
    fn placeholders_and_empty_folders_are_no_data() {
        let folder = tempfile::tempdir().unwrap();
        let has_files = || FolderFacts::of(folder.path()).unwrap().unwrap().has_files;

        fs::create_dir(folder.path().join("db")).unwrap();
        fs::write(folder.path().join("db/.gitkeep"), "").unwrap();
        assert!(!has_files());

        fs::create_dir(folder.path().join(".n8n")).unwrap();
        fs::write(folder.path().join(".n8n/config"), "").unwrap();
        assert!(has_files());
    }

    #[test]
    fn dotfile_of_a_program_is_data() {
        let home = tempfile::tempdir().unwrap();

        fs::write(home.path().join(".bash_history"), "ls").unwrap();

        assert!(has_files(home.path()));
    }
}
