//! Gives names to the volumes that an image declares with `VOLUME`, so that the next task of the slot finds their data.

use std::{cell::RefCell, path::Path};

use actors_agent::agent::traits::ExecutorError;
use bollard::models::{Mount, MountType, MountVolumeOptions};
use protocol::{
    image_volume::VolumeOwner,
    swarm::{DeclaredVolumes, HookVolumes, KeptVolumes},
    wire::{self, ContainerStatus, TaskSpec},
};

use super::TaskContainer;
use crate::{
    engine::answers,
    observed_container::{AnonymousVolumes, ContainerPhase},
    plan::{ContainerPlan, OWNER, OWNER_LABEL, local_name},
    read,
};

/// What the assignments of a task have said about the volumes of its slot.
#[derive(Default)]
pub(super) struct SlotVolumes(RefCell<Option<KeptVolumes>>);

impl SlotVolumes {
    pub(super) fn new(task: &wire::Task) -> Self {
        let volumes = Self::default();
        volumes.update(task);
        volumes
    }

    /// An assignment that says nothing, as from a leader of the previous release, does not give the volumes up.
    pub(super) fn update(&self, task: &wire::Task) {
        if let Some(kept) = task.kept_volumes.as_deref() {
            self.0.replace(Some(kept.clone()));
        }
    }

    fn are_kept(&self) -> bool {
        self.0.borrow().is_some()
    }

    fn name_at(&self, owner: VolumeOwner<'_>, path: &str) -> String {
        let kept = self.0.borrow();
        let mut adopted = kept.iter().flat_map(|kept| &kept.adopted_names);

        match adopted.find(|(own, _)| Path::new(own) == Path::new(path)) {
            Some((_, name)) => name.clone(),
            None => owner.volume_at(path),
        }
    }
}

impl TaskContainer {
    /// Creates the container and what it needs, and makes sure that no volume to keep is anonymous.
    ///
    /// Engines 28.2 to 29.1.1 with the containerd store can omit `Config` when an image is inspected. The new
    /// container shows the volumes all the same, and is then created once more.
    pub(super) async fn prepare_own_container(&self) -> Result<(), ExecutorError> {
        let prepared = self.prepare_container(&[]).await;
        let exists = matches!(prepared, Ok(()) | Err(ExecutorError::AlreadyPrepared));
        if !exists || !self.keeps_image_volumes() {
            return prepared;
        }

        let Some(container) = self.look().await? else { return prepared };
        let declared = container.status.image_volumes.clone().unwrap_or_default();
        // A container that has run may have data in its anonymous volumes.
        if declared.anonymous_paths.is_empty() || container.phase != ContainerPhase::Created {
            return prepared;
        }

        self.observation.last.take();
        container.remove(&self.node.engine, AnonymousVolumes::Delete).await?;
        self.prepare_container(&declared.paths).await
    }

    /// Returns the status of the container. A task without volumes reports that only if it would keep them, so that
    /// other statuses stay small.
    pub(crate) fn container_status(&self) -> Option<ContainerStatus> {
        let last = self.observation.last.borrow();
        let container = last.as_ref()?;
        let mut status = container.status.clone();
        if self.task.compose_name().is_some() {
            status.name.clone_from(&container.settings.name);
        }
        status.listening_ports = self.member_ports.listening();
        // `docker pause` does not count, because an update would take it for a failure and roll back.
        status.is_unhealthy =
            self.unhealthy.remark().is_some() || self.observation.frozen_remark().is_some();
        status.set_stop_reason(self.own_stop.reason());
        status.is_ended_from_outside = self.runs.is_ended_from_outside.get();

        if let Some((declared, spec)) = status.image_volumes.as_mut().zip(self.task.spec.as_ref()) {
            complete_report(declared, spec);
        }

        if !self.task.is_of_project() && !self.keeps_image_volumes() {
            status.image_volumes.take_if(|declared| declared.anonymous_paths.is_empty());
        }
        Some(status)
    }

    fn keeps_image_volumes(&self) -> bool {
        self.task.instructions().keeps_image_volumes() || self.slot_volumes.are_kept()
    }

    /// Decides whether the anonymous volumes of the container outlast it. If it was not seen, they may have been adopted.
    pub(super) fn fate_of_anonymous_volumes(&self) -> AnonymousVolumes {
        let report = self.container_status().and_then(|status| status.image_volumes);
        let may_be_adopted = report.is_none_or(|declared| !declared.generated_names.is_empty());

        if may_be_adopted && self.slot_volumes.are_kept() {
            AnonymousVolumes::Keep
        } else {
            AnonymousVolumes::Delete
        }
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
                mounts.push(image_volume_mount(self.slot_volumes.name_at(owner, path), path));
            }
        }

        // `swarmctl up` has named the anonymous volumes of a project's files.
        let spec = self.task.spec.iter().filter(|spec| !spec.instructions().keeps_image_volumes());
        for path in
            spec.filter(|_| self.slot_volumes.are_kept()).flat_map(TaskSpec::anonymous_targets)
        {
            for mount in mounts.iter_mut().filter(|mount| mount.target.as_ref() == Some(path)) {
                mount.source = Some(self.slot_volumes.name_at(owner, path));
                let labels =
                    mount.volume_options.get_or_insert_default().labels.get_or_insert_default();
                labels.insert(OWNER_LABEL.to_owned(), OWNER.to_owned());
            }
        }
        Ok(())
    }

    /// Returns the slot whose volumes the container gets: its own, or for a `pre_start` hook that of its service.
    fn owner_of_image_volumes(&self) -> Option<VolumeOwner<'_>> {
        if self.keeps_image_volumes() {
            return Some(VolumeOwner::of_task(&self.task));
        }

        let hook = self.hook_volumes()?;
        Some(VolumeOwner::new(self.task.hook_owner()?, hook.slot, &hook.service_id))
    }

    fn hook_volumes(&self) -> Option<&HookVolumes> {
        let hook = self.task.compose_service.as_ref()?.hook_volumes.as_ref();
        hook.filter(|hook| !hook.service_id.is_empty())
    }
}

/// Adds the anonymous volumes of a spec to a report, and takes out the names of the spec's other mounts.
fn complete_report(declared: &mut DeclaredVolumes, spec: &TaskSpec) {
    let is_anonymous_mount =
        |path: &str| spec.anonymous_targets().any(|target| Path::new(target) == Path::new(path));
    declared.generated_names.retain(|path, _| !spec.has_mount_at(path) || is_anonymous_mount(path));

    if !spec.instructions().keeps_image_volumes() {
        let of_spec = declared.generated_names.keys().filter(|path| is_anonymous_mount(path));
        declared.anonymous_paths.extend(of_spec.cloned());
    }
}

/// Returns the mount of a slot's volume for a path that the image declares.
fn image_volume_mount(name: String, path: &str) -> Mount {
    let labels = Some([(OWNER_LABEL.to_owned(), OWNER.to_owned())].into());
    Mount {
        typ: Some(MountType::VOLUME),
        source: Some(name),
        target: Some(path.to_owned()),
        volume_options: Some(MountVolumeOptions { labels, ..Default::default() }),
        ..Default::default()
    }
}
