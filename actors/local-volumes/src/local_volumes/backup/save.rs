//! Sends the archives of a group to the client that writes a backup.

use std::time::Duration;

use actors_placement::bindings::unfinished_restores;
use actors_sessions::{
    exec::HoldLease,
    node_calls::{SendMode, SendVolume},
};
use actors_state::store::View;
use futures_util::TryStreamExt;
use protocol::{
    id::NodeId,
    swarm::{
        BackupOmission, ListGroupsRequest, LocalVolume, ProjectPath, SaveGroupRequest, SavedGroup,
        VolumeCatalog, VolumePart, volume_part::Content,
    },
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use super::parts::{send, send_notice, send_start};
use crate::{
    control::Error,
    local_volumes::{
        calls::VolumeCalls,
        group_members::outage_warnings,
        logic::{
            backup::{catalog, paths, uses},
            group::{Reach, VolumeGroup},
            pause::check_stoppable,
            refused,
            transfer::{check_restored, check_source},
        },
        pause::{PauseOutcome, PausedCopies},
    },
};

/// How long a backup waits for the tasks that it has stopped to run again.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);

const RESTART_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What a node has of the volumes and paths of a group.
pub(super) struct SavableCopies {
    pub(super) copies: Vec<LocalVolume>,
    /// Those that are left out.
    pub(super) omissions: Vec<BackupOmission>,
}

impl VolumeCalls {
    /// Returns the groups that a backup should get, and the mounts that it cannot get.
    pub fn list_groups(&self, request: ListGroupsRequest) -> VolumeCatalog {
        let view = self.store.view();
        let written = if request.with_project_paths { paths::savable(&view) } else { Vec::new() };

        let mut catalog = catalog::plan(&view, &written);
        catalog.uses = Some(uses::present(&view));
        catalog.unfinished_archive_ids = unfinished_restores::archive_ids(&view);
        if view.services().any(|service| service.spec.group().is_some()) {
            let warnings = catalog.groups.iter().flat_map(|saved| stop_warnings(&view, saved));
            catalog.stop_warnings = warnings.collect();
        }
        catalog
    }

    /// Sends the archives of a group. If its tasks are to stop, they stop once for all archives.
    pub async fn save_group(
        mut self,
        request: SaveGroupRequest,
        parts: mpsc::Sender<VolumePart>,
    ) -> Result<(), Error> {
        let lease = self.lease(&request.name)?;
        let mode = if request.stop { SendMode::Exact } else { SendMode::Live };

        let mut names = vec![request.name.clone()];
        names.extend_from_slice(&request.other_names);
        let SavableCopies { copies, omissions } =
            self.find_savable(&request.node_id, names, request.with_project_paths, mode).await?;
        for omission in omissions {
            send(&parts, Content::Omission(omission)).await?;
        }

        if !request.stop || copies.is_empty() {
            return self
                .while_leased(&lease, self.send_archives(copies, mode, &lease, &parts))
                .await;
        }

        let reach = reach_of_stop(request.with_project_paths);
        let group =
            VolumeGroup::reaching(&self.store.view(), &request.name, &request.node_id, reach)?;
        let mut stop_notice = None;
        if request.pause && copies.iter().any(|copy| copy.is_open) {
            match self.while_leased(&lease, self.copy_in_pause(&group, &copies, &lease)).await? {
                PauseOutcome::Copied(archives) => {
                    let sending = self.send_paused_archives(&copies, archives, &lease, &parts);
                    return self.while_leased(&lease, sending).await;
                }
                PauseOutcome::Impossible { notice } => stop_notice = Some(notice),
            }
        }

        check_stoppable(&self.store.view(), &copies)?;

        if let Some(notice) = stop_notice {
            self.while_leased(&lease, send_notice(&parts, notice)).await?;
        }
        self.save_in_stop(&group, copies, &lease, &parts).await
    }

    async fn send_paused_archives(
        &self,
        copies: &[LocalVolume],
        mut archives: PausedCopies,
        lease: &HoldLease,
        parts: &mpsc::Sender<VolumePart>,
    ) -> Result<(), Error> {
        let view = self.store.view();
        let seconds = archives.pause.as_secs_f64();
        send_notice(parts, format!("its containers were paused for {seconds:.1} s")).await?;

        for (position, copy) in copies.iter().enumerate() {
            send_start(parts, &view, copy, lease, position).await?;

            let mut has_ended = false;
            while !has_ended {
                let part = archives.next_part(&copy.name).await?;

                has_ended = part.checksum.is_some();
                lease.renew();
                send(parts, Content::Archive(part)).await?;
            }
        }
        Ok(())
    }

    /// Stops the tasks of a group, sends the archives, and waits until the tasks run again.
    async fn save_in_stop(
        &self,
        group: &VolumeGroup,
        copies: Vec<LocalVolume>,
        lease: &HoldLease,
        parts: &mpsc::Sender<VolumePart>,
    ) -> Result<(), Error> {
        // The warnings in the catalog are from before the first stop, whose member may still be starting.
        for warning in outage_warnings(&self.store.view(), group, "backup") {
            self.while_leased(lease, send_notice(parts, warning)).await?;
        }

        let sending = self.send_archives(copies, SendMode::Exact, lease, parts);
        self.while_stopped(group, lease, sending).await
    }

    /// Stops the tasks of a group for the time of `reading`, and waits until they run again.
    pub(super) async fn while_stopped<T>(
        &self,
        group: &VolumeGroup,
        lease: &HoldLease,
        reading: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let running_before = self.running_count(group);
        let work = async {
            self.stop_tasks_in_turn(&group.for_reading(), lease).await?;
            reading.await
        };
        let result = self.while_leased(lease, work).await?;
        self.resume_tasks(group.clone(), lease).await?;

        // The next group may be that of another replica, and the replicas must not all be down at once.
        let began = Instant::now();
        while self.running_count(group) < running_before && began.elapsed() < RESTART_TIMEOUT {
            sleep(RESTART_POLL_INTERVAL).await;
        }
        Ok(result)
    }

    fn running_count(&self, group: &VolumeGroup) -> usize {
        let tasks = group.live_tasks(&self.store.view());
        tasks.iter().filter(|task| task.is_running()).count()
    }

    /// Asks a node for the volumes and paths with these names, and checks that they are the bound ones.
    pub(super) async fn find_savable(
        &self,
        node: &str,
        mut names: Vec<String>,
        with_project_paths: bool,
        mode: SendMode,
    ) -> Result<SavableCopies, Error> {
        let mut written =
            if with_project_paths { paths::savable(&self.store.view()) } else { Vec::new() };
        written.retain(|path| path.node_id == node && names.contains(&path.name()));
        names.retain(|name| written.iter().all(|path| path.name() != *name));

        let mut omissions = Vec::new();
        let mut copies = self.copies_to_save(node, &names, mode, &mut omissions).await?;
        copies.extend(self.paths_to_save(node, &written, &mut omissions).await?);
        copies.iter().try_for_each(|copy| check_restored(&self.store.view(), copy))?;
        Ok(SavableCopies { copies, omissions })
    }

    /// Asks the node for the volumes of a request, and notes which of them are left out.
    async fn copies_to_save(
        &self,
        node: &str,
        names: &[String],
        mode: SendMode,
        omissions: &mut Vec<BackupOmission>,
    ) -> Result<Vec<LocalVolume>, Error> {
        // A new copy gets its identity first, so that a restore can tell that the copy has survived.
        self.wait_for_marks(names).await;
        let listed = self.find(node, names).await?;

        let view = self.store.view();
        let mut copies = Vec::new();
        for name in names {
            let mut namesakes = listed.iter().filter(|copy| copy.name == *name);
            let taken_over = namesakes.find_map(|copy| catalog::of_global_service(&view, copy));
            let selected = match taken_over {
                Some(omission) if mode == SendMode::Exact => Err(omission),
                Some(_) | None => catalog::select_copies(&view, name, node, &listed),
            };
            match selected {
                Ok(selected) => copies.extend(selected),
                Err(omission) => omissions.push(omission),
            }
        }

        for copy in &copies {
            check_source(&view, copy, SendMode::Live)?;
            if let Some(message) = catalog::describe_lost_data(&view, copy) {
                omissions.push(BackupOmission { message, ..Default::default() });
            }
        }
        Ok(copies)
    }

    /// Asks the node for paths of projects. Returns those that have their data, and notes the others.
    async fn paths_to_save(
        &self,
        node: &str,
        written: &[ProjectPath],
        omissions: &mut Vec<BackupOmission>,
    ) -> Result<Vec<LocalVolume>, Error> {
        let mut found = self.find_with_paths(node, &[], written).await?;

        let view = self.store.view();
        let missing =
            written.iter().filter(|path| found.iter().all(|copy| copy.name != path.name()));
        omissions.extend(missing.map(|path| paths::missing(&view, path)));

        let replaced = found.extract_if(.., |copy| paths::lacks_data(copy));
        omissions.extend(replaced.filter_map(|copy| paths::replaced(&view, &copy)));
        Ok(found)
    }

    async fn send_archives(
        &self,
        copies: Vec<LocalVolume>,
        mode: SendMode,
        lease: &HoldLease,
        parts: &mpsc::Sender<VolumePart>,
    ) -> Result<(), Error> {
        for (position, volume) in copies.into_iter().enumerate() {
            send_start(parts, &self.store.view(), &volume, lease, position).await?;

            // People and other programs also write to a project folder, which must not fail the backup.
            let mode = if volume.project_path.is_some() { SendMode::Live } else { mode };
            let node = NodeId::from(volume.node_id.as_str());
            let opened =
                self.nodes().stream(&self.store.view(), &node, SendVolume { volume, mode }).await;
            let mut archive = opened.map_err(refused)?;
            while let Some(part) = archive.try_next().await.map_err(refused)? {
                lease.renew();
                send(parts, Content::Archive(part)).await?;
            }
        }
        Ok(())
    }
}

pub(super) fn reach_of_stop(with_project_paths: bool) -> Reach {
    if with_project_paths { Reach::Data } else { Reach::Volumes }
}

/// Returns the outages that the stop for one part of a backup would cause now.
fn stop_warnings(view: &View, saved: &SavedGroup) -> Vec<String> {
    let Some(first) = saved.volumes.first() else { return Vec::new() };
    let reach = reach_of_stop(saved.with_project_paths);

    match VolumeGroup::reaching(view, &first.name, &saved.node_id, reach) {
        Ok(volumes) => outage_warnings(view, &volumes, "backup"),
        // Saving these volumes reports the error, and stops nothing.
        Err(_) => Vec::new(),
    }
}
