//! Keeps backups, exports, imports and moves from stopping a container whose files exist nowhere else.

use actors_placement::bindings::pinned::pinned_service;
use actors_state::store::View;
use protocol::swarm::ProjectPath;

use super::{
    calls::VolumeCalls,
    logic::{backup::paths, group::VolumeGroup, refused},
};
use crate::control::Error;

impl VolumeCalls {
    /// Fails if a running task of a group has a path of its project that was deleted or replaced. That path need not be among
    /// the data that the command copies.
    pub(super) async fn check_nothing_lost_by_stop(
        &self,
        group: &VolumeGroup,
    ) -> Result<(), Error> {
        let written = paths_of_running_tasks(&self.store.view(), group);
        let found = self.find_with_paths(&group.node, &[], &written).await?;

        match paths::obstacle_to_stop(&self.store.view(), &written, &found) {
            Some(obstacle) => {
                Err(refused(format!("its tasks are not stopped, because {obstacle}")))
            }
            None => Ok(()),
        }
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

        for path in pinned.paths {
            let is_mounted = service.spec.bind_mounts().any(|mount| path.provides(&mount.source));
            if is_mounted
                && path.is_written
                && path.node_id == group.node
                && !written.contains(&path)
            {
                written.push(path);
            }
        }
    }
    written
}
