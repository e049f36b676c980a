//! Has a node store a group as a snapshot of restic, for the backups that the cluster makes by itself.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use actors_sessions::{exec::HoldLease, node_calls::SendMode};
use protocol::{
    backups::BRIEF_PAUSE_MAX,
    release::{NodeProgram, ReleaseAge},
    swarm::{
        BackupOmission, LocalVolume, SavedGroup, SavedVolume, SnapshotOrder, SnapshotReport,
        snapshot_order::Writers,
    },
};
use tokio::time::sleep;

use super::{
    relay::{NodeReport, RepositoryServer, SnapshotProgress},
    save::reach_of_stop,
};
use crate::{
    control::Error,
    local_volumes::{
        calls::VolumeCalls,
        logic::{
            backup::catalog,
            group::VolumeGroup,
            pause::{check_stoppable, obstacle_to_pause},
            refused,
        },
    },
};

/// The longest pause at night.
const LONG_PAUSE_MAX: Duration = Duration::from_secs(30);

/// How often a pause is tried while its obstacle is a passing one, and the delay between two attempts.
const PAUSE_ATTEMPTS: u32 = 3;
const PAUSE_RETRY_DELAY: Duration = Duration::from_secs(3);

/// The length of the ID of a snapshot, in hexadecimal digits.
const SNAPSHOT_ID_LENGTH: usize = 64;

/// The most bytes of a text from a node that the leader stores.
const NODE_TEXT_BYTES_MAX: usize = 4096;

/// What a snapshot may do to the tasks that write to its data.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum WriterHandling {
    BriefPause,
    /// A longer pause, or else a stop.
    PauseOrStop,
    Stop,
    KeepRunning,
    /// They may only be stopped, and not now. The node just says which volumes a backup would leave out.
    Postpone,
}

/// The order to save a group.
pub struct SnapshotRequest {
    /// As the inventory lists it.
    pub group: SavedGroup,
    pub writers: WriterHandling,
    /// That of the repository.
    pub password: String,
    /// The last snapshot of the group.
    pub parent_id: Option<String>,
    pub server: RepositoryServer,
    pub progress: Arc<SnapshotProgress>,
}

/// What has become of a group.
#[derive(Debug, Default)]
pub struct SnapshotOutcome {
    /// `None` if it has to wait for the night, or if all its volumes are left out.
    pub snapshot: Option<StoredSnapshot>,
    /// Why a brief pause is not enough for it.
    pub obstacle: Option<String>,
    /// Why a complete backup may lack some of its volumes, by their names.
    pub omissions: BTreeMap<String, String>,
}

/// A snapshot that a node has reported. It is worthless if its report names a defect.
#[derive(Debug)]
pub struct StoredSnapshot {
    pub report: SnapshotReport,
    /// In the order of the paths of the report.
    pub volumes: Vec<SavedVolume>,
    pub pause: Duration,
}

/// The answer of a node to one order.
enum OrderOutcome {
    Stored(StoredSnapshot),
    Prevented { obstacle: String, is_passing: bool },
}

/// A request whose copies are found.
struct GroupSnapshot<'s> {
    calls: &'s VolumeCalls,
    request: &'s SnapshotRequest,
    copies: Vec<LocalVolume>,
    lease: &'s HoldLease,
}

impl VolumeCalls {
    /// Saves all volumes of a group at one instant. Fails without a snapshot if any of them has lost its data.
    pub async fn save_snapshot(
        mut self,
        request: SnapshotRequest,
    ) -> Result<SnapshotOutcome, Error> {
        let SavedGroup { node_id, node_name, with_project_paths, .. } = &request.group;
        let names = request.group.names();
        let lease = self.lease(names.first().ok_or_else(Error::incomplete)?)?;

        if let Some(omissions) = catalog::of_absent_node(&self.store.view(), &request.group) {
            let omissions = tolerate(&request.group, omissions)?;
            return Ok(SnapshotOutcome { omissions, ..Default::default() });
        }
        if self.store.view().node_program(node_id) == NodeProgram::Swarmd(ReleaseAge::Previous) {
            return Err(refused(format!("node {node_name} runs an earlier release: upgrade it")));
        }

        let is_live = request.writers == WriterHandling::KeepRunning;
        let mode = if is_live { SendMode::Live } else { SendMode::Exact };
        let found = self.find_savable(node_id, names, *with_project_paths, mode).await?;
        let omissions = tolerate(&request.group, found.omissions)?;
        if found.copies.is_empty() {
            return Ok(SnapshotOutcome { omissions, ..Default::default() });
        }

        let work =
            GroupSnapshot { calls: &self, request: &request, copies: found.copies, lease: &lease };
        Ok(SnapshotOutcome { omissions, ..Box::pin(work.save()).await? })
    }
}

