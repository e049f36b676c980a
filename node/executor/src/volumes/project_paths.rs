//! Lists the folders and files of projects like volumes, and restores them in their place.

use std::{
    fs,
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use actors_agent::agent::traits::StorageError;
use node_containers::{JournaledFile, create_folder};
use node_os::blocking::spawn_blocking;
use protocol::{
    local_volume::DOCKER,
    project_path::FILE_NAME,
    swarm::{FolderState, LocalVolume, MountPlace, ProjectPath},
};

use super::{
    NodeVolumes,
    delivery::Delivery,
    identity::fingerprint,
    staging::{StagingGuard, available_bytes, create_empty, failed, on_disk, rename, sync},
};

/// The folder beside a path in which its archive is unpacked.
const STAGING_FOLDER: &str = ".swarm-incoming";

impl NodeVolumes {
    /// Returns the paths that exist, with the containers that use them.
    pub(super) async fn list_paths(
        &self,
        paths: Vec<ProjectPath>,
    ) -> Result<Vec<LocalVolume>, StorageError> {
        let containers = self.engine()?;

        let mut found = Vec::new();
        for mut asked in paths {
            for mounted in asked.inner_paths.iter().chain([&asked.path]) {
                containers.check_disk(mounted.into()).await?;
            }

            asked.set_state(containers.folder_state(&asked).await?);

            if asked.is_created_if_unused && asked.state() == FolderState::Unrecorded {
                let key = asked.key.clone();
                on_disk(asked.path.as_ref(), move |path: &Path| create_in_project(path, &key))
                    .await?;
            }

            let path = PathBuf::from(&asked.path);
            match spawn_blocking(move || describe(asked))
                .await
                .unwrap_or_else(|panic| Err(panic.into()))
            {
                Ok(volume) => found.push(volume),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(failed(&path, &error)),
            }
        }

        let mut listed = containers.with_users(found).await?;
        for copy in &mut listed {
            if containers.has_writer_on_earlier_folder(copy).await?
                && let Some(path) = &mut copy.project_path
            {
                path.set_state(path.state().max(FolderState::Replaced));
            }
        }
        Ok(listed)
    }

    /// Returns all these paths with their states, whether or not they exist.
    pub(super) async fn list_folder_states(
        &self,
        paths: Vec<ProjectPath>,
    ) -> Result<Vec<LocalVolume>, StorageError> {
        let containers = self.engine()?;

        let mut answered = Vec::new();
        for mut asked in paths {
            // The tasks wait for a disk that is absent, so its folders are not lost.
            let has_disk = containers.check_disk(asked.path.clone().into()).await.is_ok();
            let state = if has_disk {
                containers.folder_state(&asked).await
            } else {
                Ok(FolderState::Intact)
            };

            // A path that cannot be read must not hide the states of the others.
            let Ok(state) = state else { continue };

            asked.set_state(state);
            asked.is_special = is_special(&asked.path).await;
            answered.push(asked);
        }

        // The record now includes the paths to which folders have moved.
        containers.add_recorded_identities(&mut answered);

        let mut listed = Vec::new();
        for asked in answered {
            let name = asked.name();
            listed.push(LocalVolume {
                name,
                project_path: Some(asked.into()),
                ..Default::default()
            });
        }
        Ok(listed)
    }

    /// Replaces a path by the content of an archive or a snapshot. Present files get the ending of `aside_name`, and are returned.
    pub(super) async fn restore_path(
        &self,
        original: &ProjectPath,
        aside_name: Option<&str>,
        delivery: Delivery<'_>,
    ) -> Result<Option<LocalVolume>, StorageError> {
        let turn = delivery.take_turn(&self.receiving).await?;
        let path = on_disk(original.path.as_ref(), prepare_parent).await?;
        let staging = StagingGuard { path: path.with_file_name(STAGING_FOLDER), turn: Some(turn) };

        on_disk(&staging.path, create_empty).await?;
        let unpacked = delivery.fill(&staging.path, &self.mirrors).await?;

        let content = if original.is_file { &unpacked.join(FILE_NAME) } else { &unpacked };
        if let Some(file) = self.journaled_file(content) {
            let copy_journals =
                move |unpacked: &Path| file.copy_journals_from(&JournaledFile::in_folder(unpacked));
            on_disk(&unpacked, copy_journals).await?;
        }

        let set_aside = self.make_room(original, aside_name).await?;
        rename(content, &path)?;
        on_disk(&path, sync).await?;
        self.engine()?.accept_folder(original).await?;

        tracing::info!(path = original.path, "path of a project restored");
        Ok(set_aside)
    }

    /// Returns the journals that the last container of a single file has left. They belong into the archive of the file.
    pub(super) fn saved_journals(&self, found: &LocalVolume) -> Vec<PathBuf> {
        let file = self.journaled_file(found.path.as_ref());
        file.map(|file| file.saved_journals()).unwrap_or_default()
    }

    fn journaled_file(&self, path: &Path) -> Option<JournaledFile> {
        self.containers.as_ref()?.journaled_file(path)
    }

    /// Renames what is at a path, unless nothing would be lost with it.
    async fn make_room(
        &self,
        original: &ProjectPath,
        aside_name: Option<&str>,
    ) -> Result<Option<LocalVolume>, StorageError> {
        let Some(present) = self.list_paths(vec![original.clone()]).await?.pop() else {
            return Ok(None);
        };
        if present.is_open {
            return Err(StorageError(format!(
                "a running container can write to {}: stop it first",
                present.path
            )));
        }
        if present
            .project_path
            .is_some_and(|found| found.is_empty && found.is_file == original.is_file)
        {
            return Ok(None);
        }

        let Some((_, ending)) = aside_name.and_then(|name| name.rsplit_once('.')) else {
            return Err(StorageError(format!(
                "{} is not empty: --replace sets it aside",
                present.path
            )));
        };
        let aside = format!("{}.{ending}", present.path);
        rename(present.path.as_ref(), aside.as_ref())?;
        Ok(Some(LocalVolume { path: aside, ..Default::default() }))
    }
}

/// Whether a path is a socket, a pipe or a device.
async fn is_special(path: &str) -> bool {
    let path = PathBuf::from(path);
    let look = move || path.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir());

    spawn_blocking(look).await.unwrap_or(false)
}

