//! Takes the steps that the leader asks for about the originals of moved folders
//! (`docs/internals/design/project-data.md`).

mod renames;
#[cfg(test)]
mod tests;

use std::{
    io,
    path::{Path, PathBuf},
};

use actors_agent::agent::traits::StorageError;
use bollard::query_parameters::ListContainersOptions;
use node_os::blocking::spawn_blocking;
use protocol::swarm::{FolderOriginal, ProjectPath, folder_original::Step};

use self::renames::OriginalPath;
use crate::{
    engine::answers::{self, items, text},
    mounted_paths::MountedPaths,
    mounts::{
        folder_places::FolderFacts,
        superseded_folders::SupersededFolders,
        tracked_files::{self, TrackedFiles},
    },
    read,
    volumes::EngineVolumes,
};

impl EngineVolumes {
    /// Takes the step that is due, and returns what has become of the original. Returns `None` if no mark is there to remove.
    pub async fn settle_original(
        &self,
        asked: &FolderOriginal,
    ) -> Result<Option<FolderOriginal>, StorageError> {
        match asked.due() {
            Step::Done => Ok(None),
            Step::Supersede => self.supersede(asked).await.map(Some),
            Step::Return => self.complete_return(asked).await.map(|()| Some(asked.clone())),
            Step::Forget => {
                let path = Path::new(asked.old_path());
                SupersededFolders::store(self.node.state_folder(), path, None)
                    .map_err(failure_at(path))?;
                Ok(Some(asked.clone()))
            }
            Step::Reinstate => {
                let marks = SupersededFolders::load(self.node.state_folder());
                let Some(path) = marks.path_of(&asked.volume) else { return Ok(None) };

                self.reinstate(path).await?;

                let found = self.look_at_original(path).await?;
                let obstacle =
                    marks.get(path).and_then(|mark| mark.describe_absence(found.as_ref()));
                let obstacle = obstacle.unwrap_or_default().to_owned();
                Ok(Some(FolderOriginal { obstacle, ..asked.clone() }))
            }
        }
    }

    /// Makes the originals at and around a path usable again, because an admin has chosen that path.
    pub async fn reinstate_originals_around(
        &self,
        chosen: &ProjectPath,
    ) -> Result<(), StorageError> {
        let marks = SupersededFolders::load(self.node.state_folder());

        for (path, _) in marks.around(Path::new(&chosen.path)) {
            self.reinstate(&path).await?;
        }
        Ok(())
    }

    async fn reinstate(&self, path: &Path) -> Result<(), StorageError> {
        let found = self.look_at_original(path).await?;
        self.original_at(path).reinstate(found.as_ref()).map_err(failure_at(path))
    }

    async fn supersede(&self, asked: &FolderOriginal) -> Result<FolderOriginal, StorageError> {
        let moved = asked.path.clone().unwrap_or_default();
        let path = Path::new(asked.old_path());
        let original = self.original_at(path);

        // The mark comes first, because it must also hold while the engine does not answer.
        let found = self.look_at_original(path).await?;
        let is_marked = original.mark(&moved, found.as_ref()).map_err(failure_at(path))?;

        let tracked = tracked_files::find(path).await;
        let mut obstacle = if is_marked {
            self.obstacle_to_rename(&moved, &tracked).await?
        } else {
            Some("other files are at its path".to_owned())
        };

        if obstacle.is_none()
            && let TrackedFiles::Placeholders(placeholders) = &tracked
            && let Err(error) = original.rename(Path::new(&asked.path_to_keep()), placeholders)
        {
            obstacle = Some(format!("it cannot be renamed: {error}"));
        }

        let kept_path = original.kept_path().unwrap_or_default().display().to_string();
        Ok(FolderOriginal { kept_path, obstacle: obstacle.unwrap_or_default(), ..asked.clone() })
    }

    /// Says why what is at a path must keep its name.
    async fn obstacle_to_rename(
        &self,
        moved: &ProjectPath,
        tracked: &TrackedFiles,
    ) -> Result<Option<String>, StorageError> {
        let path = PathBuf::from_iter(Path::new(&moved.path));

        let reason = if moved.is_project_folder() {
            "it is the project folder"
        } else if !path.parent().is_some_and(Path::is_dir) {
            "the folder around it is gone"
        } else if path.is_symlink() {
            "it is a link"
        } else if *tracked == TrackedFiles::Content {
            "Git tracks files in it"
        } else if *tracked == TrackedFiles::Unknown {
            "Git does not say whether it tracks files in it"
        } else {
            let user = self.running_user_of(&path).await?;
            return Ok(user.map(|name| format!("container {name} uses it")));
        };
        Ok(Some(reason.to_owned()))
    }

    /// Returns the name of a running container that mounts a path or a part of it.
    async fn running_user_of(&self, path: &Path) -> Result<Option<String>, StorageError> {
        let paths = MountedPaths::load(&self.node).await?;
        let list = |docker| answers::list_containers(docker, ListContainersOptions::default());

        for container in read(&self.node.engine, list).await? {
            let mut mounts = items(&container["Mounts"]);
            if mounts.any(|mount| paths.is_within(mount, path)) {
                return Ok(Some(text(&container["Names"][0]).trim_start_matches('/').to_owned()));
            }
        }
        Ok(None)
    }

    async fn complete_return(&self, asked: &FolderOriginal) -> Result<(), StorageError> {
        let path = Path::new(asked.old_path());
        let arrival = PathBuf::from(asked.arrival_path());
        self.check_disk(path.to_owned()).await?;

        self.original_at(path).install(&arrival).map_err(failure_at(&arrival))?;
        self.accept_folder(&asked.path.clone().unwrap_or_default()).await?;
        SupersededFolders::store(self.node.state_folder(), path, None).map_err(failure_at(path))
    }

    /// Fails while the disk of a path is absent, because the original would then seem to be gone.
    async fn look_at_original(&self, path: &Path) -> Result<Option<FolderFacts>, StorageError> {
        self.check_disk(path.to_owned()).await?;

        let owned_path = path.to_owned();
        let found = spawn_blocking(move || FolderFacts::of(&owned_path)).await;
        found.unwrap_or_else(|panic| Err(panic.into())).map_err(failure_at(path))
    }

    fn original_at<'p>(&'p self, path: &'p Path) -> OriginalPath<'p> {
        OriginalPath { state_folder: self.node.state_folder(), path }
    }
}

fn failure_at(path: &Path) -> impl FnOnce(io::Error) -> StorageError {
    move |error| StorageError(format!("cannot use {}: {error}", path.display()))
}
