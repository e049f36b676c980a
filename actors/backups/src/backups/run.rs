//! One run of a set: saves the items that are due, lets old snapshots expire, and cleans the repository.

use std::{slice, sync::Arc, time::Duration};

use actors_local_volumes::local_volumes::{
    SnapshotOutcome, SnapshotProgress, SnapshotRequest, StoredSnapshot, WriterHandling,
};
use actors_state::store::Transaction;
use protocol::id::NodeId;
use protocol::swarm::{
    BackupItem, BackupPolicy, BackupSet, BackupSettings, BackupSnapshot, SavedGroup, SavedVolume,
    SnapshotItem, SnapshotReport, backup_item::Kind, backup_policy::Writers,
};

use super::{
    context::{BackupContext, Error, RECORDS_PER_TRANSACTION, repository_of},
    dump::{DumpSite, find_site},
    logic::{
        self, jobs,
        plan::{BackupPlan, PlannedDump, STATE_KEY, data_key},
        records::{self, Attempt},
        refused, retention,
        schedule::{self, DueRun, Occasion},
    },
    traits::{Repository, SavedFile},
};

/// The most bytes of a failure that the record keeps.
const FAILURE_BYTES_MAX: usize = 1000;

const STOP_POLICY: &str = "the backups are set to stop the services";

