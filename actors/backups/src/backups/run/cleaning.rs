//! The end of a run: old snapshots expire, and are later deleted.

use actors_local_volumes::local_volumes::SnapshotProgress;

use super::{Run, shortened};
use crate::backups::{
    context::{Error, RECORDS_PER_TRANSACTION},
    logic::{jobs, records, refused, retention},
};

impl Run {
    pub(super) async fn expire_snapshots(&self) -> Result<(), Error> {
        let snapshots = records::snapshots_of(&self.context.store.view(), &self.due.repository);
        let expired =
            retention::expired(&self.stored_set(), &snapshots, &self.policy, self.context.now());

        for batch in expired.chunks(RECORDS_PER_TRANSACTION) {
            let ids = batch.to_vec();
            self.write(move |tx, repository| {
                let is_needed_by_restore = jobs::repositories(&jobs::open(tx)).contains(repository);
                if is_needed_by_restore { Ok(()) } else { records::expire(tx, repository, &ids) }
            })
            .await?;
        }
        Ok(())
    }

    /// Deletes the expired snapshots. The marker is read again, because the uploads may have taken hours.
    pub(super) async fn clean(&self) -> Result<(), Error> {
        let mut ids = self.stored_set().expired_ids;
        ids.retain(|id| self.context.deletable_ids.borrow().contains(id));

        let cleaning = async {
            self.context.check_write_access(&self.settings).await?;
            self.context.storage.clean_up(&self.repository, &ids).await.map_err(refused)
        };
        let outcome = self
            .with_progress("cleaning the repository", &SnapshotProgress::default(), cleaning)
            .await;

        let now = self.context.now();
        self.edit_set(move |set| match outcome {
            Ok(()) => {
                set.expired_ids.retain(|id| !ids.contains(id));
                set.cleaned_at = now;
                set.cleaning_failed_at = 0;
                set.cleaning_failure.clear();
            }
            Err(error) => {
                set.cleaning_failed_at = now;
                set.cleaning_failure = shortened(&error);
            }
        })
        .await
    }
}
