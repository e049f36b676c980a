//! What the mounts of a container need first: folders of the node, their labels, and the content of volumes.

use std::{
    fs, io,
    os::unix::fs::{PermissionsExt, lchown},
    path::Path,
};

use actors_agent::agent::traits::ExecutorError;
use bollard::models::Mount;
use protocol::compose_project::is_of_project;
use tokio::task::spawn_blocking;

use super::{TaskContainer, volume_fill::VolumeFiller};
use crate::{
    EngineAddress, confinement::selinux_option, observed_container::ObservedContainer,
    plan::ContainerPlan,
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

            if self.is_new_folder_of_project(mount).await {
                self.new_folders.borrow_mut().push(source.clone().into());
            }
            if self.needs_folder_from_daemon(mount).await? {
                // An error is ignored, because the engine then refuses the container and names the
                // missing path.
                spawn_blocking(move || create_folder(Path::new(&source))).await.ok();
            }
        }
        Ok(())
    }

    /// Whether a Compose project is about to create the source of a writable bind mount.
    async fn is_new_folder_of_project(&self, mount: &Mount) -> bool {
        let is_compose = self.task.service_annotations.as_ref().is_some_and(is_of_project);
        if !is_compose || !self.creates_local_folder(mount) || mount.read_only == Some(true) {
            return false;
        }

        let found = tokio::fs::symlink_metadata(mount.source.as_deref().unwrap_or_default()).await;
        found.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }

    /// Gives the folders that were created for this container to its user, who could otherwise not write to them.
    pub(super) async fn hand_over_new_folders(
        &self,
        container: &ObservedContainer,
    ) -> Result<(), ExecutorError> {
        let folders = self.new_folders.borrow().clone();
        if folders.is_empty() {
            return Ok(());
        }
        let Some(uid @ 1..) = self.user_id(container).await else { return Ok(()) };
        let owner = self.confinement().await?.host_owner(uid.into(), 0);

        for folder in folders {
            // Some engines create the folder only when they start the container.
            let hand_over = move || {
                create_folder(&folder)?;
                let is_unused = fs::read_dir(&folder)?.next().is_none();
                if is_unused { lchown(&folder, Some(owner.uid), None) } else { Ok(()) }
            };
            if let Ok(Err(error)) = spawn_blocking(hand_over).await {
                tracing::warn!(task_id = self.task.id, %error, "new folder keeps its owner");
            }
        }
        Ok(())
    }

    /// Has an engine with SELinux label the sources of the bind mounts that ask for it.
    pub(super) async fn label_bind_mounts(
        &self,
        plan: &mut ContainerPlan,
    ) -> Result<(), ExecutorError> {
        let Some(container) = self.task.container() else { return Ok(()) };
        if container.mounts.iter().all(|mount| selinux_option(container, &mount.target).is_none()) {
            return Ok(());
        }
        self.confinement().await?.label_bind_mounts(container, &mut plan.body)
    }

    /// Whether this daemon has to create the missing source of a bind mount, because the engine is
    /// too old to do so. The daemon can do that only for an engine on the same machine.
    async fn needs_folder_from_daemon(&self, mount: &Mount) -> Result<bool, ExecutorError> {
        if !self.creates_local_folder(mount) {
            return Ok(false);
        }

        Ok(self.node.engine.version().await?.minor_version < CREATES_FOLDERS_SINCE)
    }

    /// Whether a missing source of this mount is created, and on this machine.
    fn creates_local_folder(&self, mount: &Mount) -> bool {
        let asks_for_folder =
            mount.bind_options.as_ref().is_some_and(|bind| bind.create_mountpoint.is_some());
        asks_for_folder && matches!(self.node.config.engine, EngineAddress::Unix(_))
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