/// What is saved in one attempt.
enum Part<'p> {
    Dump(&'p PlannedDump),
    Data(&'p SavedGroup),
    State,
}

impl Part<'_> {
    fn keys(&self) -> Vec<String> {
        match self {
            Self::Dump(dump) => vec![dump.key()],
            Self::Data(group) => group.volumes.iter().map(data_key).collect(),
            Self::State => vec![STATE_KEY.to_owned()],
        }
    }

    fn activity(&self, plan: &BackupPlan) -> String {
        match self {
            Self::Dump(dump) => format!("saving {}", dump.name),
            Self::Data(group) => {
                let labels =
                    Vec::from_iter(group.volumes.iter().map(|volume| plan.labels.of(volume)));
                format!("saving {} on {}", labels.join(", "), group.node_name)
            }
            Self::State => "saving the state and the images".to_owned(),
        }
    }
}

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

    let access = run.prepare().await;
    run.save_items(&access).await?;
    if access.is_ok() {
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
        let writer_id = self.settings.writer_id.clone();
        let repository = self.due.repository.clone();

        let guarded = move |tx: &mut Transaction| {
            if logic::settings(tx).is_none_or(|settings| settings.writer_id != writer_id) {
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

    /// Saves each part with a due item. The dumps come first, because the data may need a stop.
    async fn save_items(&self, access: &Result<(), Error>) -> Result<(), Error> {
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
            let is_of_night = occasion == Occasion::Night;
            let mut attempt = Attempt { keys, began_at, is_of_night, ..Default::default() };
            let progress = Arc::new(SnapshotProgress::default());
            let saving = async {
                access.clone()?;
                match &part {
                    Part::Dump(dump) => self.save_dump(dump, &mut attempt).await,
                    Part::Data(group) => {
                        self.save_data(group, occasion, &plan, &progress, &mut attempt).await
                    }
                    Part::State => self.save_state(&mut attempt).await,
                }
            };
            let outcome = self.with_progress(&part.activity(&plan), &progress, saving).await;

            attempt.has_interrupted = progress.has_interrupted();
            attempt.failure = outcome.err().map(|error| shortened(&error));
            self.record(attempt).await?;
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
        if attempt.failure.is_some() {
            // The cause can quote the output of a dump, which may have a password.
            tracing::warn!(repository, items, "backup failed, see `swarmctl backup ls`");
        } else if let Some(snapshot) = &attempt.snapshot {
            tracing::info!(repository, items, snapshot = snapshot.id, "backup stored");
        }

        self.write(move |tx, repository| records::record_attempt(tx, repository, &attempt)).await
    }

    async fn save_dump(&self, dump: &PlannedDump, attempt: &mut Attempt) -> Result<(), Error> {
        let DumpSite::Task(task_id) = find_site(&self.context.store.view(), dump)? else {
            attempt
                .omissions
                .push((dump.key(), format!("{}: {} is stopped", dump.name, dump.service)));
            return Ok(());
        };

        let limit = Duration::from_secs(self.policy.dump_timeout_seconds);
        let output = self
            .context
            .start_dump(self.leader.clone(), task_id, dump.command.clone(), limit)
            .await?;
        let saved = self
            .context
            .storage
            .save_file(&self.repository, &dump.name, output)
            .await
            .map_err(refused)?;

        attempt.snapshot = Some(snapshot_of_file(saved, Kind::Dump, &dump.name, attempt));
        Ok(())
    }

    async fn save_state(&self, attempt: &mut Attempt) -> Result<(), Error> {
        let view = self.context.store.view();
        let expired_ids = view.all_states::<BackupSet>().flat_map(|set| set.expired_ids).collect();
        let saved =
            self.context.storage.save_state(&self.repository, view).await.map_err(refused)?;

        self.context.deletable_ids.send_replace(expired_ids);
        attempt.snapshot = Some(snapshot_of_file(saved, Kind::State, STATE_KEY, attempt));
        Ok(())
    }

    async fn save_data(
        &self,
        group: &SavedGroup,
        occasion: Occasion,
        plan: &BackupPlan,
        progress: &Arc<SnapshotProgress>,
        attempt: &mut Attempt,
    ) -> Result<(), Error> {
        let writers = match (self.policy.writers(), occasion) {
            (Writers::Pause, Occasion::Interval) => WriterHandling::BriefPause,
            (Writers::Pause, Occasion::Night) => WriterHandling::PauseOrStop,
            (Writers::Live, _) => WriterHandling::KeepRunning,
            (Writers::Stop, Occasion::Night) => WriterHandling::Stop,
            (Writers::Stop, Occasion::Interval) => {
                attempt.obstacle = Some(STOP_POLICY.to_owned());
                return Ok(());
            }
        };

        let request = SnapshotRequest {
            group: group.clone(),
            writers,
            password: self.repository.keys.password_of(&self.due.repository),
            parent_id: self.find_parent(&attempt.keys).await,
            server: self.context.server_of(self.repository.clone()),
            progress: progress.clone(),
        };
        let SnapshotOutcome { snapshot, obstacle, omissions } =
            self.context.volume_calls().save_snapshot(request).await?;

        attempt.obstacle =
            if writers == WriterHandling::Stop { Some(STOP_POLICY.to_owned()) } else { obstacle };
        for volume in &group.volumes {
            attempt
                .omissions
                .extend(omissions.get(&volume.name).map(|why| (data_key(volume), why.clone())));
        }

        let Some(stored) = snapshot else { return Ok(()) };
        self.check_report(&stored.report, group, attempt).await?;

        attempt.paused_milliseconds = stored.pause.as_millis().try_into().unwrap_or(u64::MAX);
        attempt.snapshot = Some(self.snapshot_of_data(stored, group, plan, attempt));
        Ok(())
    }

    /// Returns the ID of the last snapshot of some items, unless the repository has lost it: restic would then fail for ever.
    /// Asking the repository takes a second, so a recent snapshot is trusted until an attempt fails.
    async fn find_parent(&self, keys: &[String]) -> Option<String> {
        let earlier = records::snapshots_of(&self.context.store.view(), &self.due.repository);
        let has_same_data =
            |one: &BackupSnapshot| one.items.iter().any(|item| keys.contains(&item.key));
        let parent = earlier.into_iter().find(has_same_data)?;

        let is_recent = self.context.now() - parent.taken_at < 2 * self.policy.interval();
        let has_failed = self.stored_set().failed_items().any(|item| keys.contains(&item.key));
        if has_failed || !is_recent {
            let ids = slice::from_ref(&parent.id);
            self.context.storage.check_snapshots(&self.repository, ids).await.ok()?;
        }
        Some(parent.id)
    }

    /// Fails unless a node has reported a new and complete snapshot that the repository has. With a false report, a node could
    /// otherwise have the leader delete the real snapshots, as defective or as outdated ones.
    async fn check_report(
        &self,
        report: &SnapshotReport,
        group: &SavedGroup,
        attempt: &mut Attempt,
    ) -> Result<(), Error> {
        if records::is_known(&self.context.store.view(), &self.due.repository, &report.id) {
            let node = &group.node_name;
            return Err(refused(format!("node {node} has reported an earlier snapshot as new")));
        }

        let outcome = if report.defect.is_empty() {
            let ids = slice::from_ref(&report.id);
            self.context.storage.check_snapshots(&self.repository, ids).await.map_err(refused)
        } else {
            Err(refused(&report.defect))
        };
        if outcome.is_err() {
            attempt.worthless_id = Some(report.id.clone());
        }
        outcome
    }

    fn snapshot_of_data(
        &self,
        stored: StoredSnapshot,
        group: &SavedGroup,
        plan: &BackupPlan,
        attempt: &Attempt,
    ) -> BackupSnapshot {
        let StoredSnapshot { report, volumes, .. } = stored;
        let item_of = |(volume, path): (&SavedVolume, String)| SnapshotItem {
            kind: Kind::Data.into(),
            key: data_key(volume),
            label: plan.labels.of(volume),
            path,
        };
        let items = Vec::from_iter(volumes.iter().zip(report.paths).map(item_of));

        // A restore would otherwise miss an item that has never had data.
        let has_data = |item: &BackupItem| {
            let is_omitted = !item.omission.is_empty()
                || attempt.omissions.iter().any(|(key, _)| *key == item.key);
            item.kind() == Kind::Data && (item.saved_at > 0 || !is_omitted)
        };
        let others = self.stored_set().items.into_iter().filter(has_data).map(|item| item.key);
        let mut keys_of_set =
            Vec::from_iter(others.chain(items.iter().map(|item| item.key.clone())));
        keys_of_set.sort();
        keys_of_set.dedup();

        BackupSnapshot {
            id: report.id,
            taken_at: attempt.began_at,
            bytes: report.bytes.into_iter().fold(0, u64::saturating_add),
            items,
            uses: plan.uses_around(group),
            group: Some(SavedGroup { volumes, ..group.clone() }),
            keys_of_set,
        }
    }

    async fn expire_snapshots(&self) -> Result<(), Error> {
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
    async fn clean(&self) -> Result<(), Error> {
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

fn snapshot_of_file(
    saved: SavedFile,
    kind: Kind,
    label: &str,
    attempt: &Attempt,
) -> BackupSnapshot {
    let SavedFile { snapshot_id, path, bytes } = saved;
    let item = |key: &String| SnapshotItem {
        kind: kind.into(),
        key: key.clone(),
        label: label.to_owned(),
        path: path.clone(),
    };

    BackupSnapshot {
        id: snapshot_id,
        taken_at: attempt.began_at,
        bytes,
        items: attempt.keys.iter().map(item).collect(),
        ..Default::default()
    }
}

fn shortened(error: &Error) -> String {
    let mut text = error.to_string();
    text.truncate(text.floor_char_boundary(FAILURE_BYTES_MAX));
    text
}
