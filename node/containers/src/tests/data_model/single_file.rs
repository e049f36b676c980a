//! Runs a database that mounts a single file, and keeps its journal in its container. The node tells files apart by their
//! inodes and times, so this model uses real files.

use std::{
    fs::{self, File},
    io::{self, Seek},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use actors_local_volumes::local_volumes::lacks_data;
use proptest::{collection::vec, prelude::*, sample::select};
use protocol::{
    project_path::FILE_NAME,
    swarm::{LocalVolume, ProjectPath},
};
use tempfile::TempDir;

use super::search::{assert_no_failure, sequence_count};
use crate::mounts::{
    folder_places::{FolderFacts, FolderPlaces, FolderStart},
    journals::JournaledFile,
};

#[derive(Clone, Copy, Debug)]
enum FileStep {
    WriteJournal,
    /// The database moves its rows from the journal into the file.
    Checkpoint,
    Stop,
    /// The node saves the journal, loses its power, and saves it again.
    StopWithPowerCut,
    Start,
    /// A copy takes the place of the file, as after `git stash; git stash pop`.
    ReplaceByCopy,
    Backup,
}

#[derive(Debug)]
pub(super) struct FileSequence(Vec<FileStep>);

/// What the database finds at its path.
#[derive(Clone, Debug, PartialEq)]
struct Rows {
    file: String,
    journal: Option<String>,
}

struct DatabaseContainer {
    /// A container keeps the file of its start, whatever happens to the path.
    file: File,
    journal: Option<String>,
    has_lost_path: bool,
}

impl DatabaseContainer {
    fn rows(&self) -> Rows {
        (&self.file).rewind().unwrap();
        Rows { file: io::read_to_string(&self.file).unwrap(), journal: self.journal.clone() }
    }
}

struct FileModel {
    folder: TempDir,
    places: FolderPlaces,
    container: Option<DatabaseContainer>,
    /// What the database has last had; `None` once the user has given that up.
    expected: Option<Rows>,
    /// It also stands for the time.
    last_token: u64,
}

impl FileModel {
    fn new() -> Self {
        // Syncing a file costs nothing in memory.
        let folder = TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).unwrap();
        let places = FolderPlaces::default();
        let model = Self { folder, places, container: None, expected: None, last_token: 0 };

        write_file(&model.path(), &model.token(), model.now());
        model
    }

    fn path(&self) -> PathBuf {
        self.folder.path().join("shop.db")
    }

    fn token(&self) -> String {
        format!("{:04}", self.last_token)
    }

    fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(self.last_token)
    }

    fn on_node(&self) -> JournaledFile {
        JournaledFile::on_node(&self.path(), &self.folder.path().join("journals")).unwrap()
    }

    fn take(&mut self, step: FileStep) -> Result<(), String> {
        self.last_token += 1;

        match step {
            FileStep::WriteJournal => self.write_journal(),
            FileStep::Checkpoint => self.checkpoint(),
            FileStep::Stop => self.stop(),
            FileStep::StopWithPowerCut => {
                self.save_journal();
                self.stop();
            }
            FileStep::Start => self.start()?,
            FileStep::ReplaceByCopy => self.replace_by_copy(),
            FileStep::Backup => self.back_up()?,
        }

        if let Some(container) = &self.container {
            self.expected = Some(container.rows());
        }
        Ok(())
    }

    fn write_journal(&mut self) {
        let token = self.token();
        if let Some(container) = &mut self.container {
            container.journal = Some(token);
        }
    }

    fn checkpoint(&mut self) {
        let token = self.token();
        let now = self.now();
        let Some(container) = &mut self.container else { return };

        container.file.write_all_at(token.as_bytes(), 0).unwrap();
        container.file.set_modified(now).unwrap();
        container.journal = None;
    }

    fn replace_by_copy(&mut self) {
        let copy = self.folder.path().join("copy");
        write_file(&copy, &fs::read_to_string(self.path()).unwrap(), self.now());
        fs::rename(copy, self.path()).unwrap();

        if let Some(container) = &mut self.container {
            container.has_lost_path = true;
        }
    }

    /// Hands the journal of the container to the node.
    fn save_journal(&self) {
        let Some(container) = self.container.as_ref().filter(|one| !one.has_lost_path) else {
            return;
        };
        let Some(journal) = &container.journal else { return };

        let file = self.on_node();
        let modified = file.modified().unwrap();
        let archive = self.folder.path();
        write_file(&archive.join(FILE_NAME), "", modified);
        write_file(&archive.join(format!("{FILE_NAME}-wal")), journal, modified);

        file.copy_journals_from(&JournaledFile::in_folder(archive)).unwrap();
    }

    /// A user who stops a container after replacing its file has chosen the new file.
    fn stop(&mut self) {
        self.save_journal();
        let Some(container) = self.container.take() else { return };

        if container.has_lost_path {
            self.expected = None;
        } else {
            let file = self.on_node();
            file.record_base(file.modified().unwrap()).unwrap();
        }
    }

    fn start(&mut self) -> Result<(), String> {
        if self.container.is_some() {
            return Ok(());
        }

        let path = self.path();
        let found = FolderFacts::of(&path).unwrap();
        let start = FolderStart { path: &path, found, permission: 0, records_new_folder: true };
        self.places.begin_start(start).map_err(|state| format!("the task waits: {state:?}"))?;

        let on_node = self.on_node();
        on_node.set_aside_outdated_journals().unwrap();
        let journal = packed_journal(&on_node);
        on_node.forget_journals().unwrap();

        let file = File::options().read(true).write(true).open(&path).unwrap();
        let container = DatabaseContainer { file, journal, has_lost_path: false };
        check_rows("the new container", &container.rows(), self.expected.as_ref())?;

        self.container = Some(container);
        Ok(())
    }

    /// A backup saves what the container sees, or says that it cannot.
    fn back_up(&mut self) -> Result<(), String> {
        if lacks_data(&self.listed_file()) {
            let has_reason = self.container.as_ref().is_some_and(|one| one.has_lost_path);
            return if has_reason { Ok(()) } else { Err("a backup is refused".to_owned()) };
        }

        let expected = self.expected.clone();
        let was_running = self.container.is_some();
        self.stop();

        let file = fs::read_to_string(self.path()).unwrap();
        let saved = Rows { file, journal: packed_journal(&self.on_node()) };
        check_rows("the backup", &saved, expected.as_ref())?;

        if was_running { self.start() } else { Ok(()) }
    }

    /// Returns the file as its node lists it.
    fn listed_file(&self) -> LocalVolume {
        let found = FolderFacts::of(&self.path()).unwrap();
        let mut path = ProjectPath { key: "./shop.db".into(), is_file: true, ..Default::default() };
        path.set_state(self.places.state(&self.path(), found.as_ref()));

        let is_open = self.container.is_some();
        LocalVolume { project_path: Some(path.into()), is_open, ..Default::default() }
    }
}

