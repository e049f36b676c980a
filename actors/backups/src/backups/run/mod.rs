//! One run of a set: saves the items that are due, lets old snapshots expire, and cleans the repository.

mod cleaning;
mod parts;

use std::sync::Arc;

use actors_local_volumes::local_volumes::SnapshotProgress;
use actors_state::store::Transaction;
use protocol::{
    id::NodeId,
    swarm::{
        BackupItem, BackupPolicy, BackupSet, BackupSettings, backup_item::Kind,
        backup_policy::Writers,
    },
};

use self::parts::{Part, Saving};
use super::{
    context::{BackupContext, Error, repository_of},
    logic::{
        self, destination_of,
        records::{self, Achievement, Attempt},
        refused,
        schedule::{self, DueRun, Occasion},
    },
    traits::Repository,
};

/// The most bytes of a failure that the record keeps.
const FAILURE_BYTES_MAX: usize = 1000;

struct Run {
    context: BackupContext,
    /// This manager.
    leader: NodeId,
    settings: BackupSettings,
    policy: BackupPolicy,
    due: DueRun,
    repository: Repository,
}

/// Carries out a run. Fails only if its outcome cannot be recorded.
pub(super) async fn run(
    context: BackupContext,
    leader: NodeId,
    settings: BackupSettings,
    due: DueRun,
) -> Result<(), Error> {
    let repository = repository_of(&settings.keys.clone().unwrap_or_default(), &due.repository);
    let run =
        Run { context, leader, policy: logic::policy_of(&settings), settings, due, repository };

    let preparation = run.prepare().await;
    run.save_items(&preparation).await?;
    if preparation.is_ok() {
        run.expire_snapshots().await?;
    }
    if run.due.cleans {
        run.clean().await?;
    }

    let request = run.due.request;
    run.edit_set(move |set| {
        set.finished_run = set.finished_run.max(request.unwrap_or_default());
        set.activity.clear();
    })
    .await
}

impl Run {
    fn stored_set(&self) -> BackupSet {
        self.context.store.view().state(&self.due.repository).unwrap_or_default()
    }

    /// Writes to the record, unless that now belongs to another destination.
    async fn write(
        &self,
        change: impl FnOnce(&mut Transaction, &str) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let own = self.settings.clone();
        let repository = self.due.repository.clone();

        let guarded = move |tx: &mut Transaction| {
            let present = logic::settings(tx).unwrap_or_default();
            if present.writer_id != own.writer_id
                || destination_of(&present) != destination_of(&own)
            {
                return Err(refused("the destination has changed during the backup"));
            }
            change(tx, &repository)
        };
        self.context.write(guarded).await
    }

    async fn edit_set(
        &self,
        change: impl FnOnce(&mut BackupSet) + Send + 'static,
    ) -> Result<(), Error> {
        self.write(move |tx, repository| records::edit_set(tx, repository, change)).await
    }

    async fn with_progress<T>(
        &self,
        step: &str,
        progress: &SnapshotProgress,
        work: impl Future<Output = T>,
    ) -> T {
        let repository = self.due.repository.clone();
        let record = move |tx: &mut Transaction, activity| {
            records::edit_set(tx, &repository, |set| set.activity = activity)
        };

        self.context.with_progress(step, progress, record, work).await
    }

    /// Checks the marker before anything is paused. Opening the repository takes a second, so that is done only if it is new,
    /// if it may be locked, or if tasks may have to stop.
    async fn prepare(&self) -> Result<(), Error> {
        self.context.check_write_access(&self.settings).await?;

        let set = self.stored_set();
        let may_stop = |item: &BackupItem| {
            let stops = item.is_nightly() || self.policy.writers() == Writers::Stop;
            item.kind() == Kind::Data
                && stops
                && self.due.items.get(&item.key) == Some(&Occasion::Night)
        };
        let is_needed = !set.has_repository
            || set.failed_items().next().is_some()
            || set.items.iter().any(may_stop);
        if !is_needed || self.due.items.is_empty() {
            return Ok(());
        }

        self.context.storage.open(&self.repository).await.map_err(refused)?;
        let now = self.context.now();
        self.edit_set(move |set| {
            if !set.has_repository {
                set.has_repository = true;
                set.cleaned_at = now;
            }
        })
        .await
    }

    /// Saves each part with a due item. The dumps come first, because the data may need a stop. A failure of the `preparation`
    /// is recorded for each part.
    async fn save_items(&self, preparation: &Result<(), Error>) -> Result<(), Error> {
        let plan = self.context.plan();
        let planned = plan.sets.get(&self.due.repository);

        let dumps = planned.iter().flat_map(|set| &set.dumps).map(Part::Dump);
        let data = planned.iter().flat_map(|set| &set.groups).map(Part::Data);
        let mut unplanned = self.due.items.clone();
        for part in dumps.chain(data).chain([Part::State]) {
            let keys = part.keys();
            unplanned.retain(|key, _| !keys.contains(key));
            let Some(&occasion) = keys.iter().filter_map(|key| self.due.items.get(key)).max()
            else {
                continue;
            };

            let began_at = self.context.now();
            let occasion = self.occasion_of(&part, occasion, began_at);
            let saving =
                Saving { run: self, plan: &plan, occasion, began_at, progress: Arc::default() };
            let work = async {
                preparation.clone()?;
                saving.save(&part).await
            };
            let outcome = self.with_progress(&part.activity(&plan), &saving.progress, work).await;

            let is_of_night = occasion == Occasion::Night;
            let has_interrupted = saving.progress.has_interrupted();
            self.record(Attempt { keys, began_at, is_of_night, has_interrupted, outcome }).await?;
        }

        // An item that has just left the plan must not be due again at once.
        if unplanned.is_empty() {
            return Ok(());
        }
        self.context.forget_plan();
        self.context.update_sets().await
    }

    /// The earlier parts of a run may have taken until the day, when no task may stop unasked.
    fn occasion_of(&self, part: &Part<'_>, planned: Occasion, now: i64) -> Occasion {
        let may_stop = self.due.request.is_some() || schedule::is_night(&self.policy, now);
        if matches!(part, Part::Data(_)) && !may_stop { Occasion::Interval } else { planned }
    }

    async fn record(&self, attempt: Attempt) -> Result<(), Error> {
        let repository = &self.due.repository;
        let items = attempt.keys.join(" ");
        match &attempt.outcome {
            Ok(Achievement { snapshot: Some(snapshot), .. }) => {
                tracing::info!(repository, items, snapshot = snapshot.id, "backup stored");
            }
            Ok(_) => {}
            // The cause can quote the output of a dump, which may have a password.
            Err(_) => tracing::warn!(repository, items, "backup failed, see `swarmctl backup ls`"),
        }

        self.write(move |tx, repository| records::record_attempt(tx, repository, &attempt)).await
    }
}

fn shortened(error: &Error) -> String {
    let mut text = error.to_string();
    text.truncate(text.floor_char_boundary(FAILURE_BYTES_MAX));
    text
}
