//! Gives names to the volumes that an image declares with `VOLUME`, so that the next task of the slot finds their data.

use std::path::Path;

use actors_agent::agent::traits::ExecutorError;
use bollard::models::{Mount, MountType, MountVolumeOptions};
use protocol::{image_volume::VolumeOwner, wire::ContainerStatus, writers::Writer};

use super::TaskContainer;
use crate::{
    engine::answers,
    observed_container::ContainerPhase,
    plan::{ContainerPlan, OWNER, OWNER_LABEL, local_name},
    read,
};

impl TaskContainer {
    /// Creates the container and what it needs, and makes sure that no volume to keep is anonymous.
    ///
    /// Engines 28.2 to 29.1.1 with the containerd store can omit `Config` when an image is inspected. The new
    /// container shows the volumes all the same, and is then created once more.
    pub(super) async fn prepare_own_container(&self) -> Result<(), ExecutorError> {
        let prepared = self.prepare_container(&[]).await;
        let exists = matches!(prepared, Ok(()) | Err(ExecutorError::AlreadyPrepared));
        if !exists || !self.task.instructions().keeps_image_volumes() {
            return prepared;
        }

        let Some(container) = self.look().await? else { return prepared };
        let declared = container.status.image_volumes.clone().unwrap_or_default();
        // A container that has run may have data in its anonymous volumes.
        if declared.anonymous_paths.is_empty() || container.phase != ContainerPhase::Created {
            return prepared;
        }

        self.observation.last.take();
        container.remove(&self.node.engine).await?;
        self.prepare_container(&declared.paths).await
    }

    /// Returns the status of the container. Only the tasks of Compose projects report the volumes of their image,
    /// so that other statuses stay small.
    pub(crate) fn container_status(&self) -> Option<ContainerStatus> {
        let mut status = self.observation.last.borrow().as_ref()?.status.clone();
        status.is_unhealthy = self.unhealthy.remark().is_some();
        status.set_stop_reason(self.own_stop.reason());

        let is_of_project = Writer::of_assignment(&self.task).is_some_and(Writer::is_of_project);
        if !is_of_project && !self.task.instructions().keeps_image_volumes() {
            status.image_volumes = None;
        }
        Some(status)
    }

    /// Mounts a named volume at each path where the image would get an anonymous one. `known_paths` count even if
    /// the inspection of the image omits them.
    pub(super) async fn name_image_volumes(
        &self,
        plan: &mut ContainerPlan,
        known_paths: &[String],
    ) -> Result<(), ExecutorError> {
        if !self.task.instructions().keeps_image_volumes() {
            return Ok(());
        }

        let target = format!("/images/{}/json", local_name(&plan.image));
        let image = read(&self.node.engine, |docker| answers::get(docker, &target)).await;
        let image = image.map_err(|error| ExecutorError::Temporary(error.to_string()))?;

        let host = plan.body.host_config.get_or_insert_default();
        let in_memory =
            Vec::from_iter(host.tmpfs.iter().flatten().map(|(target, _)| target.clone()));
        let mounts = host.mounts.get_or_insert_default();
        for path in answers::keys(&image["Config"]["Volumes"]).chain(known_paths) {
            let mut targets =
                mounts.iter().filter_map(|mount| mount.target.as_ref()).chain(&in_memory);
            let is_mounted = targets.any(|target| Path::new(target) == Path::new(path));
            if path.starts_with('/') && !is_mounted {
                mounts.push(self.image_volume_mount(path));
            }
        }
        Ok(())
    }

    /// Returns the mount of the slot's volume for a path that the image declares.
    fn image_volume_mount(&self, path: &str) -> Mount {
        let labels = Some([(OWNER_LABEL.to_owned(), OWNER.to_owned())].into());
        Mount {
            typ: Some(MountType::VOLUME),
            source: Some(VolumeOwner::of_task(&self.task).volume_at(path)),
            target: Some(path.to_owned()),
            volume_options: Some(MountVolumeOptions { labels, ..Default::default() }),
            ..Default::default()
        }
    }
}
