//! The agent's task database, in sled. A machine may lose it: the managers send the tasks again.
//!
//! A record contains one task, its status, and whether it is assigned. sled writes in the
//! background; a write waits until the data is flushed to the system, so that a killed process loses
//! nothing. After a failure sled returns the same error forever, so the database is opened again.
//! That is expensive, so no write is tried while the disk is full.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
    thread::sleep,
    time::Duration,
};

use actors_agent::agent::traits::{DatabaseChange, DatabaseError, StoredTask, TaskDatabase};
use futures_util::future::LocalBoxFuture;
use node_os::free_space;
use prost::Message;
use protocol::{id::TaskId, wire};

/// Size of sled's cache, which is 1 GiB by default.
const CACHE_BYTES: u64 = 1 << 20;

/// Beginning of sled's error for a database that is already open. That can last for a moment after
/// it was closed, until sled's own threads release the lock.
const LOCKED: &str = "could not acquire lock";
const UNLOCK_TRIES: u32 = 100;
/// Number of tries while the agent runs, which is blocked meanwhile.
const UNLOCK_TRIES_AT_WORK: u32 = 20;
const UNLOCK_PAUSE: Duration = Duration::from_millis(10);

/// New name of a damaged database. An earlier one is replaced.
const SET_ASIDE: &str = "tasks.damaged";

/// The key of the record with the index of the log. No task has such an ID. Release 0.6 deletes the record, as it does
/// any without a task.
const LOG_INDEX_KEY: &str = "#log-index";

/// The agent's task database on this machine.
pub struct SledDatabase {
    path: PathBuf,
    /// `None` after a failure, until the database is opened again.
    db: RefCell<Option<sled::Db>>,
    seen_log_index: Cell<u64>,
    /// The value of that index on the disk.
    stored_log_index: Cell<u64>,
}

