//! Remembers which tasks may have something on the engine, also when the machine restarts. All
//! others end without the engine.
//!
//! It also locates the `resolv.conf` and the `hosts` of each container, and records when the machine shut down, so
//! that the next daemon can tell which containers did not end by themselves.

use std::{
    fs, io,
    ops::RangeInclusive,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use actors_agent::agent::traits::ExecutorError;

/// What follows the ID of a task in the name of its container's `hosts`.
const HOSTS_SUFFIX: &str = ".hosts";

/// What follows the ID of a task in the name of the file that identifies its container's process.
const PROCESS_SUFFIX: &str = ".process";

/// What follows the ID of a task in the name of the file that lists which of its secrets are folders.
const PAYLOAD_FOLDERS_SUFFIX: &str = ".folders";

/// What follows the ID of a task in the name of the file about the journals of its container.
const JOURNALS_SUFFIX: &str = ".journals";

const ALL_SUFFIXES: [&str; 4] =
    [HOSTS_SUFFIX, PROCESS_SUFFIX, PAYLOAD_FOLDERS_SUFFIX, JOURNALS_SUFFIX];

/// The extension of the file beside the folder that has the time of the last shutdown.
const SHUTDOWN: &str = "shutdown";

/// How long the processes and then the engine may take to stop.
const SHUTDOWN_SECONDS_MAX: i64 = 20 * 60;

/// Records that the machine shuts down now, as the modification time of the file `FOLDER.shutdown` beside the
/// folder of the records. The next daemon then knows which containers did not end by themselves.
pub fn mark_shutdown(folder: &Path) {
    fs::write(folder.with_extension(SHUTDOWN), "\n").ok();
}

/// A folder with a file for each task that may have a container or a network. The file is empty, or the
/// `resolv.conf` of the container, whose `hosts` is then beside it.
#[derive(Debug)]
pub(super) struct ContainerRecords(pub(super) PathBuf);

impl ContainerRecords {
    pub(super) fn path(&self, task_id: &str) -> PathBuf {
        self.0.join(task_id)
    }

    /// Returns the file that the container of a task mounts as its `hosts`.
    pub(super) fn hosts_path(&self, task_id: &str) -> PathBuf {
        self.0.join(format!("{task_id}{HOSTS_SUFFIX}"))
    }

    /// Returns the file that identifies the main process of a task's container.
    pub(super) fn process_path(&self, task_id: &str) -> PathBuf {
        self.0.join(format!("{task_id}{PROCESS_SUFFIX}"))
    }

    /// Returns the file that lists which secrets of a task's container are folders.
    pub(super) fn payload_folders_path(&self, task_id: &str) -> PathBuf {
        self.0.join(format!("{task_id}{PAYLOAD_FOLDERS_SUFFIX}"))
    }

    /// Returns the file that says whether the journals of a task's container are saved.
    pub(super) fn journals_path(&self, task_id: &str) -> PathBuf {
        self.0.join(format!("{task_id}{JOURNALS_SUFFIX}"))
    }

    /// Whether a shutdown of the machine has stopped a container: the container ran when the last
    /// shutdown began, and ended soon after. `lifetime` has its start and its end in Unix seconds.
    pub(super) fn is_interrupted(&self, lifetime: &RangeInclusive<i64>) -> bool {
        let Ok(mark) = fs::metadata(self.0.with_extension(SHUTDOWN)) else { return false };
        let shutdown = mark.mtime();

        let has_ended_soon_after = *lifetime.end() < shutdown + SHUTDOWN_SECONDS_MAX;
        lifetime.contains(&shutdown) && has_ended_soon_after
    }

    /// Whether certainly no task has a container.
    pub(super) fn is_empty(&self) -> bool {
        self.tasks().is_ok_and(|tasks| tasks.is_empty())
    }

    /// Whether the task may have a container.
    pub(super) fn contains(&self, task_id: &str) -> bool {
        self.path(task_id).try_exists().unwrap_or(true)
    }

    /// Records a task before the engine creates anything for it. The disk may write that later: a
    /// power failure ends all containers.
    pub(super) fn insert(&self, task_id: &str) -> Result<(), ExecutorError> {
        let create = || fs::File::options().create(true).append(true).open(self.path(task_id));
        fs::create_dir_all(&self.0)
            .and_then(|()| create())
            .map(drop)
            .map_err(|error| self.failed(&error))
    }

    /// Forgets a task when nothing of it is left on the engine.
    pub(super) fn remove(&self, task_id: &str) -> Result<(), ExecutorError> {
        for suffix in ALL_SUFFIXES {
            fs::remove_file(self.0.join(format!("{task_id}{suffix}"))).ok();
        }

        match fs::remove_file(self.path(task_id)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(self.failed(&error)),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Returns the IDs of all recorded tasks.
    pub(super) fn tasks(&self) -> Result<Vec<String>, ExecutorError> {
        let entries = match fs::read_dir(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|error| self.failed(&error))?,
        };

        // The other files of a task also count as its record, so that they are removed with the task.
        let names = entries.map(|entry| {
            let name = entry?.file_name().to_string_lossy().into_owned();
            let task_id = ALL_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix));
            Ok(task_id.unwrap_or(&name).to_owned())
        });
        names.collect::<io::Result<_>>().map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &io::Error) -> ExecutorError {
        let folder = self.0.display();
        ExecutorError::Temporary(format!("cannot record containers in {folder}: {error}"))
    }
}
