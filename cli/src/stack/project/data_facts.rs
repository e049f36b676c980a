//! Collects what this machine, the files and the flags say about the data of a project.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::{Path, PathBuf},
};

use compose::{Stack, is_empty_folder};
use protocol::{
    local_volume::is_system_path,
    swarm::{DataFacts, FoundPath, MountPlace, ProjectData, ProjectOrigin},
    wire::{ContainerSpec, Mount, Service, Task},
};
use rollout::plan::data::file_targets;
use swarm_client::{Client, Error, object::task::is_running};

use super::{copied_folder, origin};
use crate::stack::options::DeployOptions;

/// A project folder, and the paths that the cluster mounts from this machine.
pub(super) struct LocalData {
    pub(super) origin: ProjectOrigin,
    /// `None` unless this machine is known to be a node.
    pub(super) node_id: Option<String>,
    /// The recorded places on that node, by their keys.
    places: BTreeMap<String, MountPlace>,
    /// The paths that deployed services read on that node.
    read_paths: Vec<String>,
    /// The paths inside the places over which the files mount something.
    covered_paths: Vec<PathBuf>,
}

impl LocalData {
    pub(super) fn new(
        client: &Client,
        folder: &Path,
        recorded: &BTreeMap<String, MountPlace>,
        options: &DeployOptions,
    ) -> Self {
        let node_id = options.mounts.local_node(client).map(str::to_owned);
        let mut places = recorded.clone();
        places.retain(|_, place| Some(&place.node_id) == node_id.as_ref());

        Self {
            origin: origin::of_folder(folder),
            node_id,
            places,
            read_paths: Vec::new(),
            covered_paths: Vec::new(),
        }
    }

    /// Adds the paths that these services read on this machine. They may have the files that this checkout lacks.
    pub(super) fn with_read_paths(mut self, running: &[Service]) -> Self {
        let Some(node_id) = &self.node_id else { return self };

        let specs = running.iter().filter_map(|service| service.spec.as_ref());
        for spec in specs.filter(|spec| spec.requires_node(node_id)) {
            let read = spec.bind_mounts().filter(|mount| mount.readonly);
            self.read_paths.extend(read.map(|mount| mount.source.clone()));
        }
        self
    }

    /// Adds the paths that other mounts cover inside the places, as `/app/node_modules` does below `.:/app`.
    pub(super) fn with_covered_paths(
        mut self,
        stack: &Stack,
        record: Option<&ProjectData>,
    ) -> Self {
        for outer in record.into_iter().flat_map(|record| &record.uses) {
            let is_local = self.places.values().any(|place| place.path == outer.location);
            let service = stack.service(&outer.service).filter(|_| is_local);
            let Some(service) = service else { continue };
            let Some(container) = service.spec.container() else { continue };

            let covering = container.mounts.iter().filter(|mount| !repeats_files(container, mount));
            let mounted = covering.map(|mount| mount.target.as_str());
            for target in mounted.chain(file_targets(&service.spec)) {
                if let Ok(inner) = Path::new(target).strip_prefix(&outer.target)
                    && !inner.as_os_str().is_empty()
                {
                    self.covered_paths.push(Path::new(&outer.location).join(inner));
                }
            }
        }
        self
    }

    /// Looks at each mounted path, and at the path that a recorded one has if its project folder has moved here.
    pub(super) fn found_paths(&self) -> BTreeMap<String, FoundPath> {
        let mut found = BTreeMap::new();

        for path in self.read_paths.iter().filter(|path| !is_system_path(path)) {
            found.insert(path.clone(), look_at(Path::new(path)));
        }
        for path in &self.covered_paths {
            found.insert(path.display().to_string(), look_at(path));
        }
        for (key, place) in &self.places {
            found.insert(place.path.clone(), look_at(Path::new(&place.path)));

            if let Some(inner) = key.strip_prefix("./") {
                // Collecting the components drops a trailing slash.
                let here = PathBuf::from_iter(&Path::new(&self.origin.folder).join(inner));
                found.insert(here.display().to_string(), look_at(&here));
            }
        }
        found
    }