/// Returns the messages of some omissions by the names of their volumes. Fails if a service needs such a volume.
fn tolerate(
    group: &SavedGroup,
    omissions: Vec<BackupOmission>,
) -> Result<BTreeMap<String, String>, Error> {
    let mut messages = BTreeMap::new();

    for omission in omissions {
        let is_meant = |volume: &&SavedVolume| {
            let source = volume.project_path().map_or(&volume.name, |path| &path.path);
            *source == omission.source
        };
        let is_needed =
            omission.is_failure || (omission.is_project_path && !omission.is_dispensable);

        match group.volumes.iter().find(is_meant) {
            Some(volume) if !is_needed => messages.insert(volume.name.clone(), omission.message),
            Some(_) | None => return Err(refused(format!("cannot save {}", omission.message))),
        };
    }
    Ok(messages)
}

impl GroupSnapshot<'_> {
    async fn save(&self) -> Result<SnapshotOutcome, Error> {
        let pause_max = match self.request.writers {
            WriterHandling::BriefPause => BRIEF_PAUSE_MAX,
            WriterHandling::PauseOrStop => LONG_PAUSE_MAX,
            WriterHandling::Postpone => return Ok(SnapshotOutcome::default()),
            WriterHandling::Stop => {
                let snapshot = Some(self.save_in_stop().await?);
                return Ok(SnapshotOutcome { snapshot, ..Default::default() });
            }
            WriterHandling::KeepRunning => {
                let snapshot = Some(self.save_without_pause(Writers::Running).await?);
                return Ok(SnapshotOutcome { snapshot, ..Default::default() });
            }
        };

        let may_stop = self.request.writers == WriterHandling::PauseOrStop;
        let (snapshot, obstacle) = match self.save_in_pause(pause_max).await? {
            OrderOutcome::Stored(snapshot) => {
                let seconds = snapshot.pause.as_secs();
                let is_long = snapshot.pause > BRIEF_PAUSE_MAX;
                (Some(snapshot), is_long.then(|| format!("its copy needs a pause of {seconds} s")))
            }
            OrderOutcome::Prevented { obstacle, .. } if may_stop => {
                (Some(self.save_in_stop().await?), Some(obstacle))
            }
            OrderOutcome::Prevented { obstacle, .. } => (None, Some(obstacle)),
        };
        Ok(SnapshotOutcome { snapshot, obstacle, ..Default::default() })
    }

    fn users(&self) -> Result<VolumeGroup, Error> {
        let SavedGroup { node_id, with_project_paths, .. } = &self.request.group;
        let reach = reach_of_stop(*with_project_paths);

        VolumeGroup::reaching(&self.calls.store.view(), &self.copies[0].name, node_id, reach)
    }

    async fn save_in_pause(&self, pause_max: Duration) -> Result<OrderOutcome, Error> {
        let mut attempts_left = PAUSE_ATTEMPTS;

        loop {
            let view = self.calls.store.view();
            let users = self.users()?;
            users.check_free(&view)?;
            if let Some(obstacle) = obstacle_to_pause(&view, &users, &self.copies) {
                return Ok(OrderOutcome::Prevented { obstacle, is_passing: false });
            }

            attempts_left -= 1;
            let outcome = self.order(Writers::Paused, pause_max).await?;
            let is_passing = matches!(outcome, OrderOutcome::Prevented { is_passing: true, .. });
            if !is_passing || attempts_left == 0 {
                return Ok(outcome);
            }
            sleep(PAUSE_RETRY_DELAY).await;
        }
    }

    async fn save_in_stop(&self) -> Result<StoredSnapshot, Error> {
        let users = self.users()?;
        check_stoppable(&self.calls.store.view(), &self.copies)?;

        self.request.progress.note_interruption();
        let saving = self.save_without_pause(Writers::Stopped);
        self.calls.while_stopped(&users, self.lease, saving).await
    }

    async fn save_without_pause(&self, writers: Writers) -> Result<StoredSnapshot, Error> {
        match self.order(writers, Duration::ZERO).await? {
            OrderOutcome::Stored(snapshot) => Ok(snapshot),
            OrderOutcome::Prevented { obstacle, .. } => Err(self.node_error(&obstacle)),
        }
    }

    async fn order(&self, writers: Writers, pause_max: Duration) -> Result<OrderOutcome, Error> {
        let SnapshotRequest { group, password, parent_id, server, progress, .. } = self.request;
        let order = SnapshotOrder {
            volumes: self.copies.clone(),
            writers: writers.into(),
            pause_max_milliseconds: pause_max.as_secs() * 1000,
            password: password.clone(),
            parent_id: parent_id.clone().unwrap_or_default(),
        };

        let work = async {
            let mut call = self
                .calls
                .call_with_relay(&group.node_id, order, server.clone(), self.lease, progress)
                .await?;

            let Some(NodeReport::Pause(capture)) = call.next_report().await? else {
                return Err(self.node_error("it has not reported on the pause"));
            };
            let pause = Duration::from_millis(capture.paused_milliseconds);
            if pause > BRIEF_PAUSE_MAX {
                progress.note_interruption();
            }
            if !capture.obstacle.is_empty() {
                let obstacle = shortened(&capture.obstacle).to_owned();
                return Ok(OrderOutcome::Prevented { obstacle, is_passing: capture.is_passing });
            }

            let Some(NodeReport::Snapshot(report)) = call.next_report().await? else {
                return Err(self.node_error("it has not reported its snapshot"));
            };
            self.accept(report, pause).map(OrderOutcome::Stored)
        };
        self.calls.while_leased(self.lease, work).await
    }

    /// Checks the report of a node, whose ID and paths later become arguments of restic.
    fn accept(&self, mut report: SnapshotReport, pause: Duration) -> Result<StoredSnapshot, Error> {
        // restic also accepts capital letters, with which one snapshot would have several IDs in the record.
        let is_id = report.id.len() == SNAPSHOT_ID_LENGTH
            && report.id.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
        let covers_all = [report.paths.len(), report.bytes.len()] == [self.copies.len(); 2];
        let has_usable_paths = report.paths.iter().all(|path| path.len() <= NODE_TEXT_BYTES_MAX);
        let lacks_volumes = !covers_all && report.defect.is_empty();
        if !is_id || !has_usable_paths || lacks_volumes {
            return Err(self.node_error("its report of the snapshot is invalid"));
        }
        report.defect = shortened(&report.defect).to_owned();

        let entry = |(position, (copy, bytes)): (usize, (&LocalVolume, &u64))| SavedVolume {
            name: copy.name.clone(),
            users: self.users_before_upload(&copy.name),
            copy: Some(copy.clone()),
            archive_bytes: *bytes,
            archive_id: format!("{:.16}-{position}", report.id),
        };
        let volumes = self.copies.iter().zip(&report.bytes).enumerate().map(entry).collect();
        Ok(StoredSnapshot { report, volumes, pause })
    }

    /// Nothing holds a volume during its upload, so its users may have moved by now. They tell the copies of replicas apart.
    fn users_before_upload(&self, volume: &str) -> Vec<String> {
        let planned = self.request.group.volumes.iter().find(|planned| planned.name == volume);
        planned.map(|planned| planned.users.clone()).unwrap_or_default()
    }

    fn node_error(&self, cause: &str) -> Error {
        refused(format!("node {}: {cause}", self.request.group.node_name))
    }
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(NODE_TEXT_BYTES_MAX)]
}
