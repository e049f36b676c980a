//! What the actor and the calls of clients work with, and the steps that they share.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

pub(super) use actors_control::control::Error;
use actors_local_volumes::local_volumes::{RepositoryServer, SnapshotProgress, VolumeCalls};
use actors_runtime::environment::Environment;
use actors_sessions::exec::ExecBrokerHandle;
use actors_state::store::{Store, TransactError, Transaction};
use futures_util::{StreamExt, TryStreamExt};
use protocol::{
    id::Id,
    objects::unix_nanos,
    swarm::{BackupKeys, RestoreJob},
};
use rand::rngs::StdRng;
use tokio::{sync::watch, time::sleep};

use super::{
    logic::{self, plan::BackupPlan, records, refused},
    traits::{BackupError, Repository, SharedBackupStorage},
};

/// How often the progress of a long step is stored.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);

/// How many records one transaction writes at most.
pub(super) const RECORDS_PER_TRANSACTION: usize = 50;

const NANOS_PER_MILLISECOND: i64 = 1_000_000;
const MIB: u64 = 1 << 20;

/// The leader's means for backups. Clones share them.
#[derive(Clone)]
pub struct BackupContext {
    pub(super) store: Store,
    pub(super) broker: ExecBrokerHandle,
    pub(super) storage: SharedBackupStorage,
    environment: Environment,
    /// Counts the generators of random numbers, so that no two are equal.
    generators: Arc<AtomicU64>,
    /// The snapshots that had expired when this leader last saved the state of the cluster. The record at the destination
    /// still lists the others, and a cluster that is rebuilt from that record needs them.
    pub(super) deletable_ids: watch::Sender<BTreeSet<String>>,
    /// Making it reads all services for each volume, so it is kept until the store has changed.
    plan: watch::Sender<Option<Arc<BackupPlan>>>,
}

impl BackupContext {
    /// No other context may have the random numbers of `environment`.
    pub fn new(
        store: Store,
        broker: ExecBrokerHandle,
        storage: SharedBackupStorage,
        environment: Environment,
    ) -> Self {
        Self {
            store,
            broker,
            storage,
            environment,
            generators: Arc::default(),
            deletable_ids: watch::Sender::default(),
            plan: watch::Sender::default(),
        }
    }

    /// Returns what the backups should contain, as of the last call of [`Self::forget_plan`] or later.
    pub(super) fn plan(&self) -> Arc<BackupPlan> {
        if let Some(kept) = self.plan.borrow().clone() {
            return kept;
        }

        let view = self.store.view();
        let plan = Arc::new(BackupPlan::of(&view, &logic::settings(&view).unwrap_or_default()));
        self.plan.send_replace(Some(plan.clone()));
        plan
    }

    pub(super) fn forget_plan(&self) {
        self.plan.send_replace(None);
    }

    pub(super) fn now(&self) -> i64 {
        unix_nanos(&self.environment.clock.now()) / NANOS_PER_MILLISECOND
    }

    fn next_generator(&self) -> StdRng {
        self.environment.entropy.fork("backups", self.generators.fetch_add(1, Ordering::Relaxed))
    }

    pub(super) fn new_id(&self) -> String {
        Id::random(&mut self.next_generator()).to_string()
    }

    pub(super) fn volume_calls(&self) -> VolumeCalls {
        VolumeCalls {
            store: self.store.clone(),
            broker: self.broker.clone(),
            now: self.environment.clock.now(),
            random: self.next_generator().into(),
        }
    }

    /// Returns the way of a node's restic to a repository.
    pub(super) fn server_of(&self, repository: Repository) -> RepositoryServer {
        let storage = self.storage.clone();

        Arc::new(move |requests| {
            storage.serve(&repository, requests).map_err(|BackupError(cause)| cause).boxed()
        })
    }

    pub(super) async fn write<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Transaction) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.store.transact(change).await.map_err(|error| match error {
            TransactError::Aborted(error) => error,
            TransactError::TooLarge { .. } => refused(error),
            TransactError::NotWritten(_) | TransactError::OutcomeUnknown => {
                refused(format!("{error}: try again"))
            }
        })
    }

    /// Makes the stored sets list the present data, and deletes old restore jobs. Only the `running` sets have an activity.
    pub(super) async fn update_records(&self, running: BTreeSet<String>) -> Result<(), Error> {
        self.update_sets().await?;

        let view = self.store.view();
        let now = self.now();
        let mut idle = records::with_activity(&view);
        idle.retain(|repository| !running.contains(repository));
        let old_jobs = logic::jobs::expired(&view, now);

        for repository in idle {
            self.write(move |tx| records::edit_set(tx, &repository, |set| set.activity.clear()))
                .await?;
        }
        for id in old_jobs {
            self.write(move |tx| Ok(tx.remove_state::<RestoreJob>(&id)?)).await?;
        }
        Ok(())
    }

    /// Makes the stored sets list the present data.
    pub(super) async fn update_sets(&self) -> Result<(), Error> {
        let view = self.store.view();
        let now = self.now();
        if logic::settings(&view).is_none() {
            return Ok(());
        }

        let outdated = records::outdated_sets(&view, &self.plan(), now);
        for batch in outdated.chunks(RECORDS_PER_TRANSACTION) {
            let batch = batch.to_vec();
            self.write(move |tx| {
                batch.iter().try_for_each(|listed| records::update_set(tx, listed, now))
            })
            .await?;
        }
        Ok(())
    }

    /// Runs `work`, and meanwhile has `record` store a text with its progress. A quick step stores none.
    pub(super) async fn with_progress<T>(
        &self,
        step: &str,
        progress: &SnapshotProgress,
        record: impl Fn(&mut Transaction, String) -> Result<(), Error> + Clone + Send + 'static,
        work: impl Future<Output = T>,
    ) -> T {
        let reporting = async {
            let mut recorded = String::new();
            loop {
                sleep(PROGRESS_INTERVAL).await;

                let activity = match progress.bytes() / MIB {
                    0 => step.to_owned(),
                    mebibytes => format!("{step}: {mebibytes} MiB"),
                };
                if activity != recorded {
                    recorded.clone_from(&activity);
                    let record = record.clone();
                    self.write(move |tx| record(tx, activity)).await.ok();
                }
            }
        };

        tokio::select! {
            biased;
            result = Box::pin(work) => result,
            result = reporting => result,
        }
    }
}

/// Returns the repository of a set.
pub(super) fn repository_of(keys: &BackupKeys, name: &str) -> Repository {
    Repository { keys: keys.clone(), name: Some(name.to_owned()) }
}