fn write_file(path: &Path, content: &str, modified: SystemTime) {
    fs::write(path, content).unwrap();
    File::open(path).unwrap().set_modified(modified).unwrap();
}

/// Returns the journal that the node would give to a container or a backup.
fn packed_journal(file: &JournaledFile) -> Option<String> {
    let mut packed = Vec::new();
    file.pack_journals("shop.db", &mut packed).unwrap();

    let mut archive = tar::Archive::new(packed.as_slice());
    let entry = archive.entries().unwrap().next()?.unwrap();
    Some(io::read_to_string(entry).unwrap())
}

fn check_rows(holder: &str, found: &Rows, expected: Option<&Rows>) -> Result<(), String> {
    match expected {
        Some(rows) if rows != found => Err(format!("{holder} has {found:?}, and not {rows:?}")),
        Some(_) | None => Ok(()),
    }
}

pub(super) fn any_sequence() -> impl Strategy<Value = FileSequence> {
    let steps = vec![
        FileStep::WriteJournal,
        FileStep::Checkpoint,
        FileStep::Stop,
        FileStep::StopWithPowerCut,
        FileStep::Start,
        FileStep::ReplaceByCopy,
        FileStep::Backup,
    ];
    vec(select(steps), 1..14).prop_map(FileSequence)
}

pub(super) fn play(sequence: &FileSequence) -> Result<(), String> {
    let mut model = FileModel::new();
    model.take(FileStep::Start)?;

    sequence.0.iter().try_for_each(|step| model.take(*step))
}

#[test]
fn no_sequence_loses_the_rows_of_a_single_file() {
    assert_no_failure(&any_sequence(), play, sequence_count(300));
}
