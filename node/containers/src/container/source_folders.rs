//! Creates the missing sources of a project's bind mounts, so that the engine need not be allowed to.
//!
//! An engine that may create a source does so at every start: also after `docker start`, or when it starts the container
//! itself after a reboot. No check of this daemon precedes those.

use std::path::{Path, PathBuf};

use actors_agent::agent::traits::ExecutorError;
use bollard::models::Mount;
use node_os::blocking::spawn_blocking;
use protocol::local_volume::is_system_path;

use super::{TaskContainer, mount_sources::create_folder, steps::Occasion};
use crate::{
    mounts::{source_disks::Presence, used_folders::UsedFolders},
    plan::ContainerPlan,
};

impl TaskContainer {
    /// Whether only this daemon may create the source of a mount. Paths of the system hold no data.
    pub(super) fn is_guarded_folder(&self, mount: &Mount) -> bool {
        let source = mount.source.as_deref().unwrap_or_default();

        self.task.is_of_project() && self.creates_local_folder(mount) && !is_system_path(source)
    }

    /// Creates the missing sources. The earlier steps have held the task if a source is missing that had its data.
    pub(super) async fn provide_folders(
        &self,
        plan: &ContainerPlan,
        occasion: Occasion,
    ) -> Result<(), ExecutorError> {
        let mounts = plan.body.host_config.iter().flat_map(|host| host.mounts.iter().flatten());

        for mount in mounts.filter(|mount| self.is_guarded_folder(mount)) {
            let source = mount.source.as_deref().unwrap_or_default();
            let presence = look_at(source).await;
            if !self.is_data_of_project(mount) {
                self.check_files_remain(source, presence, occasion)?;
            }

            if presence == Presence::Missing && !self.leaves_folder_to_engine(occasion).await? {
                // An error is ignored, because the engine then names the missing path.
                let path = PathBuf::from(source);
                spawn_blocking(move || create_folder(&path)).await.ok();
            }
        }
        Ok(())
    }

    /// A rootless engine could not write to a folder of this daemon, so it creates the folders of a new container itself.
    async fn leaves_folder_to_engine(&self, occasion: Occasion) -> Result<bool, ExecutorError> {
        if occasion != Occasion::Creation || !self.confinement().await?.is_rootless {
            return Ok(false);
        }
        self.engine_creates_folders().await
    }

    /// Returns a temporary error while a container lacks a source in which it has had files, such as its settings. A new
    /// container gets what its node has now, as under Compose.
    fn check_files_remain(
        &self,
        source: &str,
        presence: Presence,
        occasion: Occasion,
    ) -> Result<(), ExecutorError> {
        let folder = self.node.state_folder();

        // No other task runs between reading and writing the record.
        let used = UsedFolders::load(folder);
        let had_files = used.contains(&self.task, source);

        let recorded = match presence {
            Presence::Missing if had_files && occasion != Occasion::Creation => {
                return Err(ExecutorError::Temporary(format!(
                    "waiting for {source}, which was moved or deleted: put it back, run \
                     `swarmctl up` in the new project folder, or create it to start without its \
                     files"
                )));
            }
            Presence::Exists if had_files => Ok(()),
            Presence::Exists => used.add(&self.task, source, folder),
            Presence::Missing | Presence::Empty => used.forget(&self.task, source, folder),
        };

        if let Err(error) = recorded {
            tracing::warn!(task_id = self.task.id, %error, "use of a folder not recorded");
        }
        Ok(())
    }

    /// Takes from the engine the permission to create the sources that exist now.
    pub(super) async fn forbid_new_folders(&self, plan: &mut ContainerPlan) {
        let Some(mounts) = plan.body.host_config.as_mut().and_then(|host| host.mounts.as_mut())
        else {
            return;
        };

        for mount in mounts {
            let source = mount.source.clone().unwrap_or_default();
            if self.is_guarded_folder(mount)
                && look_at(&source).await != Presence::Missing
                && let Some(options) = &mut mount.bind_options
            {
                options.create_mountpoint = None;
            }
        }
    }
}

async fn look_at(source: &str) -> Presence {
    let path = source.to_owned();
    spawn_blocking(move || Presence::of(Path::new(&path))).await.unwrap_or(Presence::Exists)
}
