//! Pauses the containers that write to some volumes, so that a backup can copy what a power cut would leave.

pub(crate) mod control_group;
pub(crate) mod record;
mod starting_commands;
pub mod thawer;

use std::{
    fs,
    future::pending,
    path::{Path, PathBuf},
    rc::Rc,
    time::Duration,
};

use actors_agent::agent::traits::StorageError;
use nix::unistd::geteuid;
use protocol::{
    project_path::FILE_NAME,
    swarm::{FolderState, LocalVolume},
};
use time::OffsetDateTime;
use tokio::time::{Instant, sleep, timeout};

use self::{
    control_group::ControlGroup,
    starting_commands::cancel_starting_commands,
    thawer::{PauseOrder, Thawer},
};
use crate::{
    EngineVolumes, NodeEngine, RETRY_DELAY,
    mounts::{
        journal_download::UsedFile,
        journal_folder::{FileAtExit, JournalFolder},
    },
    observed_container::ObservedContainer,
    volume_writers::{Writer, list_writers},
};

/// How long a pause waits for a gap between health checks. Several containers may never have one in common.
const GAP_TIMEOUT: Duration = Duration::from_secs(30);
const GAP_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why the data of some volumes cannot be copied in a pause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// For people.
    pub reason: String,
    /// Whether it will probably be gone in a minute.
    pub is_passing: bool,
}

impl Obstacle {
    pub fn passing(reason: impl ToString) -> Self {
        Self { reason: reason.to_string(), is_passing: true }
    }

    pub fn lasting(reason: impl ToString) -> Self {
        Self { reason: reason.to_string(), is_passing: false }
    }
}

/// The writers of some volumes while they are paused. Dropping this continues them.
pub struct PausedWriters {
    node: Rc<NodeEngine>,
    volumes: Vec<LocalVolume>,
    /// All writers, in the states that they must keep until the copy is complete.
    writers: Vec<Writer>,
    /// The groups of those that were running. A container that an operator has paused stays paused.
    groups: Vec<ControlGroup>,
    thawer: Thawer,
    began: Instant,
    limit: Duration,
}

impl EngineVolumes {
    /// Waits until a pause of this length would make no writer of some volumes unhealthy. The runtime fails each health
    /// check that starts in a frozen container.
    pub async fn await_gap_between_checks(
        &self,
        volumes: &[LocalVolume],
        pause: Duration,
    ) -> Result<(), Obstacle> {
        let writers = list_writers(&self.node, volumes).await.map_err(Obstacle::passing)?;

        let gap = async {
            while is_decisive_check_near(&self.node, &writers, pause).await {
                sleep(GAP_POLL_INTERVAL).await;
            }
        };
        timeout(GAP_TIMEOUT, Box::pin(gap)).await.ok();
        Ok(())
    }

    /// Pauses the containers that write to some volumes, for at most `limit`.
    pub async fn pause_writers(
        &self,
        volumes: &[LocalVolume],
        limit: Duration,
    ) -> Result<PausedWriters, Obstacle> {
        // Only root can freeze a control group of the engine.
        if !geteuid().is_root() {
            return Err(Obstacle::lasting("the swarmd of the node does not run as root"));
        }

        let pauses = &self.node.pauses;
        pauses.end_inherited(&self.node.engine).await.map_err(Obstacle::passing)?;

        let writers = list_writers(&self.node, volumes).await.map_err(Obstacle::passing)?;
        let mut groups = Vec::new();
        for writer in writers.iter().filter(|writer| writer.state == "running") {
            groups.push(find_group(&self.node, &writer.id).await?);
        }

        let order = PauseOrder { limit, groups };
        pauses
            .begin(&order.groups)
            .map_err(|error| Obstacle::lasting(format!("cannot record the pause: {error}")))?;

        let began = Instant::now();
        let thawer = Thawer::start(&order).map_err(|error| {
            pauses.end(&order.groups);
            pauses.remove();
            Obstacle::lasting(format!("cannot start swarm-thaw: {error}"))
        })?;

        let mut paused = PausedWriters {
            node: self.node.clone(),
            volumes: volumes.to_vec(),
            writers,
            groups: order.groups,
            thawer,
            began,
            limit,
        };
        if let Err(error) = paused.thawer.await_freeze().await {
            paused.thawer.finish().await;
            return Err(Obstacle::passing(format!("cannot freeze the containers: {error}")));
        }
        Ok(paused)
    }
}

/// Ends the pause that an earlier daemon has left. Never returns, because its supervisor would start it again.
pub(crate) async fn end_inherited_pause(node: Rc<NodeEngine>) {
    while node.pauses.end_inherited(&node.engine).await.is_err() {
        sleep(RETRY_DELAY).await;
    }
    pending::<()>().await;
}

