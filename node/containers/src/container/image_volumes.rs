//! Gives names to the volumes that an image declares with `VOLUME`, so that the next task of the slot finds their data.

use std::path::Path;

use actors_agent::agent::traits::ExecutorError;
use bollard::models::{Mount, MountType, MountVolumeOptions};
use protocol::{
    image_volume::VolumeOwner, swarm::HookVolumes, wire::ContainerStatus, writers::Writer,
};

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
        let Some(owner) = self.owner_of_image_volumes() else { return Ok(()) };

        let mut paths = known_paths.to_vec();
        paths.extend(self.hook_volumes().into_iter().flat_map(|hook| hook.paths.clone()));
        if self.hook_volumes().is_none_or(|hook| hook.has_image_of_service) {
            let target = format!("/images/{}/json", local_name(&plan.image));
            let image = read(&self.node.engine, |docker| answers::get(docker, &target)).await;
            let image = image.map_err(|error| ExecutorError::Temporary(error.to_string()))?;
            paths.extend(answers::keys(&image["Config"]["Volumes"]).cloned());
        }

        let host = plan.body.host_config.get_or_insert_default();
        let in_memory =
            Vec::from_iter(host.tmpfs.iter().flatten().map(|(target, _)| target.clone()));
        let mounts = host.mounts.get_or_insert_default();
        for path in &paths {
            let mut targets =
                mounts.iter().filter_map(|mount| mount.target.as_ref()).chain(&in_memory);
            let is_mounted = targets.any(|target| Path::new(target) == Path::new(path));
            if path.starts_with('/') && !is_mounted {
                mounts.push(image_volume_mount(owner, path));
            }
        }
        Ok(())
    }

    /// Returns the slot whose volumes the container gets: its own, or for a `pre_start` hook that of its service.
    fn owner_of_image_volumes(&self) -> Option<VolumeOwner<'_>> {
        if self.task.instructions().keeps_image_volumes() {
            return Some(VolumeOwner::of_task(&self.task));
        }

        let hook = self.hook_volumes()?;
        let service = self.task.service_annotations.as_ref()?.hook_owner()?;
        Some(VolumeOwner::new(service, hook.slot, &hook.service_id))
    }

    fn hook_volumes(&self) -> Option<&HookVolumes> {
        let hook = self.task.compose_service.as_ref()?.hook_volumes.as_ref();
        hook.filter(|hook| !hook.service_id.is_empty())
    }
}

/// Returns the mount of a slot's volume for a path that the image declares.
fn image_volume_mount(owner: VolumeOwner<'_>, path: &str) -> Mount {
    let labels = Some([(OWNER_LABEL.to_owned(), OWNER.to_owned())].into());
    Mount {
        typ: Some(MountType::VOLUME),
        source: Some(owner.volume_at(path)),
        target: Some(path.to_owned()),
        volume_options: Some(MountVolumeOptions { labels, ..Default::default() }),
        ..Default::default()
    }
}
