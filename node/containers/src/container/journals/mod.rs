//! Decides when the journals of singly mounted files are saved, and whether those in a stopped container are still valid.

mod deliver;
mod record;
mod remount;
mod save;
mod single_files;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs,
    time::{Duration, SystemTime},
};

use actors_agent::agent::traits::ExecutorError;
use protocol::swarm::container_exit::Cause;
use tokio::time::sleep;

use self::{record::JournalRecord, single_files::SingleFile};
use super::TaskContainer;
use crate::observed_container::ObservedContainer;

/// The pause after a journal could not be saved. Each attempt can copy gigabytes.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The result with which a task has ended, while its journals are not saved.
#[derive(Default)]
pub(super) struct UnreportedEnd(RefCell<Option<Result<(), ExecutorError>>>);

impl TaskContainer {
    /// Records that the container runs, so that its journals are saved when it ends. The copies from its last run are
    /// deleted, because a second container must not get them too.
    pub(super) async fn expect_journals(&self) -> Result<(), ExecutorError> {
        let files = self.single_files().await?;
        let record = self.journal_record(&self.creator());
        let is_expected =
            matches!(&record, Some(JournalRecord::Unsaved(known)) if !known.is_empty());
        if files.is_empty() || is_expected {
            return Ok(());
        }

        let mut folders = BTreeMap::new();
        for SingleFile { file, target } in &files {
            folders.insert(target.clone(), file.journal_folder().path().to_owned());
        }
        self.store_journal_record(&JournalRecord::Unsaved(folders))?;

        if let Some(JournalRecord::Saved(own_journals)) = record {
            let with_own_journal =
                files.iter().filter(|file| own_journals.contains_key(&file.target));
            with_own_journal.for_each(SingleFile::forget_journals);
        }
        Ok(())
    }

    /// Whether the container has run on a singly mounted file, and its journals have not been saved since.
    pub(super) fn may_have_journals(&self) -> bool {
        matches!(self.journal_record(&self.creator()), Some(JournalRecord::Unsaved(_)))
            && !self.has_successor()
    }

    /// Whether the container has a journal whose file has changed without it.
    pub(super) async fn has_outdated_journal(&self) -> Result<bool, ExecutorError> {
        let Some(JournalRecord::Saved(times)) = self.journal_record(&self.creator()) else {
            return Ok(false);
        };

        Ok(self.single_files().await?.iter().any(|single| single.has_changed_since(&times)))
    }

    /// Marks the journals as unsaved if the container has run since their save, which happens while no daemon runs.
    pub(super) fn notice_unobserved_run(
        &self,
        container: &ObservedContainer,
    ) -> Result<(), ExecutorError> {
        let Some(last_save) = self.journal_record_time(&self.creator()) else { return Ok(()) };
        if self.may_have_journals() {
            return Ok(());
        }

        if container.started.is_some_and(|started| SystemTime::from(started) > last_save) {
            self.store_journal_record(&JournalRecord::Unsaved(BTreeMap::new()))?;
        }
        Ok(())
    }

    /// Runs a start or a wait, and saves the journals if the container has ended by then.
    ///
    /// A successor could start once the task shows its end. So until the journals are saved, this fails with a temporary
    /// error, and a later call returns the result of the operation.
    pub(crate) async fn save_journals_after(
        &self,
        operation: impl Future<Output = Result<(), ExecutorError>>,
    ) -> Result<(), ExecutorError> {
        let unreported = self.unreported_end.0.borrow().clone();
        let result = match unreported {
            Some(result) => result,
            None => operation.await,
        };

        if self.runs.has_task_ended() {
            self.unreported_end.0.replace(Some(result.clone()));
            self.save_journals().await?;
            self.unreported_end.0.take();
        } else if matches!(self.exit_cause(), Some(Cause::Crash | Cause::OutsideStop))
            && self.may_have_journals()
            && let Err(error) = Box::pin(self.download_journals()).await
        {
            // The container stays, and the end of its task tries again.
            tracing::warn!(task_id = self.task.id, %error, "journals not saved");
        }
        result
    }

    /// Saves the journals of a task that has ended. Every error is temporary, because they exist nowhere else.
    pub(crate) async fn save_journals(&self) -> Result<(), ExecutorError> {
        if !self.runs.has_task_ended() || !self.may_have_journals() {
            return Ok(());
        }
        let Err(error) = Box::pin(self.download_journals()).await else { return Ok(()) };

        sleep(RETRY_DELAY).await;
        Err(ExecutorError::Temporary(format!(
            "the journal of a mounted file is not saved: {error}; to go on without its changes, \
             remove the container with `docker rm`"
        )))
    }

    fn journal_record(&self, creator: &str) -> Option<JournalRecord> {
        JournalRecord::load(&self.node.records.journals_path(creator))
    }

    /// Returns when the record of a container was last written.
    fn journal_record_time(&self, creator: &str) -> Option<SystemTime> {
        let record = fs::metadata(self.node.records.journals_path(creator)).ok()?;
        record.modified().ok()
    }

    fn store_journal_record(&self, record: &JournalRecord) -> Result<(), ExecutorError> {
        let path = self.node.records.journals_path(&self.creator());

        record.store(&path).map_err(|error| {
            ExecutorError::Temporary(format!("cannot write {}: {error}", path.display()))
        })
    }
}