/// Creates a missing folder as its first task would. If the project folder is gone too, the data may have left with it.
fn create_in_project(path: &Path, key: &str) -> io::Result<()> {
    let place = MountPlace { path: path.display().to_string(), ..Default::default() };
    let has_project_folder =
        place.project_folder(key).is_some_and(|folder| Path::new(&folder).is_dir());

    if has_project_folder && !path.is_symlink() {
        create_folder(path)?;
    }
    Ok(())
}

fn describe(asked: ProjectPath) -> io::Result<LocalVolume> {
    let path = fs::canonicalize(&asked.path)?;
    let metadata = path.metadata()?;
    if !metadata.is_file() && !metadata.is_dir() {
        // A socket or a device has no data.
        return Err(ErrorKind::NotFound.into());
    }

    let found = ProjectPath {
        is_file: metadata.is_file(),
        is_empty: if metadata.is_file() {
            metadata.len() == 0
        } else {
            path.read_dir()?.next().is_none()
        },
        has_inner_folders: asked.inner_paths.iter().any(|inner| !Path::new(inner).is_file()),
        identity: fingerprint(&path),
        ..asked
    };
    Ok(LocalVolume {
        name: found.name(),
        executor: DOCKER.to_owned(),
        driver: "local".to_owned(),
        path: path.display().to_string(),
        project_path: Some(found.into()),
        ..Default::default()
    })
}

/// Returns the space for a path that may not exist yet.
pub(super) fn free_bytes(path: &Path) -> io::Result<u64> {
    available_bytes(path.ancestors().find(|outer| outer.exists()).unwrap_or(path))
}

/// Creates the folder around a path, and returns the path without links. Fails if no rename could replace it.
fn prepare_parent(path: &Path) -> io::Result<PathBuf> {
    let path = path.canonicalize().unwrap_or_else(|_| PathBuf::from_iter(path));
    let parent =
        path.parent().filter(|parent| parent.is_absolute()).ok_or(ErrorKind::InvalidInput)?;
    create_folder(parent)?;

    let device = parent.metadata()?.dev();
    if path.is_dir() && path.metadata()?.dev() != device {
        return Err(io::Error::other(
            "it is a mount point: stop its services, unmount it, create a file in the empty \
             folder, restore it with --replace, and copy the files to its disk",
        ));
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_folder_is_created_only_in_a_project_folder_that_exists() {
        let project = tempfile::tempdir().unwrap();
        let present = project.path().join("var/out");
        let moved_away = project.path().join("gone/var/out");

        create_in_project(&present, "./var/out").unwrap();
        create_in_project(&moved_away, "./var/out").unwrap();

        assert!(present.is_dir());
        assert!(!moved_away.exists());
    }
}
