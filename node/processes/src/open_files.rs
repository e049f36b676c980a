//! Limits how many files the daemon opens, and how many of them its tasks use.

use std::sync::Arc;

use nix::{
    errno::Errno,
    sys::resource::{Resource, getrlimit, setrlimit},
};
use node_shim::Ulimit;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The name of the limit, as in a spec.
pub(super) const NAME: &str = "nofile";

/// The limit is divided by this number for files that the daemon keeps open for tasks. The rest is
/// for the log, the database and connections.
const HELD_SHARE: u64 = 4;

/// The limit is divided by this number for concurrent operations on task directories. Each one
/// opens a few files.
const WORK_SHARE: u64 = 64;

/// The minimum and maximum number of concurrent operations on task directories.
const WORK_MIN: u64 = 4;
const WORK_MAX: u64 = 64;

/// Raises the soft limit of this process to the hard limit. Returns the previous limit, which tasks
/// get, because programs adapt their behaviour to a high limit.
pub fn raise() -> Result<Ulimit, Errno> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?;
    Ok(Ulimit { name: NAME.to_owned(), soft, hard })
}

/// Returns the soft limit of this process, or 0 if it is unknown.
pub(super) fn limit() -> u64 {
    getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft)
}

/// Permits for the files that the daemon opens for the tasks of an executor.
#[derive(Debug)]
pub(super) struct OpenFiles {
    held: Arc<Semaphore>,
    work: Arc<Semaphore>,
    /// Separate permits, because the kernel does not end every process immediately.
    kills: Arc<Semaphore>,
}

impl OpenFiles {
    /// Divides the daemon's limit of open files.
    pub(super) fn of(limit: u64) -> Self {
        let permits = |count: u64| {
            let count = usize::try_from(count).unwrap_or(usize::MAX);
            Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)))
        };
        let work = (limit / WORK_SHARE).clamp(WORK_MIN, WORK_MAX);
        Self {
            held: permits(limit / HELD_SHARE),
            work: permits(work / 2),
            kills: permits(work / 2),
        }
    }

    /// Returns a permit to keep a file open, or `None` if none is available.
    pub(super) fn hold(&self) -> Option<OwnedSemaphorePermit> {
        self.held.clone().try_acquire_owned().ok()
    }

    /// Waits for a permit to work on the directory of a task.
    pub(super) async fn work(&self) -> OwnedSemaphorePermit {
        self.work.clone().acquire_owned().await.expect("the semaphore is never closed")
    }

    /// Waits for a permit to kill the remaining processes of a task.
    pub(super) async fn kill(&self) -> OwnedSemaphorePermit {
        self.kills.clone().acquire_owned().await.expect("the semaphore is never closed")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raise_returns_the_previous_limit() {
        let before = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        let given = raise().unwrap();
        assert_eq!((given.soft, given.hard), before);
        assert_eq!(getrlimit(Resource::RLIMIT_NOFILE).unwrap(), (before.1, before.1));
    }

    #[test]
    fn tasks_leave_most_open_files_to_others() {
        for (limit, held, work) in
            [(0, 0, 2), (256, 64, 2), (1_024, 256, 8), (1 << 20, 1 << 18, 32)]
        {
            let files = OpenFiles::of(limit);
            let permits = [&files.held, &files.work, &files.kills].map(|it| it.available_permits());
            assert_eq!(permits, [held, work, work], "{limit}");
        }
        let unlimited = OpenFiles::of(u64::MAX);
        assert_eq!(unlimited.held.available_permits(), Semaphore::MAX_PERMITS);
    }
}