    /// Returns the other project folders on this node of which this one is a clone. `last_folder` is the one from which
    /// paths were last mounted.
    ///
    /// With `--remove-orphans`, the user says that these files replace those of all other folders, so each counts.
    pub(super) fn related_folders(
        &self,
        last_folder: &str,
        options: &DeployOptions,
    ) -> Vec<String> {
        let with_data = self.places.iter().filter_map(|(key, place)| place.project_folder(key));
        let mut folders = BTreeSet::from_iter(with_data);
        if self.node_id.is_some() && !last_folder.is_empty() {
            folders.insert(last_folder.to_owned());
        }

        let own = &self.origin.folder;
        folders.retain(|folder| {
            let is_other = !are_same_files(Path::new(folder), Path::new(own));
            is_other && (options.prune == Some(true) || origin::are_clones(folder, own))
        });
        folders.into_iter().collect()
    }

    /// Fails if the command runs in a copy of the project folder that includes its data, as after `cp -r app app2`. The user
    /// may then mean either the original `app/data` or the copy `app2/data`, and the error says how to choose.
    ///
    /// Passes without a check while one of the project's `tasks` runs, because the original is then plainly in use.
    pub(super) fn check_not_copied(&self, tasks: &[Task]) -> Result<(), Error> {
        if tasks.iter().any(is_running) {
            return Ok(());
        }

        // `key` is a path as the compose files write it, such as `./data`. `place` is where that data was deployed.
        for (key, place) in &self.places {
            // Data outside a project folder is not copied with one.
            let Some(used_folder) = place.project_folder(key) else { continue };

            // A folder keeps its identity when it is moved, whereas a copy gets another. If the data was deployed from
            // this very folder, directly or through a link, this folder is no copy.
            let identity = &self.origin.folder_identity;
            let is_used_folder = !identity.is_empty() && place.folder_identity == *identity;
            if is_used_folder || place.is_linked_from(identity) {
                continue;
            }

            let here = Path::new(&self.origin.folder).join(key);
            let original = Path::new(&place.path);

            if !are_same_files(&here, original) && copied_folder::has_data_of(&here, original) {
                return Err(Error::Failed(describe_copy(key, place, &used_folder)));
            }
        }
        Ok(())
    }

    /// Returns what the leader needs to protect the data of a project: the folder that it is deployed from, how it got its
    /// name, and what the flags permit. The caller adds the facts about images and about folders that Git ignores.
    ///
    /// `record` is what the leader has stored at the last deployment, if there was one. It reveals a namesake: an unrelated
    /// folder with the same name, such as `/a/app` for `/b/app`, from which that deployment was made.
    pub(super) fn into_facts(
        self,
        stack: &Stack,
        record: Option<&ProjectData>,
        options: &DeployOptions,
    ) -> DataFacts {
        let project = &stack.name;
        let is_named_by_caller = options.is_named || env::var_os("COMPOSE_PROJECT_NAME").is_some();
        let is_named_after_folder =
            !is_named_by_caller && origin::is_named_after(project, &self.origin.folder);

        let last_origin = record.and_then(|record| record.origin.as_ref());
        let has_namesake_folder =
            last_origin.is_some_and(|last| origin::has_namesake(project, last, &self.origin));

        let name_and_compose_file = |service: &compose::StackService| {
            (service.spec.name().to_owned(), origin::file_key(Path::new(service.place.file_name())))
        };

        let filled =
            self.covered_paths.iter().filter(|path| path.is_dir() && !is_empty_folder(path));
        let filled_paths = filled.map(|path| path.display().to_string()).collect();

        DataFacts {
            filled_paths,
            is_named_after_folder,
            has_namesake_folder,
            origin: Some(self.origin),
            protects: stack.data.protect.as_ref().map(|protect| protect.value),
            is_disposable: options.is_disposable,
            leaving_services: options.acceptance.service_names(project),
            resets_mounts: options.mounts.reset_mounts,
            service_files: stack.services.iter().map(name_and_compose_file).collect(),
            // `swarmctl run` does not change which folder the project counts as deployed from.
            keeps_origin: options.is_for_run,
            is_named_by_caller,
            is_dry_run: options.manner.dry_run,
            external_volumes: stack.external_volumes.keys().cloned().collect(),
            ..Default::default()
        }
    }
}

