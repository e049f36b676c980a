//! Removes the directories and control groups of tasks.
//!
//! A group cannot be removed while a process in it hangs in the kernel. The directory then stays
//! with the records that name the group, and the removal of both is retried: when another task is
//! removed, and by the next daemon, which finds the directory of an unknown task.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use node_os::{blocking::spawn_blocking, error_chain::error_chain};
use node_shim::{Cgroup, TaskDirectory};
use tokio::{sync::Mutex, time::Instant};

/// How many removals are retried in one round.
const RETRIES_MAX: usize = 16;

/// The minimum time between two rounds of retries, regardless of how many tasks are removed.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Removes tasks, and retries the removal of groups that failed. Clones share the queue.
#[derive(Clone, Debug, Default)]
pub(super) struct CleanupQueue {
    // Locked only briefly, never during a removal.
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    left: VecDeque<PendingCleanup>,
    /// When the last round began, if there was one.
    last: Option<Instant>,
    /// Whether that round is still running.
    is_trying: bool,
}

impl State {
    fn push(&mut self, task: PendingCleanup) {
        if self.left.iter().all(|known| known.directory != task.directory) {
            self.left.push_back(task);
        }
    }
}

/// A task whose groups could not be removed.
#[derive(Debug)]
struct PendingCleanup {
    directory: TaskDirectory,
    groups: Vec<Cgroup>,
}

impl CleanupQueue {
    /// Removes a task whose processes have ended. Blocks. Groups that cannot be removed yet are not an error.
    pub(super) fn remove(
        &self,
        directory: &TaskDirectory,
        groups: Vec<Cgroup>,
    ) -> Result<(), node_shim::Error> {
        for group in &groups {
            group.kill();
        }
        let failures = groups.iter().filter_map(|group| Some((group, group.remove().err()?)));
        let failures = failures.inspect(|(group, error)| {
            tracing::warn!(
                group = group.directory,
                %error,
                "cgroup removal failed, retrying later"
            );
        });
        if failures.count() == 0 {
            return directory.remove();
        }
        directory.remove_unused_records()?;
        self.state.blocking_lock().push(PendingCleanup { directory: directory.clone(), groups });
        Ok(())
    }

    /// Starts a round of retries in the background, unless the last one began less than `RETRY_DELAY` ago.
    pub(super) async fn retry(&self) {
        let mut state = self.state.lock().await;
        let is_early = state.last.is_some_and(|last| last.elapsed() < RETRY_DELAY);
        if state.left.is_empty() || state.is_trying || is_early {
            return;
        }
        state.last = Some(Instant::now());
        state.is_trying = true;
        let count = state.left.len().min(RETRIES_MAX);
        let tried: Vec<_> = state.left.drain(..count).collect();
        let removal = self.clone();
        spawn_blocking(move || {
            let left: Vec<_> = tried.into_iter().filter(|task| !task.is_removed()).collect();
            let mut state = removal.state.blocking_lock();
            left.into_iter().for_each(|task| state.push(task));
            state.is_trying = false;
        });
    }
}

impl PendingCleanup {
    /// Tries once to remove the groups and the directory. Blocks. Returns whether the groups are removed.
    fn is_removed(&self) -> bool {
        self.groups.iter().for_each(Cgroup::kill_now);
        // Every group is tried, even if another one fails.
        if self.groups.iter().filter(|group| group.remove_now().is_err()).count() > 0 {
            return false;
        }
        if let Err(error) = self.directory.remove() {
            // The next daemon finds the directory.
            tracing::warn!(error = error_chain(&error), "task directory removal failed");
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn failed_removals_are_retried_once_per_second() {
        let folder = tempfile::tempdir().unwrap();
        let (task, group) = (folder.path().join("task"), folder.path().join("group"));
        fs::create_dir(&task).unwrap();
        fs::create_dir(&group).unwrap();
        // A fake group. Its files are regular files, which prevent its removal.
        fs::write(group.join("cgroup.procs"), "").unwrap();
        let tried = group.join("cgroup.kill");
        fs::write(&tried, "").unwrap();
        let directory = group.to_str().unwrap().to_owned();
        let left = PendingCleanup {
            directory: TaskDirectory::new(task.clone()),
            groups: vec![Cgroup { directory, settings: Vec::new() }],
        };
        let removal = CleanupQueue::default();
        removal.state.lock().await.push(left);
        let mut rounds = 0;
        for _ in 0..100 {
            removal.retry().await;
            sleep(Duration::from_millis(100)).await;
            while removal.state.lock().await.is_trying {
                sleep(Duration::from_millis(1)).await;
            }
            if !fs::read(&tried).unwrap().is_empty() {
                rounds += 1;
                fs::write(&tried, "").unwrap();
            }
        }
        assert!((9..=10).contains(&rounds), "{rounds} in ten seconds");
        fs::remove_file(&tried).unwrap();
        fs::remove_file(group.join("cgroup.procs")).unwrap();
        sleep(RETRY_DELAY).await;
        removal.retry().await;
        while removal.state.lock().await.is_trying {
            sleep(Duration::from_millis(1)).await;
        }
        assert!(!group.exists() && !task.exists());
    }
}
