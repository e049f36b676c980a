//! Puts a repaired raft log in the place of a damaged one, which is kept as that of a former manager.
//!
//! The new log is written inside the kept folder. Moving the damaged log there is the step that decides: after a crash before
//! it, the damaged log stays, and after a crash behind it, the next start moves the new log into place.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use node_os::atomic_file::sync_folder;

use super::former_log::{copy_private_files, free_folder, numbered_folders};
use crate::state_directory::{CERTIFICATES, RAFT, RAFT_REPAIRED};

/// A replacement that has begun.
pub(crate) struct LogReplacement {
    state: PathBuf,
    kept: PathBuf,
}

impl LogReplacement {
    /// Prepares the kept folder, with the certificates without which the damaged log cannot be read.
    pub(crate) fn begin(state: &Path) -> Result<Self> {
        let replacement = Self { state: state.to_owned(), kept: free_folder(state) };

        replacement.prepare().with_context(|| replacement.failure())?;
        Ok(replacement)
    }

    fn prepare(&self) -> io::Result<()> {
        copy_private_files(&self.state.join(CERTIFICATES), &self.kept.join(CERTIFICATES))?;

        // An interrupted attempt may have left a part of its log.
        if self.new_log().exists() {
            fs::remove_dir_all(self.new_log())?;
        }
        DirBuilder::new().mode(0o700).create(self.new_log())?;
        self.sync()
    }

    /// Returns the empty folder for the new log.
    pub(crate) fn new_log(&self) -> PathBuf {
        self.kept.join(RAFT_REPAIRED)
    }

    /// Exchanges the logs, and returns the kept folder. The new log must be durable.
    pub(crate) fn finish(self) -> Result<PathBuf> {
        self.set_damaged_log_aside()
            .and_then(|()| self.move_new_log_into_place())
            .with_context(|| self.failure())?;
        Ok(self.kept)
    }

    /// Returns the replacement that a crash has interrupted between its two moves, if any.
    pub(crate) fn find_interrupted(state: &Path) -> Result<Option<Self>> {
        if state.join(RAFT).exists() {
            return Ok(None);
        }

        let folders = numbered_folders(state).context("cannot list the state directory")?;
        let mut replacements =
            folders.into_iter().map(|kept| Self { state: state.to_owned(), kept });

        Ok(replacements.find(Self::has_both_logs))
    }

    pub(crate) fn finish_interrupted(state: &Path) -> Result<()> {
        let Some(replacement) = Self::find_interrupted(state)? else { return Ok(()) };

        replacement.move_new_log_into_place().with_context(|| replacement.failure())
    }

    fn has_both_logs(&self) -> bool {
        self.kept.join(RAFT).exists() && self.new_log().exists()
    }

    fn set_damaged_log_aside(&self) -> io::Result<()> {
        fs::rename(self.state.join(RAFT), self.kept.join(RAFT))?;
        self.sync()
    }

    fn move_new_log_into_place(&self) -> io::Result<()> {
        fs::rename(self.new_log(), self.state.join(RAFT))?;
        self.sync()
    }

    fn sync(&self) -> io::Result<()> {
        sync_folder(&self.kept)?;
        sync_folder(&self.state)
    }

    fn failure(&self) -> String {
        format!("cannot replace the raft log through {}", self.kept.display())
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    /// Returns a state directory with the log `damaged`, and a replacement whose log `repaired` is written.
    fn written_replacement() -> (TempDir, LogReplacement) {
        let state = tempfile::tempdir().unwrap();
        fs::create_dir(state.path().join(CERTIFICATES)).unwrap();
        fs::create_dir(state.path().join(RAFT)).unwrap();
        fs::write(state.path().join(RAFT).join("damaged"), "").unwrap();

        let replacement = LogReplacement::begin(state.path()).unwrap();
        fs::write(replacement.new_log().join("repaired"), "").unwrap();
        (state, replacement)
    }

    #[test]
    fn crash_between_the_moves_leaves_the_repaired_log() {
        let (state, replacement) = written_replacement();
        replacement.set_damaged_log_aside().unwrap();

        LogReplacement::finish_interrupted(state.path()).unwrap();

        assert!(state.path().join(RAFT).join("repaired").exists());
        assert!(replacement.kept.join(RAFT).join("damaged").exists());
    }

    #[test]
    fn abandoned_repair_does_not_keep_a_manager_from_joining_again() {
        let (state, _abandoned) = written_replacement();
        fs::remove_dir_all(state.path().join(RAFT)).unwrap();

        LogReplacement::finish_interrupted(state.path()).unwrap();

        assert!(!state.path().join(RAFT).exists());
    }

    #[test]
    fn second_attempt_begins_with_an_empty_log() {
        let (state, _abandoned) = written_replacement();

        let second = LogReplacement::begin(state.path()).unwrap();

        assert_eq!(fs::read_dir(second.new_log()).unwrap().count(), 0);
    }
}