/// Why the database cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It cannot be opened or created, for example on a full disk or without permission.
    #[error("cannot open task database {}", .path.display())]
    Unusable {
        /// Path of the database.
        path: PathBuf,
        /// The error of sled.
        source: sled::Error,
    },
    /// A damaged database cannot be renamed.
    #[error("cannot move corrupt task database {} aside", .path.display())]
    InTheWay {
        /// Path of the database.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

/// The stored form of a task. All parts are optional.
#[derive(Clone, PartialEq, Message)]
struct StoredRecord {
    #[prost(message, optional, tag = "1")]
    task: Option<wire::Task>,
    #[prost(message, optional, tag = "2")]
    status: Option<wire::TaskStatus>,
    #[prost(bool, tag = "3")]
    assigned: bool,
    /// Set only under [`LOG_INDEX_KEY`].
    #[prost(uint64, tag = "4")]
    log_index: u64,
}

impl SledDatabase {
    /// Opens the database in `folder`. A damaged one is renamed and replaced by an empty one, since the
    /// managers send the tasks again. One that this machine cannot open at the moment is not changed.
    pub fn open(folder: &Path) -> Result<Self, Error> {
        let path = folder.join("tasks");
        let unusable = |source| Error::Unusable { path: path.clone(), source };
        let damage = match open_checked(&path, UNLOCK_TRIES) {
            Ok(db) => return Ok(Self::new(path, db)),
            Err(error) if !is_damage(&error, &path) => return Err(unusable(error)),
            Err(error) => error,
        };
        let aside = folder.join(SET_ASIDE);
        tracing::warn!(
            error = %damage,
            aside = %aside.display(),
            "task database corrupt, moved aside"
        );
        quarantine(&path, &aside)
            .map_err(|source| Error::InTheWay { path: path.clone(), source })?;
        let db = open_checked(&path, UNLOCK_TRIES).map_err(unusable)?;
        Ok(Self::new(path, db))
    }

    fn new(path: PathBuf, db: sled::Db) -> Self {
        let stored = record(&db, &LOG_INDEX_KEY.into()).ok().flatten().unwrap_or_default();

        Self {
            path,
            db: RefCell::new(Some(db)),
            seen_log_index: Cell::new(stored.log_index),
            stored_log_index: Cell::new(stored.log_index),
        }
    }

    /// Writes the changes together with the index of the log, unless there is nothing new.
    fn store(&self, changes: Vec<DatabaseChange>) -> Result<(), DatabaseError> {
        let log_index = self.seen_log_index.get();
        if changes.is_empty() && log_index == self.stored_log_index.get() {
            return Ok(());
        }

        self.with(|db| apply(db, changes, log_index))?;
        self.stored_log_index.set(log_index);
        Ok(())
    }

    /// Calls `work` with the database. If that fails, the next call opens the database again.
    fn with<T>(
        &self,
        work: impl FnOnce(&sled::Db) -> Result<T, DatabaseError>,
    ) -> Result<T, DatabaseError> {
        let mut held = self.db.borrow_mut();
        let db = match held.take() {
            Some(db) => db,
            None => {
                open_checked(&self.path, UNLOCK_TRIES_AT_WORK).map_err(|error| failed(&error))?
            }
        };
        let done = work(&db)?;
        *held = Some(db);
        Ok(done)
    }
}

fn apply(db: &sled::Db, changes: Vec<DatabaseChange>, log_index: u64) -> Result<(), DatabaseError> {
    let mut batch = sled::Batch::default();
    batch.insert(LOG_INDEX_KEY, StoredRecord { log_index, ..Default::default() }.encode_to_vec());

    // Later changes of one write see the earlier ones.
    let mut written = BTreeMap::<TaskId, Option<StoredRecord>>::new();
    for change in changes {
        let id = change.task_id();
        let before = match written.remove(&id) {
            Some(record) => record,
            None => record(db, &id)?,
        };
        written.insert(id, changed(before, change));
    }
    for (id, record) in written {
        match record {
            Some(record) => batch.insert(id.as_str(), record.encode_to_vec()),
            None => batch.remove(id.as_str()),
        }
    }
    db.apply_batch(batch).map_err(|error| failed(&error))?;
    db.flush().map_err(|error| failed(&error))?;
    Ok(())
}

fn record(db: &sled::Db, id: &TaskId) -> Result<Option<StoredRecord>, DatabaseError> {
    let found = db.get(id.as_str()).map_err(|error| failed(&error))?;
    found.map(|bytes| StoredRecord::decode(&*bytes).map_err(|error| failed(&error))).transpose()
}

fn read(db: &sled::Db) -> Result<Vec<StoredTask>, DatabaseError> {
    let stored = |entry: sled::Result<(sled::IVec, sled::IVec)>| {
        let (key, bytes) = entry.map_err(|error| failed(&error))?;
        let record = StoredRecord::decode(&*bytes).map_err(|error| failed(&error))?;
        let id = std::str::from_utf8(&key).map_err(|error| failed(&error))?;
        Ok(StoredTask {
            id: id.into(),
            task: record.task.map(Arc::new),
            status: record.status,
            assigned: record.assigned,
        })
    };

    let mut tasks = db.iter().map(stored).collect::<Result<Vec<_>, _>>()?;
    tasks.retain(|task| task.id.as_str() != LOG_INDEX_KEY);
    Ok(tasks)
}

fn changed(before: Option<StoredRecord>, change: DatabaseChange) -> Option<StoredRecord> {
    let record = before.unwrap_or_default();
    match change {
        DatabaseChange::PutTask(task) => {
            Some(StoredRecord { task: Some((*task).clone()), ..record })
        }
        DatabaseChange::PutStatus(_, status) => {
            Some(StoredRecord { status: Some(status), ..record })
        }
        DatabaseChange::PutAssigned(_, assigned) => Some(StoredRecord { assigned, ..record }),
        DatabaseChange::Remove(_) => None,
    }
}

/// Opens a database and reads every record, because sled only detects damage in what it reads.
fn open_checked(path: &Path, unlock_tries: u32) -> sled::Result<sled::Db> {
    // Every write flushes explicitly. sled's timer would access the disk of an idle node twice a second.
    let config = sled::Config::new().path(path).cache_capacity(CACHE_BYTES).flush_every_ms(None);
    let mut tries = 1;
    let db = loop {
        match config.open() {
            Err(error) if is_locked(&error) && tries < unlock_tries => sleep(UNLOCK_PAUSE),
            opened => break opened?,
        }
        tries += 1;
    };
    for entry in db.iter() {
        let (_, bytes) = entry?;
        if let Err(error) = StoredRecord::decode(&*bytes) {
            return Err(sled::Error::Io(io::Error::new(ErrorKind::InvalidData, error)));
        }
    }
    Ok(db)
}

/// Whether an error means that the database is already open.
fn is_locked(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(error) if error.to_string().starts_with(LOCKED))
}

