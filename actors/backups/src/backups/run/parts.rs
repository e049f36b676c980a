//! Saves one part of a set: a dump, volumes that are mounted together, or the state of the cluster.

use std::{collections::BTreeMap, slice, sync::Arc, time::Duration};

use actors_local_volumes::local_volumes::{
    SnapshotOutcome, SnapshotProgress, SnapshotRequest, StoredSnapshot, WriterHandling,
};
use protocol::swarm::{
    BackupItem, BackupSet, BackupSnapshot, SavedGroup, SavedVolume, SnapshotItem, SnapshotReport,
    backup_item::Kind, backup_policy::Writers,
};
use tokio::time::sleep;

use super::{Run, shortened};
use crate::backups::{
    context::Error,
    dump::{DumpSite, find_site},
    logic::{
        plan::{BackupPlan, PlannedDump, STATE_KEY, data_key},
        records::{self, Achievement, Failure},
        refused,
        schedule::Occasion,
    },
    traits::SavedFile,
};

/// The wait before the destination is asked again for a new snapshot.
const RECHECK_DELAY: Duration = Duration::from_secs(10);

const STOP_POLICY: &str = "the backups are set to stop the services";

/// What is saved in one attempt.
pub(super) enum Part<'p> {
    Dump(&'p PlannedDump),
    Data(&'p SavedGroup),
    State,
}

impl Part<'_> {
    pub(super) fn keys(&self) -> Vec<String> {
        match self {
            Self::Dump(dump) => vec![dump.key()],
            Self::Data(group) => group.volumes.iter().map(data_key).collect(),
            Self::State => vec![STATE_KEY.to_owned()],
        }
    }

    pub(super) fn activity(&self, plan: &BackupPlan) -> String {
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

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { cause: shortened(&error), worthless_id: None }
    }
}

/// An attempt that has begun.
pub(super) struct Saving<'s> {
    pub(super) run: &'s Run,
    pub(super) plan: &'s BackupPlan,
    pub(super) occasion: Occasion,
    pub(super) began_at: i64,
    pub(super) progress: Arc<SnapshotProgress>,
}

