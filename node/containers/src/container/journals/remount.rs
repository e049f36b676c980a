//! Lets journals follow a file that a service ceases to mount singly. A journal that lies beside its file always stays there,
//! because a program with the folder may be writing to it.
//!
//! Only the places of the service's own last task count. The journal of another service must stay where that service expects it.

use std::path::{Path, PathBuf};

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
