//! What the mounts of a container need first: folders of the node, and the content and the names of
//! volumes.

use std::{fs, io, os::unix::fs::PermissionsExt, path::Path};

use actors_agent::agent::traits::ExecutorError;
use bollard::models::{Mount, MountType, MountVolumeOptions};
use protocol::container_option::volume_name;
use tokio::task::spawn_blocking;

use super::{TaskContainer, volume_fill::VolumeFiller};
use crate::{
    EngineAddress, answers,
    plan::{ContainerPlan, OWNER, OWNER_LABEL, local_name},
    read,
};

/// The minor version of the API from which an engine creates the source of a bind mount itself.
const CREATES_FOLDERS_SINCE: usize = 42;

/// The mode of a new source of a bind mount, which every user in the container can read.
const FOLDER_MODE: u32 = 0o755;

impl TaskContainer {
    /// Fills the new volumes of the container, and creates the missing sources of its bind mounts.
    pub(super) async fn create_mount_sources(
        &self,
        plan: &ContainerPlan,
    ) -> Result<(), ExecutorError> {
        let mounts = plan.body.host_config.iter().flat_map(|host| host.mounts.iter().flatten());
        for mount in mounts {
            let source = mount.source.clone().unwrap_or_default();
            if let Some(fill) = self.task.instructions().fill_of(&source) {
                VolumeFiller::new(&self.node, fill).run(mount).await?;
            }

            if self.needs_folder_from_daemon(mount).await? {
                // An error is ignored, because the engine then refuses the container and names the
                // missing path.
                spawn_blocking(move || create_folder(Path::new(&source))).await.ok();
            }
        }
        Ok(())
    }

    /// Whether this daemon has to create the missing source of a bind mount, because the engine is
    /// too old to do so. The daemon can do that only for an engine on the same machine.
    async fn needs_folder_from_daemon(&self, mount: &Mount) -> Result<bool, ExecutorError> {
        let asks_for_folder =
            mount.bind_options.as_ref().is_some_and(|bind| bind.create_mountpoint.is_some());
        let is_engine_local = matches!(self.node.config.engine, EngineAddress::Unix(_));
        if !asks_for_folder || !is_engine_local {
            return Ok(false);
        }

        Ok(self.node.engine.version().await?.minor_version < CREATES_FOLDERS_SINCE)
    }

    /// Mounts a named volume at each path where the image would get an anonymous one, so that the
    /// next task of the slot finds the data.
    pub(super) async fn name_image_volumes(
        &self,
        plan: &mut ContainerPlan,
    ) -> Result<(), ExecutorError> {
        if !self.task.instructions().keeps_image_volumes() {
            return Ok(());
        }

        let target = format!("/images/{}/json", local_name(&plan.image));
        let image = read(&self.node.engine, |docker| answers::get(docker, &target)).await;
        let image = image.map_err(|error| ExecutorError::Temporary(error.to_string()))?;
        let declared = image["Config"]["Volumes"].as_object().into_iter().flatten();

        let mounts = plan.body.host_config.get_or_insert_default().mounts.get_or_insert_default();
        for (path, _) in declared {
            let mut targets = mounts.iter().filter_map(|mount| mount.target.as_deref());
            let is_mounted = targets.any(|target| Path::new(target) == Path::new(path));
            if path.starts_with('/') && !is_mounted {
                mounts.push(self.image_volume_mount(path));
            }
        }
        Ok(())
    }

    /// Returns the mount of the slot's volume for a path that the image declares.
    fn image_volume_mount(&self, path: &str) -> Mount {
        // The volume gets a name like `db.1.SERVICE_ID_var-lib-data-CHECKSUM`. The ID keeps a later
        // service with the same name from getting the data.
        let service = self.task.service_annotations.as_ref().map_or("", |service| &service.name);
        let owner = format!("{service}.{}.{}", self.task.slot, self.task.service_id);

        let labels = Some([(OWNER_LABEL.to_owned(), OWNER.to_owned())].into());
        Mount {
            typ: Some(MountType::VOLUME),
            source: Some(volume_name(&owner, path)),
            target: Some(path.to_owned()),
            volume_options: Some(MountVolumeOptions { labels, ..Default::default() }),
            ..Default::default()
        }
    }
}

/// Creates a folder and its missing parents with [`FOLDER_MODE`], whatever the daemon's umask is.
fn create_folder(path: &Path) -> io::Result<()> {
    let missing = Vec::from_iter(path.ancestors().take_while(|folder| !folder.exists()));
    for folder in missing.into_iter().rev() {
        fs::create_dir_all(folder)?;
        fs::set_permissions(folder, PermissionsExt::from_mode(FOLDER_MODE))?;
    }
    Ok(())
}