impl Saving<'_> {
    pub(super) async fn save(&self, part: &Part<'_>) -> Result<Achievement, Failure> {
        match part {
            Part::Dump(dump) => Ok(self.save_dump(dump).await?),
            Part::Data(group) => self.save_data(group, &part.keys()).await,
            Part::State => Ok(self.save_state().await?),
        }
    }

    async fn save_dump(&self, dump: &PlannedDump) -> Result<Achievement, Error> {
        let Run { context, leader, policy, repository, .. } = self.run;
        let DumpSite::Task(task_id) = find_site(&context.store.view(), dump)? else {
            let reason = format!("{}: {} is stopped", dump.name, dump.service);
            return Ok(Achievement {
                omissions: [(dump.key(), reason)].into(),
                ..Default::default()
            });
        };

        let limit = Duration::from_secs(policy.dump_timeout_seconds);
        let output =
            context.start_dump(leader.clone(), task_id, dump.command.clone(), limit).await?;
        let saved = context.storage.save_file(repository, &dump.name, output).await;

        Ok(self.saved_file(saved.map_err(refused)?, Kind::Dump, dump.key(), &dump.name))
    }

    async fn save_state(&self) -> Result<Achievement, Error> {
        let Run { context, repository, .. } = self.run;
        let view = context.store.view();
        let expired_ids = view.all_states::<BackupSet>().flat_map(|set| set.expired_ids).collect();
        let saved = context.storage.save_state(repository, view).await.map_err(refused)?;

        context.deletable_ids.send_replace(expired_ids);
        Ok(self.saved_file(saved, Kind::State, STATE_KEY.to_owned(), STATE_KEY))
    }

    fn saved_file(&self, saved: SavedFile, kind: Kind, key: String, label: &str) -> Achievement {
        let SavedFile { snapshot_id, path, bytes } = saved;
        let snapshot = BackupSnapshot {
            id: snapshot_id,
            taken_at: self.began_at,
            bytes,
            items: vec![SnapshotItem { kind: kind.into(), key, label: label.to_owned(), path }],
            ..Default::default()
        };

        Achievement { snapshot: Some(snapshot), ..Default::default() }
    }

    async fn save_data(&self, group: &SavedGroup, keys: &[String]) -> Result<Achievement, Failure> {
        let Run { context, policy, due, repository, .. } = self.run;
        let writers = match (policy.writers(), self.occasion) {
            (Writers::Pause, Occasion::Interval) => WriterHandling::BriefPause,
            (Writers::Pause, Occasion::Night) => WriterHandling::PauseOrStop,
            (Writers::Live, _) => WriterHandling::KeepRunning,
            (Writers::Stop, Occasion::Night) => WriterHandling::Stop,
            (Writers::Stop, Occasion::Interval) => WriterHandling::Postpone,
        };

        let request = SnapshotRequest {
            group: group.clone(),
            writers,
            password: repository.keys.password_of(&due.repository),
            parent_id: self.run.find_parent(keys).await,
            server: context.server_of(repository.clone()),
            progress: self.progress.clone(),
        };
        let SnapshotOutcome { snapshot, obstacle, omissions } =
            context.volume_calls().save_snapshot(request).await?;

        let obstacle =
            if policy.writers() == Writers::Stop { Some(STOP_POLICY.to_owned()) } else { obstacle };
        let omission_of =
            |volume: &SavedVolume| Some((data_key(volume), omissions.get(&volume.name)?.clone()));
        let omissions = BTreeMap::from_iter(group.volumes.iter().filter_map(omission_of));
        let Some(stored) = snapshot else {
            return Ok(Achievement { obstacle, omissions, ..Default::default() });
        };

        self.check_report(&stored.report, group).await?;
        Ok(Achievement {
            paused_milliseconds: stored.pause.as_millis().try_into().unwrap_or(u64::MAX),
            snapshot: Some(self.snapshot_of_data(stored, group, &omissions)),
            obstacle,
            omissions,
        })
    }

    /// Fails unless a node has reported a new and complete snapshot that the repository has. With a false report, a node could
    /// otherwise have the leader delete the real snapshots, as defective or as outdated ones.
    async fn check_report(
        &self,
        report: &SnapshotReport,
        group: &SavedGroup,
    ) -> Result<(), Failure> {
        let Run { context, due, .. } = self.run;
        if records::is_known(&context.store.view(), &due.repository, &report.id) {
            let node = &group.node_name;
            let cause = format!("node {node} has reported an earlier snapshot as new");
            return Err(refused(cause).into());
        }

        let outcome = if report.defect.is_empty() {
            self.check_is_stored(&report.id).await
        } else {
            Err(refused(&report.defect))
        };
        outcome.map_err(|error| Failure { worthless_id: Some(report.id.clone()), ..error.into() })
    }

    /// A snapshot that has interrupted tasks is not repeated before the next night, so one failed login must not cost it.
    async fn check_is_stored(&self, id: &String) -> Result<(), Error> {
        let Run { context, repository, .. } = self.run;
        let check = || context.storage.check_snapshots(repository, slice::from_ref(id));

        let mut outcome = check().await;
        if outcome.is_err() && self.progress.has_interrupted() {
            sleep(RECHECK_DELAY).await;
            outcome = check().await;
        }
        outcome.map_err(refused)
    }

    fn snapshot_of_data(
        &self,
        stored: StoredSnapshot,
        group: &SavedGroup,
        omissions: &BTreeMap<String, String>,
    ) -> BackupSnapshot {
        let StoredSnapshot { report, volumes, .. } = stored;
        let item_of = |(volume, path): (&SavedVolume, String)| SnapshotItem {
            kind: Kind::Data.into(),
            key: data_key(volume),
            label: self.plan.labels.of(volume),
            path,
        };
        let items = Vec::from_iter(volumes.iter().zip(report.paths).map(item_of));

        // A restore would otherwise miss an item that has never had data.
        let has_data = |item: &BackupItem| {
            let is_omitted = !item.omission.is_empty() || omissions.contains_key(&item.key);
            item.kind() == Kind::Data && (item.saved_at > 0 || !is_omitted)
        };
        let others = self.run.stored_set().items.into_iter().filter(has_data).map(|item| item.key);
        let mut keys_of_set =
            Vec::from_iter(others.chain(items.iter().map(|item| item.key.clone())));
        keys_of_set.sort();
        keys_of_set.dedup();

        BackupSnapshot {
            id: report.id,
            taken_at: self.began_at,
            bytes: report.bytes.into_iter().fold(0, u64::saturating_add),
            items,
            uses: self.plan.uses_around(group),
            group: Some(SavedGroup { volumes, ..group.clone() }),
            keys_of_set,
            ..Default::default()
        }
    }
}

impl Run {
    /// Returns the ID of the last snapshot of some items, unless the repository has lost it: restic would then fail for ever.
    async fn find_parent(&self, keys: &[String]) -> Option<String> {
        let earlier = records::snapshots_of(&self.context.store.view(), &self.due.repository);
        let has_same_data =
            |one: &BackupSnapshot| one.items.iter().any(|item| keys.contains(&item.key));
        let parent = earlier.into_iter().find(has_same_data)?;

        // Asking costs a login, so a recent snapshot is trusted until an attempt fails.
        let is_recent = self.context.now() - parent.taken_at < 2 * self.policy.interval();
        let has_failed = self.stored_set().failed_items().any(|item| keys.contains(&item.key));
        if has_failed || !is_recent {
            let ids = slice::from_ref(&parent.id);
            self.context.storage.check_snapshots(&self.repository, ids).await.ok()?;
        }
        Some(parent.id)
    }
}