/// Whether an error means that the database is damaged. Other errors are temporary problems of the
/// machine: a full disk, too many open files, missing permissions.
fn is_damage(error: &sled::Error, path: &Path) -> bool {
    match error {
        sled::Error::Corruption { .. }
        | sled::Error::Unsupported(_)
        | sled::Error::ReportableBug(_)
        | sled::Error::CollectionNotFound(_) => true,
        sled::Error::Io(error) => {
            matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof)
                || path.is_file()
        }
    }
}

fn quarantine(path: &Path, aside: &Path) -> io::Result<()> {
    match fs::symlink_metadata(aside) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(aside)?,
        Ok(_) => fs::remove_file(aside)?,
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    fs::rename(path, aside)
}

fn failed(error: &dyn std::error::Error) -> DatabaseError {
    DatabaseError(format!("the task database: {error}"))
}

impl TaskDatabase for SledDatabase {
    fn load(&self) -> LocalBoxFuture<'static, Result<Vec<StoredTask>, DatabaseError>> {
        let stored = self.with(read);
        Box::pin(async move { stored })
    }

    fn write(
        &self,
        changes: Vec<DatabaseChange>,
    ) -> LocalBoxFuture<'static, Result<(), DatabaseError>> {
        let full = |error| DatabaseError(format!("cannot write {}: {error}", self.path.display()));
        let written =
            free_space::check(&self.path).map_err(full).and_then(|()| self.store(changes));
        Box::pin(async move { written })
    }

    fn seen_log_index(&self) -> u64 {
        self.seen_log_index.get()
    }

    fn set_seen_log_index(&self, index: u64) {
        self.seen_log_index.set(index);
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::Index};

    use super::*;

    fn folder() -> tempfile::TempDir {
        tempfile::tempdir().expect("a temporary directory")
    }

    fn task(id: &str) -> Arc<wire::Task> {
        Arc::new(wire::Task { id: id.to_owned(), slot: 3, ..Default::default() })
    }

    fn status(message: &str) -> wire::TaskStatus {
        wire::TaskStatus { message: message.to_owned(), ..Default::default() }
    }

    #[tokio::test]
    async fn written_tasks_are_read_by_the_next_daemon() {
        let folder = folder();
        let database = SledDatabase::open(folder.path()).expect("a new one");
        let changes = vec![
            DatabaseChange::PutTask(task("b")),
            DatabaseChange::PutAssigned("b".into(), true),
            DatabaseChange::PutStatus("b".into(), status("first")),
            DatabaseChange::PutTask(task("a")),
            DatabaseChange::PutTask(task("gone")),
        ];
        database.write(changes).await.expect("written");
        let changes = vec![
            DatabaseChange::PutStatus("b".into(), status("second")),
            DatabaseChange::Remove("gone".into()),
            DatabaseChange::Remove("never there".into()),
            DatabaseChange::PutStatus("alone".into(), status("no task")),
        ];
        database.write(changes).await.expect("written");
        drop(database);
        let stored =
            SledDatabase::open(folder.path()).expect("it opens").load().await.expect("read");
        let expected = [
            StoredTask { id: "a".into(), task: Some(task("a")), status: None, assigned: false },
            StoredTask {
                id: "alone".into(),
                task: None,
                status: Some(status("no task")),
                assigned: false,
            },
            StoredTask {
                id: "b".into(),
                task: Some(task("b")),
                status: Some(status("second")),
                assigned: true,
            },
        ];
        assert_eq!(stored, expected);
    }

    #[tokio::test]
    async fn index_of_the_log_outlasts_the_daemon_and_is_no_task() {
        let folder = folder();
        let database = SledDatabase::open(folder.path()).expect("a new one");
        database.set_seen_log_index(7);
        database.write(Vec::new()).await.expect("written");
        drop(database);

        let database = SledDatabase::open(folder.path()).expect("it opens");

        assert_eq!(database.seen_log_index(), 7);
        assert_eq!(database.load().await, Ok(Vec::new()));
    }

    #[tokio::test]
    async fn corrupt_database_is_moved_aside() {
        let folder = folder();
        for damage in 0..2 {
            fs::remove_dir_all(folder.path().join("tasks")).ok();
            fs::write(folder.path().join("tasks"), b"this is no database").expect("written");
            // The second one replaces the first.
            let database = SledDatabase::open(folder.path()).expect("a new one");
            assert_eq!(database.load().await, Ok(Vec::new()), "damage {damage}");
            database.write(vec![DatabaseChange::PutTask(task("a"))]).await.expect("it works");
            drop(database);
        }
        assert!(folder.path().join(SET_ASIDE).exists());
    }

    #[tokio::test]
    async fn database_with_a_corrupt_record_is_moved_aside() {
        let folder = folder();
        let database = SledDatabase::open(folder.path()).expect("a new one");
        let insert = |db: &sled::Db| Ok(db.insert("a", &[0xff; 7]).expect("inserted"));
        database.with(insert).expect("it is open");
        drop(database);
        let database = SledDatabase::open(folder.path()).expect("a new one");
        assert_eq!(database.load().await, Ok(Vec::new()));
    }

    #[tokio::test]
    async fn locked_database_is_not_changed() {
        let folder = folder();
        let database = SledDatabase::open(folder.path()).expect("a new one");
        database.write(vec![DatabaseChange::PutTask(task("a"))]).await.expect("written");
        // The lock is held, as by another daemon.
        let refused = SledDatabase::open(folder.path()).err().expect("one at a time");
        assert!(matches!(refused, Error::Unusable { .. }), "{refused}");
        drop(database);
        let database = SledDatabase::open(folder.path()).expect("it was not damaged");
        assert_eq!(database.load().await.expect("read").len(), 1);
        assert!(!folder.path().join(SET_ASIDE).exists());
    }

    #[tokio::test]
    async fn database_is_opened_again_after_a_failure() {
        let folder = folder();
        let database = SledDatabase::open(folder.path()).expect("a new one");
        database.write(vec![DatabaseChange::PutTask(task("a"))]).await.expect("written");
        let broken: Result<(), _> = database.with(|_| Err(DatabaseError("no room".to_owned())));
        broken.expect_err("it fails");
        assert!(database.db.borrow().is_none(), "sled repeats its first failure");
        database.write(vec![DatabaseChange::PutTask(task("b"))]).await.expect("written");
        assert_eq!(database.load().await.expect("read").len(), 2);
    }

    /// Returns all files of a database, including those in its folders.
    fn files(folder: &Path) -> Vec<PathBuf> {
        let entries =
            fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("one").path());
        let (folders, mut found): (Vec<_>, Vec<_>) = entries.partition(|path| path.is_dir());
        found.extend(folders.iter().flat_map(|folder| files(folder)));
        found.sort();
        found
    }

    proptest! {
        #[test]
        fn no_record_panics(
            bytes: Vec<u8>, changes in vec(any::<(Index, u8)>(), 1..6), message: String,
        ) {
            let _ = StoredRecord::decode(&*bytes);
            let record = StoredRecord {
                task: Some((*task("a")).clone()),
                status: Some(status(&message)),
                assigned: true,
                log_index: 7,
            };
            let mut damaged = record.encode_to_vec();
            prop_assert_eq!(&StoredRecord::decode(&*damaged), &Ok(record));
            for (at, by) in changes {
                let at = at.index(damaged.len());
                damaged[at] = by;
            }
            let _ = StoredRecord::decode(&*damaged);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// The daemon starts with any damage to the files, with or without the tasks.
        #[test]
        fn no_damage_to_its_files_keeps_a_daemon_from_starting(
            file: Index, changes in vec(any::<(Index, u8)>(), 1..40), kept: Option<Index>,
        ) {
            let folder = folder();
            let runtime = tokio::runtime::Builder::new_current_thread().build().expect("one");
            let database = SledDatabase::open(folder.path()).expect("a new one");
            let written = database.write(vec![DatabaseChange::PutTask(task("a"))]);
            runtime.block_on(written).expect("written");
            drop(database);
            let files = files(&folder.path().join("tasks"));
            let file = &files[file.index(files.len())];
            let mut bytes = fs::read(file).expect("it exists");
            if !bytes.is_empty() {
                // sled writes small databases to the beginning of a file.
                let used = bytes.len().min(4096);
                for (at, by) in changes {
                    bytes[at.index(used)] = by;
                }
                if let Some(kept) = kept {
                    bytes.truncate(kept.index(bytes.len()));
                }
            }
            fs::write(file, bytes).expect("damaged");
            let database = SledDatabase::open(folder.path()).expect("it is set aside");
            let tasks = runtime.block_on(database.load()).expect("read");
            prop_assert!(tasks.len() <= 1);
        }
    }
}