/// Whether a pause that begins now would fail the check that makes a writer unhealthy.
async fn is_decisive_check_near(node: &NodeEngine, writers: &[Writer], pause: Duration) -> bool {
    for writer in writers.iter().filter(|writer| writer.state == "running") {
        let container = ObservedContainer::look(&node.engine, &writer.id).await.ok().flatten();
        let Some(check) = container.and_then(|container| container.check) else { continue };

        if check.schedule.should_delay_pause(OffsetDateTime::now_utc(), pause) {
            return true;
        }
    }
    false
}

async fn find_group(node: &NodeEngine, container_id: &str) -> Result<ControlGroup, Obstacle> {
    let container =
        ObservedContainer::look(&node.engine, container_id).await.map_err(Obstacle::passing)?;
    let Some(running) = container.filter(ObservedContainer::is_running) else {
        return Err(Obstacle::passing("a container has ended before the pause"));
    };

    ControlGroup::find(&running.status).map_err(|error| {
        let name = &running.settings.name;
        Obstacle::lasting(format!("cannot find the control group of {name}: {error}"))
    })
}

impl PausedWriters {
    /// If a volume is a singly mounted file, copies its journals from the paused containers into a folder. Returns their paths.
    pub async fn copy_journals(
        &self,
        volume: &LocalVolume,
        folder: &Path,
    ) -> Result<Vec<PathBuf>, StorageError> {
        let Some(file) = single_file(volume) else { return Ok(Vec::new()) };
        let uncopied =
            |error| StorageError(format!("cannot copy the journal of {}: {error}", volume.name));

        let state = FileAtExit::Unchanged { modified: file.modified().map_err(uncopied)? };
        let folder = JournalFolder::new(folder.to_owned());

        let has_processes = |writer: &&Writer| matches!(&*writer.state, "running" | "paused");
        for writer in self.writers.iter().filter(has_processes) {
            for (target, _) in writer.volumes.iter().filter(|(_, name)| **name == volume.name) {
                cancel_starting_commands(&writer.id).await;

                let used = UsedFile { target: target.clone(), folder: folder.clone(), state };
                if used.save_journals(&self.node.engine, &writer.id).await.map_err(uncopied)? {
                    check_not_replaced(volume)?;
                    return Ok(folder.journals());
                }
            }
        }
        Ok(Vec::new())
    }

    /// Returns for how much longer the containers stay paused at most.
    pub fn time_left(&self) -> Duration {
        self.limit.saturating_sub(self.began.elapsed())
    }

    /// Continues the containers, if nothing was copied.
    pub async fn release(mut self) {
        self.thawer.finish().await;
    }

    /// Continues the containers, and returns for how long they were paused. Fails if any could write since the pause has
    /// begun, so that a copy is worthless.
    pub async fn thaw(mut self) -> Result<Duration, Obstacle> {
        // A container that is killed or restarted loses its group, or is thawed by its runtime.
        let are_still_frozen = self.groups.iter().all(ControlGroup::is_frozen);
        self.thawer.finish().await;
        let pause = if self.groups.is_empty() { Duration::ZERO } else { self.began.elapsed() };

        // The containers need not wait for the engine: one that has started in the pause is also listed after it.
        let writers = list_writers(&self.node, &self.volumes).await.map_err(Obstacle::passing)?;
        let was_not_frozen =
            |writer: &&Writer| !self.groups.iter().any(|group| group.container_id == writer.id);
        let others = writers.iter().filter(was_not_frozen);

        if !are_still_frozen || !others.eq(self.writers.iter().filter(was_not_frozen)) {
            return Err(Obstacle::passing(
                "a container has started, continued or ended during the copy",
            ));
        }
        Ok(pause)
    }
}

impl Drop for PausedWriters {
    fn drop(&mut self) {
        let pauses = &self.node.pauses;

        match self.thawer.has_thawed() {
            Some(true) => pauses.remove(),
            Some(false) => {
                tracing::warn!("swarm-thaw has failed, continuing the containers");
                pauses.thaw_and_remove(&self.groups);
            }
            // It thaws them when its input ends. The record stays, in case it is killed before.
            None => {}
        }
        pauses.end(&self.groups);
    }
}

/// Fails if a container may have a journal of another file than the one at the path, which that journal would damage.
fn check_not_replaced(volume: &LocalVolume) -> Result<(), StorageError> {
    if volume.project_path.as_ref().is_some_and(|path| path.state() == FolderState::Replaced) {
        return Err(StorageError(format!(
            "{} was replaced since its container started",
            volume.path
        )));
    }
    Ok(())
}

/// Returns the file of a volume or path that stands for a singly mounted file.
fn single_file(volume: &LocalVolume) -> Option<fs::Metadata> {
    let path = Path::new(&volume.path);
    let file = if volume.project_path.is_some() { path.to_owned() } else { path.join(FILE_NAME) };

    file.symlink_metadata().ok().filter(fs::Metadata::is_file)
}
