//! Collects what this machine, the files and the flags say about the data of a project.

use std::{collections::BTreeMap, env, fs, path::Path, time::SystemTime};

use compose::{Stack, is_empty_folder};
use project_plan::mounts::moves::{
    LocalDisk, PathChanges, expects_data_in, folder_of, record_folder,
};
use protocol::{
    finding::Finding,
    swarm::{DataFacts, FolderState, ProjectData, ProjectOrigin, StackPlaces},
    wire::Task,
};
use swarm_client::{Client, Error, object::task::is_running};

use super::{copied_folder, origin};
use crate::stack::options::DeployOptions;

struct ThisDisk;

impl LocalDisk for ThisDisk {
    fn lacks_files(&self, path: &Path) -> bool {
        is_empty_folder(path) || path.try_exists().is_ok_and(|exists| !exists)
    }

    fn is_same(&self, one: &Path, other: &Path) -> bool {
        match (one.canonicalize(), other.canonicalize()) {
            (Ok(one), Ok(other)) => one == other,
            (Err(_), _) | (_, Err(_)) => false,
        }
    }
}

/// A project folder, and what has happened to the paths that the cluster mounts from this machine.
pub(super) struct LocalData {
    origin: ProjectOrigin,
    /// `None` unless this machine is known to be a node.
    node_id: Option<String>,
    changes: PathChanges,
    /// The paths on which tasks may start without their data.
    lost_paths: Vec<String>,
    /// The recorded folders of this machine that have no entry.
    empty_paths: Vec<String>,
}

impl LocalData {
    /// Looks at the disk, and lets the recorded `places` follow a moved project folder.
    pub(super) fn examine(
        client: &Client,
        folder: &Path,
        places: &mut StackPlaces,
        options: &DeployOptions,
    ) -> Self {
        let origin = origin::of_folder(folder);
        let node_id = options.mounts.local_node(client).map(str::to_owned);

        // A path that this user may not look at counts as present.
        let exists = |path: &Path| path.try_exists().unwrap_or(true);
        let changes =
            node_id.as_ref().map(|node| PathChanges::follow(places, node, &origin, exists));

        let is_empty = |path: &String| fs::read_dir(path).is_ok_and(|mut all| all.next().is_none());
        let local = places.paths.values().filter(|place| Some(&place.node_id) == node_id.as_ref());
        let empty_paths = local.map(|place| place.path.clone()).filter(is_empty).collect();

        Self {
            origin,
            node_id,
            changes: changes.unwrap_or_default(),
            lost_paths: Vec::new(),
            empty_paths,
        }
    }

    /// Fails in a copy of the folder of a stopped project, because the user may mean either of the two.
    pub(super) fn check_not_copied(
        &self,
        places: &StackPlaces,
        tasks: &[Task],
    ) -> Result<(), Error> {
        if tasks.iter().any(is_running) {
            return Ok(());
        }

        let local_places =
            places.paths.iter().filter(|(_, place)| Some(&place.node_id) == self.node_id.as_ref());
        for (key, place) in local_places {
            let Some(used_folder) = folder_of(key, place) else { continue };
            let here = Path::new(&self.origin.folder).join(key);

            // Both folders may have a link to the same data.
            let is_same =
                here.canonicalize().is_ok_and(|resolved| resolved == Path::new(&place.path));
            if !is_same && copied_folder::has_data_of(&here, Path::new(&place.path)) {
                return Err(Error::Failed(format!(
                    "nothing was deployed, because this folder has a copy of {key}, but the project \
                     uses {}: to use the copy, add --reset-mounts; to keep the original, run `up` in \
                     {used_folder} first",
                    place.path
                )));
            }
        }
        Ok(())
    }

    /// Checks the planned mounts of a stack with the `states` that the nodes have reported, and completes their `places`.
    pub(super) fn check(
        &mut self,
        stack: &mut Stack,
        places: &mut StackPlaces,
        states: &BTreeMap<String, FolderState>,
        findings: &mut Vec<Finding>,
    ) -> Result<(), Error> {
        let local_folder = self.node_id.as_ref().map(|_| self.origin.folder.as_str());
        self.changes.follow_reports(states, places, &ThisDisk);
        self.changes.refuse_paths_of_other_checkouts(&stack.name, places, local_folder);

        let planned = Vec::from_iter(stack.services.iter().map(|service| &service.spec));
        let is_mounted = |path: &str| planned.iter().any(|spec| expects_data_in(spec, path));
        self.changes.check(is_mounted).map_err(Error::Failed)?;
        self.changes.check_moves(&planned).map_err(Error::Failed)?;
        self.changes.take_back_unused_moves(places, &planned);

        let specs = stack.services.iter_mut().map(|service| &mut service.spec).collect();
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        self.lost_paths = self.changes.permit_fresh_starts(specs, now);

        if let Some(node_id) = &self.node_id {
            record_folder(places, node_id, &self.origin);
        }
        findings.append(&mut self.changes.findings);
        Ok(())
    }

    /// Returns the facts for the leader, except those about images.
    pub(super) fn into_facts(
        self,
        stack: &Stack,
        record: Option<&ProjectData>,
        options: &DeployOptions,
    ) -> DataFacts {
        let project = &stack.name;
        let is_named = options.is_named || env::var_os("COMPOSE_PROJECT_NAME").is_some();
        let last = record.and_then(|record| record.origin.as_ref());

        let file_of = |service: &compose::StackService| {
            (service.spec.name().to_owned(), origin::file_key(Path::new(service.place.file_name())))
        };

        DataFacts {
            is_named_after_folder: !is_named
                && origin::is_named_after(project, &self.origin.folder),
            has_namesake_folder: last
                .is_some_and(|last| origin::has_namesake(project, last, &self.origin)),
            origin: Some(self.origin),
            protects: stack.data.protect.as_ref().map(|protect| protect.value),
            is_disposable: options.is_disposable,
            leaving_services: options.acceptance.service_names(project),
            resets_mounts: options.mounts.reset_mounts,
            service_files: stack.services.iter().map(file_of).collect(),
            images: Default::default(),
            moved_folders: self.changes.moved_folders,
            replaced_paths: self.lost_paths,
            empty_paths: self.empty_paths,
            keeps_origin: options.is_for_run,
            is_named_by_caller: is_named,
            external_volumes: stack.external_volumes.keys().cloned().collect(),
        }
    }
}
