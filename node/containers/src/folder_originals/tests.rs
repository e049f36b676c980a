//! The folder `data` has the file `table` and a tracked `.gitkeep`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use protocol::swarm::ProjectPath;
use tempfile::TempDir;

use super::renames::OriginalPath;
use crate::mounts::folder_places::FolderFacts;

struct ProjectDisk {
    folder: TempDir,
    data: PathBuf,
    moved: ProjectPath,
}

impl ProjectDisk {
    fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let data = folder.path().join("data");
        fill(&data, "old");

        let identity = FolderFacts::of(&data).unwrap().unwrap().identity;
        let moved = ProjectPath { key: "./data".into(), identity, ..Default::default() };
        Self { folder, data, moved }
    }

    fn original(&self) -> OriginalPath<'_> {
        OriginalPath { state_folder: self.folder.path(), path: &self.data }
    }

    fn beside(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn found(&self) -> Option<FolderFacts> {
        FolderFacts::of(&self.data).unwrap()
    }

    fn supersede(&self) {
        assert!(self.original().mark(&self.moved, self.found().as_ref()).unwrap());
        self.original().rename(&self.beside("data.moved-1"), &[".gitkeep".into()]).unwrap();
    }

    fn table_in(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.beside(name).join("table")).ok()
    }
}

fn fill(folder: &Path, rows: &str) {
    fs::create_dir(folder).unwrap();
    fs::write(folder.join(".gitkeep"), "").unwrap();
    fs::write(folder.join("table"), rows).unwrap();
}

#[test]
fn original_is_renamed_once_and_leaves_its_placeholder() {
    let disk = ProjectDisk::new();

    disk.supersede();
    disk.supersede();

    assert_eq!(disk.table_in("data"), None);
    assert_eq!(disk.table_in("data.moved-1").as_deref(), Some("old"));
    assert!(disk.data.join(".gitkeep").exists());
    assert_eq!(disk.original().kept_path(), Some(disk.beside("data.moved-1")));
}

#[test]
fn other_files_at_the_path_get_no_mark() {
    let disk = ProjectDisk::new();
    fs::rename(&disk.data, disk.beside("elsewhere")).unwrap();
    fill(&disk.data, "other");

    assert!(!disk.original().mark(&disk.moved, disk.found().as_ref()).unwrap());
}

#[test]
fn returning_copy_takes_the_path_and_the_step_can_be_repeated() {
    let disk = ProjectDisk::new();
    disk.supersede();
    let arrival = disk.beside("data.arriving-2");
    fill(&arrival, "new");

    disk.original().install(&arrival).unwrap();
    disk.original().install(&arrival).unwrap();

    assert_eq!(disk.table_in("data").as_deref(), Some("new"));
    assert_eq!(disk.table_in("data.moved-1").as_deref(), Some("old"));
    assert!(!disk.beside("data.before-arriving-2").exists());
}

#[test]
fn return_fails_if_its_copy_was_deleted() {
    let disk = ProjectDisk::new();
    disk.supersede();

    assert!(disk.original().install(&disk.beside("data.arriving-2")).is_err());
}

#[test]
fn reinstated_original_has_its_name_again() {
    let disk = ProjectDisk::new();
    disk.supersede();

    disk.original().reinstate(disk.found().as_ref()).unwrap();

    assert_eq!(disk.table_in("data").as_deref(), Some("old"));
}
