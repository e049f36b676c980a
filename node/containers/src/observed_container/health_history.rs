//! Remembers with which data each service has been healthy on this node, and which containers have passed an early check.
//!
//! A database that initialises passes its check too soon, so a service with data is checked early only if it has been
//! healthy with the same data. Forgetting is safe: a new daemon waits for the checks of the engine.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use time::OffsetDateTime;

use crate::observed_container::{ContainerPhase, ObservedContainer};

/// How many combinations of a service and its data are remembered.
const ENTRIES_MAX: usize = 10_000;

/// How far below a mount, and in how many folders of each level, files are looked for.
const DEPTH_MAX: usize = 3;
const SUBFOLDERS_MAX: usize = 8;

/// Tells a folder from a later one at the same path, which often gets the same inode.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FolderIdentity {
    path: PathBuf,
    inode: u64,
    created: Option<SystemTime>,
}

/// The folder at each target of a container.
type Folders = BTreeMap<String, FolderIdentity>;

/// The writable folders of a container.
#[derive(Debug, Default)]
pub(crate) struct ContainerData {
    folders: Folders,
    /// The topmost folders with files.
    filled: BTreeSet<PathBuf>,
}

impl ContainerData {
    /// Examines the source of each target. Returns `None` if this daemon cannot see one of them. It can block.
    pub(crate) fn examine(sources: &BTreeMap<String, PathBuf>) -> Option<Self> {
        let mut data = Self::default();
        for (target, path) in sources {
            let metadata = fs::metadata(path).ok()?;
            // Sockets and files such as `/etc/hosts` are new for each task.
            if !metadata.is_dir() {
                continue;
            }

            fs::read_dir(path).ok()?;
            let identity = FolderIdentity {
                path: path.clone(),
                inode: metadata.ino(),
                created: metadata.created().ok(),
            };
            data.folders.insert(target.clone(), identity);
            data.filled.extend(filled_folders(path, DEPTH_MAX));
        }
        Some(data)
    }
}

/// Returns the topmost folders with files. A database may be in a subfolder, which outlasts its deletion, as `.gitkeep` does.
fn filled_folders(folder: &Path, depth: usize) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let visible = entries.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));

    let mut subfolders = Vec::new();
    for entry in visible {
        let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
        if !is_folder || depth == 0 || subfolders.len() == SUBFOLDERS_MAX {
            return vec![folder.to_owned()];
        }
        subfolders.push(entry.path());
    }

    subfolders.iter().flat_map(|subfolder| filled_folders(subfolder, depth - 1)).collect()
}

#[derive(Debug, Default)]
pub(crate) struct HealthHistory {
    /// The filled folders, by the ID of the service and its folders.
    healthy: RefCell<BTreeMap<(String, Folders), BTreeSet<PathBuf>>>,
    /// By the ID of a container, the start of the run that has passed an early check.
    early_passes: RefCell<BTreeMap<String, Option<OffsetDateTime>>>,
}

impl HealthHistory {
    pub(crate) fn record_healthy(&self, service_id: &str, data: ContainerData) {
        let mut healthy = self.healthy.borrow_mut();
        if healthy.len() >= ENTRIES_MAX {
            healthy.clear();
        }

        healthy.insert((service_id.to_owned(), data.folders), data.filled);
    }

    /// Whether a service has no writable folders, or has been healthy with these, and none of them has been emptied since.
    /// Emptied folders are forgotten, because a failed initialisation can fill them again.
    pub(crate) fn needs_no_initialisation(&self, service_id: &str, data: ContainerData) -> bool {
        if data.folders.is_empty() {
            return true;
        }

        let key = (service_id.to_owned(), data.folders);
        let mut healthy = self.healthy.borrow_mut();

        let is_same = healthy.get(&key).is_some_and(|filled| filled.is_subset(&data.filled));
        if !is_same {
            healthy.remove(&key);
        }
        is_same
    }

    pub(crate) fn record_early_pass(&self, container: &ObservedContainer) {
        self.early_passes
            .borrow_mut()
            .insert(container.status.container_id.clone(), container.started);
    }

    pub(crate) fn forget_early_pass(&self, container_id: &str) {
        self.early_passes.borrow_mut().remove(container_id);
    }

    /// Completes what the engine has said, which knows only its own checks.
    pub(crate) fn with_early_pass(&self, mut container: ObservedContainer) -> ObservedContainer {
        let has_passed = self.early_passes.borrow().get(&container.status.container_id)
            == Some(&container.started);
        if has_passed && container.phase == ContainerPhase::Starting {
            container.phase = ContainerPhase::Running;
        }
        container
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    fn database() -> TempDir {
        let folder = TempDir::new().unwrap();
        fs::create_dir(folder.path().join("pg")).unwrap();
        fs::write(folder.path().join("pg/rows"), "").unwrap();
        fs::write(folder.path().join("pg/.gitkeep"), "").unwrap();
        folder
    }

    fn data(folder: &TempDir) -> ContainerData {
        ContainerData::examine(&[("/data".to_owned(), folder.path().to_owned())].into()).unwrap()
    }

    #[test]
    fn health_counts_only_for_the_same_service_and_folder() {
        let folder = database();
        let history = HealthHistory::default();

        history.record_healthy("db", data(&folder));

        assert!(history.needs_no_initialisation("db", data(&folder)));
        assert!(!history.needs_no_initialisation("other", data(&folder)));
        assert!(!history.needs_no_initialisation("db", data(&database())));
    }

    #[test]
    fn service_without_folders_has_nothing_to_initialise() {
        assert!(HealthHistory::default().needs_no_initialisation("web", ContainerData::default()));
    }

    #[test]
    fn emptied_folder_is_other_data() {
        let folder = database();
        let history = HealthHistory::default();
        history.record_healthy("db", data(&folder));

        fs::remove_file(folder.path().join("pg/rows")).unwrap();

        assert!(!history.needs_no_initialisation("db", data(&folder)));

        fs::write(folder.path().join("pg/rows"), "").unwrap();
        assert!(!history.needs_no_initialisation("db", data(&folder)));
    }
}
