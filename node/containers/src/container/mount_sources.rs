//! What the mounts of a container need first: folders of the node, their labels, and the content of volumes.

use std::{
    fs, io,
    os::{
        fd::AsRawFd,
        unix::fs::{PermissionsExt, fchown},
    },
    path::{Path, PathBuf},
};

use actors_agent::agent::traits::ExecutorError;
use bollard::models::Mount;
use node_os::blocking::spawn_blocking;
use protocol::{local_volume::is_system_path, wire::mount::Type};

use super::{TaskContainer, volume_fill::VolumeFiller};
use crate::{
    EngineAddress,
    engine::confinement::selinux_option,
    mounts::awaited_paths,
    mounts::folder_places::FolderPlaces,
    mounts::source_disks::{Presence, SourceDisks, mount_points},
    mounts::used_folders::UsedFolders,
    observed_container::ObservedContainer,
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

            if self.is_data_of_project(mount) && self.is_new_folder(&source).await {
                let path = PathBuf::from(&source);
                let created = spawn_blocking(move || create_and_open(&path)).await;
                self.preparation.new_folders.borrow_mut().extend(created.ok().and_then(Result::ok));

                // This records the folder, which exists now.
                self.check_not_vanished(&source).await?;
            }
            if self.needs_folder_from_daemon(mount).await? {
                // An error is ignored, because the engine then refuses the container and names the
                // missing path.
                spawn_blocking(move || create_folder(Path::new(&source))).await.ok();
            }
        }
        Ok(())
    }

    /// Returns a temporary error while the source of any mount lacks its data.
    pub(super) async fn await_sources(&self, plan: &ContainerPlan) -> Result<(), ExecutorError> {
        for mount in plan.body.host_config.iter().flat_map(|host| host.mounts.iter().flatten()) {
            self.await_source(mount).await?;
        }
        Ok(())
    }

    /// Returns a temporary error while the source of a mount lacks its data.
    async fn await_source(&self, mount: &Mount) -> Result<(), ExecutorError> {
        let source = mount.source.as_deref().unwrap_or_default();
        if self.creates_local_folder(mount) && !is_system_path(source) {
            self.await_restore(source)?;
        }
        if self.is_local_bind_of_spec(mount) && !is_system_path(source) {
            self.await_disk(Path::new(source)).await?;
        }

        if self.is_data_of_project(mount) {
            self.check_not_vanished(source).await?;
        }
        Ok(())
    }

    /// Whether the user has asked for a path of this machine. The node also binds files of its own, such as secrets.
    fn is_local_bind_of_spec(&self, mount: &Mount) -> bool {
        let mut of_spec = self.task.container().into_iter().flat_map(|container| &container.mounts);
        let is_named = of_spec.any(|named| {
            named.r#type() == Type::Bind && mount.source.as_ref() == Some(&named.source)
        });
        let is_local = matches!(self.node.config.engine, EngineAddress::Unix(_));

        self.creates_local_folder(mount) || (is_named && is_local)
    }

    /// Returns a temporary error while a source has yet to come from a backup.
    fn await_restore(&self, source: &str) -> Result<(), ExecutorError> {
        let folder = self.node.config.record_folder.parent();
        let Some(path) = folder.and_then(|folder| awaited_paths::find(source, folder)) else {
            return Ok(());
        };

        Err(ExecutorError::Temporary(format!(
            "waiting for {path}, which is in the backup: run `swarmctl volume restore`, or create \
             it to start without its data"
        )))
    }

    /// Returns a temporary error while the disk on which a missing source has been is not mounted.
    async fn await_disk(&self, source: &Path) -> Result<(), ExecutorError> {
        let Some(folder) = self.node.config.record_folder.parent() else { return Ok(()) };
        let path = source.to_owned();
        let presence =
            spawn_blocking(move || Presence::of(&path)).await.unwrap_or(Presence::Exists);
        let Ok(mount_points) = mount_points() else { return Ok(()) };

        // No other task runs between reading and writing the record.
        let mut disks = SourceDisks::load(folder);
        if let Some(disk) = disks.absent_disk(source, presence, &mount_points) {
            return Err(ExecutorError::Temporary(format!(
                "waiting for the disk at {}, which had {source}: mount it, or create a file in \
                 {source} to start without its data",
                disk.display(),
                source = source.display()
            )));
        }

        if let Err(error) = disks.save(folder) {
            tracing::warn!(task_id = self.task.id, %error, "disk of a bind mount not recorded");
        }
        Ok(())
    }

    /// Returns a temporary error while a folder is missing that an earlier task of the service has had. Only `up`,
    /// which names that folder, starts it empty. The output folder of a job may well be deleted.
    async fn check_not_vanished(&self, source: &str) -> Result<(), ExecutorError> {
        let record_folder = self.node.config.record_folder.parent();
        let Some(folder) = record_folder.filter(|_| self.task.job_iteration.is_none()) else {
            return Ok(());
        };
        let is_missing = is_missing(source).await;

        // The record of an earlier release counts until a task has started on the folder under this one.
        let is_recorded_as_place = FolderPlaces::load(folder).contains(Path::new(source));
        if self.project_folders.contains(source) && (is_recorded_as_place || !is_missing) {
            // After a failure, the next start tries again.
            UsedFolders::load(folder).forget(&self.task, source, folder).ok();
            return Ok(());
        }

        // No other task runs between reading and writing the record.
        let used = UsedFolders::load(folder);
        let was_used = used.contains(&self.task, source);
        if is_missing && was_used {
            return Err(ExecutorError::Temporary(format!(
                "waiting for {source}, which was moved or deleted: run `swarmctl up` in the new \
                 project folder, or create it to start without its data"
            )));
        }

        if !is_missing
            && !was_used
            && let Err(error) = used.add(&self.task, source, folder)
        {
            tracing::warn!(task_id = self.task.id, %error, "use of a folder not recorded");
        }
        Ok(())
    }

    /// Whether a mount is a writable folder of a Compose project, and so meant for its data.
    pub(super) fn is_data_of_project(&self, mount: &Mount) -> bool {
        let source = mount.source.as_deref().unwrap_or_default();
        let is_compose = self.task.is_of_project();
        let is_of_system = is_system_path(source) || Path::new(source).starts_with("/etc");
        let is_writable = mount.read_only != Some(true);

        is_compose && !is_of_system && is_writable && self.creates_local_folder(mount)
    }

    /// Whether this daemon creates a folder for the user of the container.
    async fn is_new_folder(&self, source: &str) -> bool {
        // The users of a rootless engine have numbers on this machine that the daemon does not know.
        is_missing(source).await && self.confinement().await.is_ok_and(|engine| !engine.is_rootless)
    }

    /// Gives the folders that were created for this container to its user, who could otherwise not write to them.
    pub(super) async fn hand_over_new_folders(
        &self,
        container: &ObservedContainer,
    ) -> Result<(), ExecutorError> {
        if self.preparation.new_folders.borrow().is_empty() {
            return Ok(());
        }
        let Some(uid @ 1..) = self.user_id(container).await else {
            self.preparation.new_folders.take();
            return Ok(());
        };
        let owner = self.confinement().await?.host_owner(uid.into(), 0);

        // Another service may have begun to use a folder since its creation.
        for folder in self.preparation.new_folders.take().into_iter().filter(is_empty) {
            if let Err(error) = fchown(folder, Some(owner.uid), None) {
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
        if !self.creates_local_folder(mount) || self.is_guarded_folder(mount) {
            return Ok(false);
        }

        Ok(!self.engine_creates_folders().await?)
    }

    pub(super) async fn engine_creates_folders(&self) -> Result<bool, ExecutorError> {
        Ok(self.node.engine.version().await?.minor_version >= CREATES_FOLDERS_SINCE)
    }

    /// Whether a missing source of this mount is created, and on this machine.
    pub(super) fn creates_local_folder(&self, mount: &Mount) -> bool {
        let asks_for_folder =
            mount.bind_options.as_ref().is_some_and(|bind| bind.create_mountpoint.is_some());
        asks_for_folder && matches!(self.node.config.engine, EngineAddress::Unix(_))
    }
}

/// Creates a folder and its missing parents so that all users can read them, whatever the daemon's umask is.
pub fn create_folder(path: &Path) -> io::Result<()> {
    let missing = Vec::from_iter(path.ancestors().take_while(|folder| !folder.exists()));
    for folder in missing.into_iter().rev() {
        fs::create_dir_all(folder)?;
        fs::set_permissions(folder, PermissionsExt::from_mode(FOLDER_MODE))?;
    }
    Ok(())
}

/// Creates a folder and opens it, so that a task which later puts a link into its path cannot have another one handed over.
fn create_and_open(path: &Path) -> io::Result<fs::File> {
    create_folder(path)?;
    fs::File::open(path)
}

fn is_empty(folder: &fs::File) -> bool {
    let path = format!("/proc/self/fd/{}", folder.as_raw_fd());
    Presence::of(Path::new(&path)) == Presence::Empty
}

async fn is_missing(path: &str) -> bool {
    let found = tokio::fs::symlink_metadata(path).await;
    found.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}
