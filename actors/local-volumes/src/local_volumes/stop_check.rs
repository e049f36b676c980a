//! Keeps backups, restores, exports, imports and moves from stopping a container whose files exist nowhere else.

use std::{path::Path, slice};

use actors_placement::bindings::pinned::{PinnedService, pinned_service};
use actors_state::store::View;
use protocol::{
    local_volume::is_system_path,
    swarm::{ProjectPath, SavedGroup},
};

use super::{
    calls::{ANSWER_TIMEOUT, VolumeCalls},
    logic::{backup::paths, group::VolumeGroup, refused},
};
use crate::control::Error;

/// Upgrades of the node replace files there, such as `/usr/bin/docker`, which projects often mount without `:ro`.
const PACKAGE_FOLDERS: [&str; 6] = ["/bin", "/etc", "/lib", "/lib64", "/sbin", "/usr"];

impl VolumeCalls {
    /// Fails if a running task of a group has a written path that was deleted or replaced. That path need not be among
    /// the data that the command copies.
    pub(super) async fn check_nothing_lost_by_stop(
        &self,
        group: &VolumeGroup,
    ) -> Result<(), Error> {
        self.check_nothing_lost_by_restore(group, &SavedGroup::default()).await
    }

    /// The same, but the paths of the backup may be lost, because the restore is the remedy for that.
    pub(super) async fn check_nothing_lost_by_restore(
        &self,
        group: &VolumeGroup,
        saved: &SavedGroup,
    ) -> Result<(), Error> {
        let written = paths_of_running_tasks(&self.store.view(), group);

        // A node counts a mount for only one of the paths in a request, and these paths may lie inside each other.
        for path in &written {
            let asked = slice::from_ref(path);
            let found = self.find_with_paths(&group.node, &[], asked).await?;

            let Some(obstacle) = paths::obstacle_to_stop(&self.store.view(), asked, &found) else {
                continue;
            };
            if !paths::is_mended_by(saved, path, found.first()) && !self.is_special(path).await {
                return Err(refused(format!("its tasks are not stopped, because {obstacle}")));
            }
        }
        Ok(())
    }

    /// Whether the node says that a path is a socket, a pipe or a device. It lists these like missing paths.
    async fn is_special(&self, path: &ProjectPath) -> bool {
        let view = self.store.view();
        let asked = vec![path.clone()];
        let found =
            self.nodes().find_folder_states(&view, &path.node_id, asked, ANSWER_TIMEOUT).await;

        found.is_ok_and(|found| found.iter().any(|path| path.is_special))
    }
}

/// Returns the written paths that the running tasks of a group mount, if their node can report on paths.
fn paths_of_running_tasks(view: &View, group: &VolumeGroup) -> Vec<ProjectPath> {
    let mut written = Vec::new();
    if !paths::are_savable(view, &group.node) {
        return written;
    }

    for task in group.live_tasks(view).iter().filter(|task| task.is_running()) {
        let Some(service) = view.service(&task.service_id) else { continue };
        let Some(pinned) = pinned_service(view, service) else { continue };

        for path in written_paths(&pinned) {
            if path.node_id == group.node && !written.contains(&path) {
                written.push(path);
            }
        }
    }
    written
}

/// Returns the written paths of its project that a service mounts, and the other paths to which it can write.
fn written_paths(pinned: &PinnedService) -> Vec<ProjectPath> {
    let mut written = Vec::new();

    for mount in pinned.service.spec.bind_mounts() {
        let source = &mount.source;
        let of_project = pinned.paths.iter().find(|path| path.is_written && path.provides(source));

        if let Some(path) = of_project {
            written.push(path.clone());
        } else if !mount.readonly && may_hold_data(source) {
            written.push(ProjectPath {
                project: pinned.project.clone(),
                key: source.clone(),
                node_id: pinned.node_id.clone(),
                path: source.clone(),
                is_written: true,
                ..Default::default()
            });
        }
    }
    written
}

fn may_hold_data(source: &str) -> bool {
    let is_of_package = PACKAGE_FOLDERS.iter().any(|folder| Path::new(source).starts_with(folder));
    !is_of_package && !is_system_path(source)
}
