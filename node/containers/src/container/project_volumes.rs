//! Makes the volumes that stand for paths of a project behave like those paths on a manager.

use std::{fs::File, io};

use actors_agent::agent::traits::StorageError;
use bollard::models::{Mount, MountType};
use protocol::wire;

use super::{ContainerPlan, ExecutorError, TaskContainer};
use crate::{kind::ExecutorKind, sent_folder::parts::ReachableVolume, volumes::EngineVolumes};

/// The minor version of the API from which an engine mounts a part of a volume.
const MOUNTS_PARTS_SINCE: usize = 45;

impl TaskContainer {
    fn project_volumes(&self) -> Vec<&wire::Mount> {
        let Some(spec) = &self.task.spec else { return Vec::new() };
        spec.path_volumes(self.task.facts().places.as_ref())
    }

    /// Creates the volumes of folders that did not exist, so that the user of the container gets them.
    pub(super) async fn create_project_volumes(&self) -> Result<(), ExecutorError> {
        let volumes = EngineVolumes { node: self.node.clone(), kind: ExecutorKind::Docker };
        let temporary = |error: StorageError| ExecutorError::Temporary(error.to_string());

        for mount in self.project_volumes() {
            if volumes.locate(&mount.source).await.map_err(temporary)?.is_some() {
                continue;
            }

            let labels = mount.volume_options.clone().unwrap_or_default().labels;
            volumes.create(&mount.source, &labels).await.map_err(temporary)?;
            if let Some(volume) = ReachableVolume::find(&self.node, &mount.source).await? {
                self.note_new_folder(mount, volume.open().await.ok()).await?;
            }
        }
        Ok(())
    }

    /// Prepares the mounted parts of volumes. It is repeated before the start, because a merge may have replaced them.
    pub(super) async fn provide_parts(
        &self,
        plan: &mut ContainerPlan,
    ) -> Result<(), ExecutorError> {
        for mount in self.project_volumes() {
            let Some(part) = mount.project_part() else { continue };
            let failed = |error: io::Error| {
                ExecutorError::Failed(format!(
                    "cannot mount {part} of volume {}: {error}",
                    mount.source
                ))
            };

            let volume = ReachableVolume::find(&self.node, &mount.source).await?;
            if self.node.engine.version().await?.minor_version < MOUNTS_PARTS_SINCE {
                let volume = volume
                    .ok_or_else(|| failed(io::Error::other("swarmd cannot reach its files")))?;
                let link = volume.link(part, &self.task.id).await.map_err(failed)?;
                bind_instead(plan, &mount.target, &link.to_string_lossy());
            } else if let Some(volume) = volume {
                // After a failure, the engine names the missing part.
                self.note_new_folder(mount, volume.create_missing(part).await.unwrap_or_default())
                    .await?;
            }
        }
        Ok(())
    }

    async fn note_new_folder(
        &self,
        mount: &wire::Mount,
        folder: Option<File>,
    ) -> Result<(), ExecutorError> {
        if !mount.readonly && !self.confinement().await?.is_rootless {
            self.preparation.new_folders.borrow_mut().extend(folder);
        }
        Ok(())
    }
}

fn bind_instead(plan: &mut ContainerPlan, target: &str, source: &str) {
    let mounts = plan.body.host_config.iter_mut().flat_map(|host| host.mounts.iter_mut().flatten());
    for mount in mounts.filter(|mount| mount.target.as_deref() == Some(target)) {
        *mount = Mount {
            typ: Some(MountType::BIND),
            source: Some(source.to_owned()),
            volume_options: None,
            ..mount.clone()
        };
    }
}
