//! Lets journals follow a file that a service begins or ceases to mount singly.
//!
//! Only the places of the service's own last task count. The journal of another service must stay where that service expects it.

use std::{
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use actors_agent::agent::traits::ExecutorError;
use protocol::{
    compose_container::PROJECT_LABEL,
    image_volume::VolumeOwner,
    swarm::UsedPlace,
    wire::{Mount, TaskSpec, mount::Type},
};
use tokio::task::spawn_blocking;

use super::single_files::SingleFile;
use crate::{
    container::TaskContainer,
    engine::EngineAddress,
    mounts::{folder_places::FolderPlaces, remounted_files::FormerFile, used_places},
};

impl TaskContainer {
    /// Saves the journals that lie beside the files which the service has so far reached through their folder.
    pub(super) async fn take_journals_from_folders(
        &self,
        files: &[SingleFile],
    ) -> Result<(), ExecutorError> {
        let last_places = self.last_paths_of_service();

        for SingleFile { file, target } in files {
            let Some(folder) = folder_with_journals(file.path(), &last_places) else { continue };

            // The note has whole seconds.
            let last_use = Duration::from_secs(folder.last_use_unix_seconds.unsigned_abs() + 1);
            let file = file.clone();
            let taken = spawn_blocking(move || file.take_journals_beside(UNIX_EPOCH + last_use));

            taken.await.unwrap_or_else(|panic| Err(panic.into())).map_err(|error| {
                ExecutorError::Temporary(format!("cannot save the journal of {target}: {error}"))
            })?;
        }
        Ok(())
    }

    /// Returns the files with saved journals that the service has so far mounted singly, and whose journals now belong into
    /// a mounted folder. `singles` are the files that it still mounts singly.
    pub(super) async fn files_in_folders(&self, singles: &[SingleFile]) -> Vec<SingleFile> {
        let Some(spec) = self.task.spec.clone() else { return Vec::new() };
        let places = FolderPlaces::load(self.node.state_folder());
        let store = self.node.journal_store();

        let mut formers = Vec::new();
        for place in self.last_paths_of_service() {
            let path = Path::new(&place.location);
            formers.extend(FormerFile::at(path, places.identity(path), &store));
        }
        formers.retain(|former| !singles.iter().any(|single| former.is(&single.file)));
        if formers.is_empty() {
            return Vec::new();
        }

        let search = move || formers.iter().filter_map(|former| find(former, &spec)).collect();
        spawn_blocking(search).await.unwrap_or_default()
    }

    /// Returns the paths of this machine to which the last task of the service has written. A hook and a run count as their service.
    fn last_paths_of_service(&self) -> Vec<UsedPlace> {
        let is_local = matches!(self.node.config.engine, EngineAddress::Unix(_));
        let Some(container) = self.task.container().filter(|_| is_local) else { return Vec::new() };

        let facts = self.task.facts();
        let (project, service) = if self.task.is_of_project() {
            let own_name = VolumeOwner::of_task(&self.task).service;
            (&facts.project, self.task.hook_owner().unwrap_or(own_name).to_owned())
        } else if let Some(project) = container.labels.get(PROJECT_LABEL)
            && let Some(key) = container.compose_service_key()
        {
            (project, format!("{project}_{key}"))
        } else {
            return Vec::new();
        };

        let mut places = used_places::of_last_task(self.node.state_folder(), project, &service);
        places.retain(UsedPlace::is_path);
        places
    }
}

/// Returns the folder among the places of a task through which that task has written journals beside a file.
fn folder_with_journals<'p>(file: &Path, places: &'p [UsedPlace]) -> Option<&'p UsedPlace> {
    let own_mount = places.iter().find(|place| Path::new(&place.location) == file);

    places.iter().filter(|place| Path::new(&place.location) != file).find(|folder| {
        let Ok(inner) = file.strip_prefix(&folder.location) else { return false };
        let seen_at = Path::new(&folder.target).join(inner);

        own_mount.is_none_or(|mount| Path::new(&mount.target) == seen_at)
    })
}

/// Returns a file with its path in the container, if its journals would lie in a mount that keeps them. Blocks.
fn find(former: &FormerFile, spec: &TaskSpec) -> Option<SingleFile> {
    let keeps_files =
        |mount: &Mount| !mount.readonly && matches!(mount.r#type(), Type::Bind | Type::Volume);
    let mounts = spec.container()?.mounts.iter();

    mounts.filter(|mount| mount.r#type() == Type::Bind && !mount.readonly).find_map(|mount| {
        let (path, file) = former.find_in(Path::new(&mount.source))?;
        let inner = path.strip_prefix(&mount.source).ok()?;
        let target = PathBuf::from_iter(Path::new(&mount.target).iter().chain(inner));

        let is_visible = spec.mount_around(target.to_str()?) == Some(mount);
        let has_folder = spec.mount_around(target.parent()?.to_str()?).is_some_and(keeps_files);
        (is_visible && has_folder)
            .then(|| SingleFile { file, target: target.display().to_string() })
    })
}

#[cfg(test)]
mod tests {
    use protocol::swarm::data_use::Kind;

    use super::*;

    #[test]
    fn journals_lie_beside_a_file_only_if_the_task_has_opened_it_in_its_folder() {
        let has_journals_beside = |mounts: &[(&str, &str)]| {
            let place =
                |(source, target): &(&str, &str)| UsedPlace::at(Kind::NodePath, target, source);
            let places = Vec::from_iter(mounts.iter().map(place));
            folder_with_journals(Path::new("/shop/db"), &places).is_some()
        };

        assert!(has_journals_beside(&[("/shop", "/app")]));
        assert!(has_journals_beside(&[("/shop", "/app"), ("/shop/db", "/app/db")]));
        assert!(!has_journals_beside(&[("/shop", "/source"), ("/shop/db", "/app/db")]));
        assert!(!has_journals_beside(&[("/shop/db", "/app/db")]));
        assert!(!has_journals_beside(&[("/blog", "/app")]));
    }
}