/// Whether a mount has the same source that an outer one has at its path, as `./conf:/app/conf:ro` below `.:/app`.
fn repeats_files(container: &ContainerSpec, mount: &Mount) -> bool {
    container.mounts.iter().filter(|outer| outer.target != mount.target).any(|outer| {
        let inner = Path::new(&mount.target).strip_prefix(&outer.target);
        inner.is_ok_and(|inner| Path::new(&outer.source).join(inner) == Path::new(&mount.source))
    })
}

/// Whether two paths lead to the same folder or file. A recorded path may have become a link since it was deployed.
fn are_same_files(one: &Path, other: &Path) -> bool {
    one.canonicalize().is_ok_and(|target| other.canonicalize().ok() == Some(target))
}

/// Says how to choose between this folder's copy of `key`, and its recorded `place` in `used_folder`.
fn describe_copy(key: &str, place: &MountPlace, used_folder: &str) -> String {
    let path = &place.path;
    let history = if place.restoration.is_empty() { "" } else { ", which a restore has filled" };

    // After a move of the project folder, a restore creates the old folder again with nothing but the data.
    let way_to_keep = if has_yaml_file(Path::new(used_folder)) {
        format!("run `up` in {used_folder} first")
    } else {
        format!("rename {key} here, move {path} into its place, and add --reset-mounts")
    };

    format!(
        "nothing was deployed, because this folder has a copy of {key}, but the project uses \
         {path}{history}: to use the copy, add --reset-mounts; to keep the original, {way_to_keep}"
    )
}

/// Whether a folder may have compose files, which can have any name.
fn has_yaml_file(folder: &Path) -> bool {
    let mut entries = fs::read_dir(folder).into_iter().flatten().flatten();

    entries.any(|entry| {
        entry.path().extension().is_some_and(|ending| ending == "yaml" || ending == "yml")
    })
}

fn look_at(path: &Path) -> FoundPath {
    // A path that this user may not look at counts as present.
    let is_missing = path.try_exists().is_ok_and(|exists| !exists);

    FoundPath {
        is_missing,
        lacks_files: is_missing || is_empty_folder(path),
        has_no_entry: fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none()),
        resolved_path: path.canonicalize().unwrap_or_default().display().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn up_in_the_other_folder_is_advised_only_if_that_has_compose_files() {
        let folder = tempfile::tempdir().unwrap();
        let used_folder = folder.path().display().to_string();
        let place = MountPlace { path: format!("{used_folder}/data"), ..Default::default() };
        let advice = || describe_copy("./data", &place, &used_folder);
        assert!(advice().contains("into its place"), "{}", advice());

        fs::write(folder.path().join("compose.yaml"), "").unwrap();

        assert!(advice().contains("run `up` in"), "{}", advice());
    }

    #[test]
    fn folder_without_git_continues_another_only_if_it_removes_the_orphans() {
        let folder = tempfile::tempdir().unwrap();
        let local = LocalData {
            origin: origin::of_folder(folder.path()),
            node_id: Some("a".into()),
            places: BTreeMap::new(),
            read_paths: Vec::new(),
            covered_paths: Vec::new(),
        };
        let related = |prune| {
            local.related_folders("/releases/1", &DeployOptions { prune, ..Default::default() })
        };

        assert!(related(None).is_empty());
        assert_eq!(related(Some(true)), ["/releases/1"]);
    }

    #[test]
    fn recorded_path_that_has_become_a_link_is_no_copy_of_itself() {
        let folder = tempfile::tempdir().unwrap();
        let link = folder.path().join("data");
        let disk = folder.path().join("disk");
        fs::create_dir(&disk).unwrap();
        fs::write(disk.join("table"), "rows").unwrap();
        std::os::unix::fs::symlink(&disk, &link).unwrap();

        let place = MountPlace { path: link.display().to_string(), ..Default::default() };
        let local = LocalData {
            origin: origin::of_folder(folder.path()),
            node_id: None,
            places: [("./data".to_owned(), place)].into(),
            read_paths: Vec::new(),
            covered_paths: Vec::new(),
        };

        assert!(local.check_not_copied(&[]).is_ok());
    }
}
