//! The task that looks at the timer again and again, and takes the next step.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use actors_state::store::{Store, View};
use protocol::{
    objects::Node,
    release::{NodeProgram, ReleaseAge},
    swarm::{BackupImport, BackupList, ImportedDump, InitBackupsRequest},
    wire::{NodeRole, node_status::State},
};
use tokio::{
    fs,
    time::{Instant, sleep},
};
use tonic::{Code, Status};

use crate::{
    dumps,
    keys::OldRepository,
    leader::{GrpcCalls, Leader},
    obstacle::Obstacle,
    policy, progress, script,
    settings::{self, Settings},
    units,
};

/// The pause between two steps doubles while nothing changes.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// After this time, unchanged settings are read and tried again. Frequent failed logins could make the backup server ban
/// this one, which would end the backups of the script too.
const RETRY_PERIOD: Duration = Duration::from_secs(15 * 60);

const DEFAULT_SOCKET: &str = "/var/run/swarmd.sock";

const KEEP_RECOVERY_FILE: &str =
    "Run `swarmctl backup recovery-file FILE`, and keep that file outside the cluster";

/// The import on one manager.
#[derive(Clone)]
pub struct BackupImporter {
    pub node_id: String,
    pub store: Store,
    /// The control socket of this daemon.
    pub socket: PathBuf,
    /// Returns the services of this manager, once it serves them.
    pub calls: Arc<dyn Fn() -> Option<GrpcCalls> + Send + Sync>,
}

/// Why a step has not ended the timer.
#[derive(Debug, thiserror::Error)]
enum Delay {
    #[error(transparent)]
    Obstacle(#[from] Obstacle),
    /// The leader is absent or still runs release 0.6, so it cannot store a report either.
    #[error(transparent)]
    Leader(#[from] Status),
}

/// One reading of the settings.
struct Reading {
    at: Instant,
    file_modified: Option<SystemTime>,
    /// Whether the script calls this daemon, and not another one on the same machine, such as that of `swarmd dev`.
    is_for_this_daemon: bool,
    job: Result<NightlyJob, Obstacle>,
}

/// What the script does each night.
struct NightlyJob {
    settings: Settings,
    dumps: Vec<ImportedDump>,
    repository: Result<OldRepository, Obstacle>,
    /// Why its import has failed, with the destination that the cluster had then.
    refusal: Option<(String, Obstacle)>,
}

impl BackupImporter {
    /// Runs until the future is dropped. Without a settings file, it only looks for one.
    pub async fn run(self) {
        let mut reading = None;
        let mut pause = PAUSE_MIN;

        loop {
            let report = self.stored_report();
            if let Err(error) = Box::pin(self.step(&mut reading)).await {
                tracing::debug!(%error, "import of backups is delayed");
            }

            sleep(pause).await;
            pause =
                if self.stored_report() == report { PAUSE_MAX.min(2 * pause) } else { PAUSE_MIN };
        }
    }

    fn stored_report(&self) -> Option<String> {
        self.store.view().state::<BackupImport>(&self.node_id).map(|report| report.obstacle)
    }

    async fn step(&self, reading: &mut Option<Reading>) -> Result<(), Delay> {
        self.refresh(reading).await;
        let Some(leader) = (self.calls)().map(Leader) else { return Ok(()) };

        let Some(reading) = reading.as_mut().filter(|reading| reading.is_for_this_daemon) else {
            return self.finish(&leader).await;
        };
        if !units::is_timer_enabled().await? {
            return self.finish(&leader).await;
        }

        let outcome = match &mut reading.job {
            Ok(job) => self.replace(job, &leader).await,
            Err(obstacle) => Err(obstacle.clone().into()),
        };
        match outcome {
            Err(Delay::Obstacle(Obstacle(reason))) => Ok(self.report(&leader, reason).await?),
            Ok(()) | Err(Delay::Leader(_)) => outcome,
        }
    }

    /// Reads the settings if they are new, or were last read long ago.
    async fn refresh(&self, reading: &mut Option<Reading>) {
        let file = settings::path();
        let Ok(metadata) = fs::metadata(&file).await else {
            *reading = None;
            return;
        };

        let file_modified = metadata.modified().ok();
        let is_fresh = |last: &Reading| {
            last.file_modified == file_modified && last.at.elapsed() < RETRY_PERIOD
        };
        if reading.as_ref().is_some_and(is_fresh) {
            return;
        }

        let settings = Settings::read(&file).await;
        let named_socket =
            settings.as_ref().ok().and_then(|settings| settings.value("SWARM_SOCKET"));
        let is_for_this_daemon =
            is_same_file(named_socket.unwrap_or(DEFAULT_SOCKET), &self.socket).await;

        // Something else than the timer may start the script, so this does not depend on it.
        if is_for_this_daemon && let Err(error) = script::adapt_installed().await {
            tracing::warn!(%error, "cannot adapt swarm-backup: add --live to BACKUP_FLAGS if that has no --stop or --pause");
        }

        let job = async { NightlyJob::of(settings?).await }.await;
        *reading = Some(Reading { at: Instant::now(), file_modified, is_for_this_daemon, job });
    }

    /// Imports what the cluster lacks, and disables the timer once the cluster has made the same backups.
    async fn replace(&self, job: &mut NightlyJob, leader: &Leader) -> Result<(), Delay> {
        let mut list = leader.list().await?;
        let view = self.store.view();
        if view.node(&self.node_id.as_str().into()).is_none() {
            return Err(Status::unavailable("this manager has not read its log yet").into());
        }

        let has_destination = !list.destination.is_empty();
        let is_same =
            job.repository.as_ref().is_ok_and(|repository| repository.is_at(&list.destination));
        if has_destination && !is_same {
            let reason = "the cluster has another destination, so nothing was imported. Check that \
                          `swarmctl backup ls` lists all your data and dumps";
            return Err(Obstacle(reason.to_owned()).into());
        }

        if !has_destination || !progress::new_dumps(&list, &job.dumps).is_empty() {
            check_upgraded(&view)?;
            job.import_unless_refused(leader, &list, &view).await?;
            tracing::info!("imported the settings of swarm-backup");
            list = leader.list().await?;
        }

        let imported = "its settings are imported, and it ends";
        let mut dumps = job.dumps.clone();
        dumps.retain(|dump| !has_own_dump(&view, &dump.service));
        if let Some(gap) = progress::first_gap(&list, &dumps) {
            let reason =
                format!("{imported} once the cluster has saved {gap}. {KEEP_RECOVERY_FILE}");
            return Err(Obstacle(reason).into());
        }

        // The report makes a restarted daemon finish the work.
        if self.stored_report().is_none() {
            self.report(leader, format!("{imported} now. {KEEP_RECOVERY_FILE}")).await?;
        }
        units::disable_timer().await?;
        tracing::info!(
            "disabled swarm-backup.timer, because the cluster makes its own backups. {KEEP_RECOVERY_FILE}"
        );
        self.finish(leader).await
    }

    async fn report(&self, leader: &Leader, reason: String) -> Result<(), Status> {
        if self.stored_report().as_ref() != Some(&reason) {
            leader.report(&self.node_id, Some(reason)).await?;
        }
        Ok(())
    }

    /// Withdraws the report about a timer that is off. A cluster without backups of its own keeps expecting those of the
    /// script, so that their end is noticed.
    async fn finish(&self, leader: &Leader) -> Result<(), Delay> {
        // The last run sets `--backup-due` again at its end.
        if self.stored_report().is_none() || units::is_script_running().await? {
            return Ok(());
        }

        if progress::is_writing(&leader.list().await?) {
            leader.expect_no_script().await?;
        }
        Ok(leader.report(&self.node_id, None).await?)
    }
}

impl NightlyJob {
    /// Fails if the script does something that the cluster would not do with any destination.
    async fn of(settings: Settings) -> Result<Self, Obstacle> {
        settings.check_is_ordinary()?;
        units::check_service().await?;

        let dumps = dumps::of_settings(&settings)?;
        let repository = OldRepository::find(&settings).await;
        Ok(Self { settings, dumps, repository, refusal: None })
    }

    async fn import_unless_refused(
        &mut self,
        leader: &Leader,
        list: &BackupList,
        view: &View,
    ) -> Result<(), Delay> {
        if let Some((destination, obstacle)) = &self.refusal
            && *destination == list.destination
        {
            return Err(obstacle.clone().into());
        }

        let outcome = self.import(leader, list, view).await;
        if let Err(Delay::Obstacle(obstacle)) = &outcome {
            self.refusal = Some((list.destination.clone(), obstacle.clone()));
        }
        outcome
    }

    /// If the user has set up the same destination already, only the dumps are added.
    async fn import(&self, leader: &Leader, list: &BackupList, view: &View) -> Result<(), Delay> {
        let (candidates, policy) = if list.destination.is_empty() {
            let repository = self.repository.as_ref().map_err(Obstacle::clone)?;
            let managers =
                view.nodes().filter(|node| node.role == i32::from(NodeRole::Manager)).count();
            let policy = policy::of_settings(&self.settings, units::read_night().await?)?;

            (repository.candidate_keys(&self.settings, managers).await?, Some(policy))
        } else {
            (vec![leader.keys().await?], None)
        };

        for keys in candidates {
            let imported_dumps = progress::new_dumps(list, &self.dumps);
            let request =
                InitBackupsRequest { keys: Some(keys), policy: policy.clone(), imported_dumps };

            match leader.init(request).await {
                Ok(()) => return Ok(()),
                Err(status) if is_about_leader(&status) => return Err(status.into()),
                Err(status) => tracing::warn!(
                    error = status.message(),
                    "cannot import the settings of swarm-backup"
                ),
            }
        }

        // The error is only for admins.
        let reason = "the leader cannot use its repository. Remove the cause that `journalctl -u swarmd \
                      --grep swarm-backup` shows there; the import is tried again every 15 minutes";
        Err(Obstacle(reason.to_owned()).into())
    }
}

fn is_about_leader(status: &Status) -> bool {
    [Code::Unimplemented, Code::Unavailable].contains(&status.code())
}

/// Whether the compose file of a service has a dump, which replaces the imported ones.
fn has_own_dump(view: &View, service: &str) -> bool {
    let compose = view.service_named(service).and_then(|service| service.spec.compose.as_deref());

    compose.is_some_and(|compose| !compose.dump_command.is_empty())
}

/// A node of release 0.6 cannot make snapshots, so the first backup would fail.
fn check_upgraded(view: &View) -> Result<(), Obstacle> {
    let is_old = |node: &Node| {
        node.program() == NodeProgram::Swarmd(ReleaseAge::Previous)
            && node.status.state() != State::Down
    };

    if !view.is_upgraded() || view.nodes().any(|node| is_old(node)) {
        let reason =
            "its settings are imported once all nodes are upgraded. Run `swarmctl node upgrade`";
        return Err(Obstacle(reason.to_owned()));
    }
    Ok(())
}

async fn is_same_file(first: impl AsRef<Path>, second: &Path) -> bool {
    match (fs::canonicalize(first).await, fs::canonicalize(second).await) {
        (Ok(first), Ok(second)) => first == second,
        _ => false,
    }
}
