//! Reads from the record of places which paths of a project a pinned service mounts from its node.
//!
//! The record has only the writable paths, and a spec has only absolute ones. So a read-only source counts as a path of
//! the project if it lies in a folder from which the project was deployed.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use crate::{
    swarm::{MountPlace, ProjectData, ProjectPath, StackPlaces},
    wire::{Mount, ServiceSpec, mount::Type},
};

/// What is recorded and deployed of one project on one node.
struct ProjectOnNode<'p> {
    project: &'p str,
    node_id: &'p str,
    places: &'p StackPlaces,
    /// The bind mounts of the services that are pinned to the node.
    mounts: Vec<&'p Mount>,
}

impl StackPlaces {
    /// Returns the node to which `swarmctl up` has pinned a service, if this spec of the service has that pin.
    pub fn pinned_node<'s>(&self, service: &str, spec: &'s ServiceSpec) -> Option<&'s str> {
        let last_pin = spec.pins().last()?;
        (self.services.get(service)? == last_pin).then_some(last_pin)
    }

    /// Returns the outermost written paths of a project on a node, and the paths outside of them that services read.
    /// With `./data`, `./data/db` and `./site:ro`, these are `./data` and `./site`.
    ///
    /// `record` adds the paths to which removed services have written. `deployed_spec` finds a service by its name.
    pub fn paths_on_node<'p>(
        &'p self,
        project: &'p str,
        node_id: &'p str,
        record: &ProjectData,
        deployed_spec: impl Fn(&str) -> Option<&'p ServiceSpec>,
    ) -> Vec<ProjectPath> {
        let pinned = self.services.iter().filter(|(_, recorded)| *recorded == node_id);
        let specs = pinned.filter_map(|(name, _)| deployed_spec(name));
        let mounts = specs.flat_map(ServiceSpec::bind_mounts).collect();

        ProjectOnNode { project, node_id, places: self, mounts }.paths(record)
    }
}

impl MountPlace {
    /// Returns the project folder in which this place lies, if its key is a path such as `./data`.
    pub fn project_folder(&self, key: &str) -> Option<String> {
        let inner = Path::new(key.strip_prefix("./")?);
        let path = Path::new(&self.path);
        if !path.ends_with(inner) {
            return None;
        }

        let folder = path.ancestors().nth(inner.components().count())?;
        Some(PathBuf::from_iter(folder).display().to_string())
    }
}

impl ProjectOnNode<'_> {
    fn paths(&self, record: &ProjectData) -> Vec<ProjectPath> {
        let mut paths = Vec::<ProjectPath>::new();

        for path in self.written_paths(record).into_iter().chain(self.read_paths()) {
            if let Some(outer) = paths.iter_mut().find(|outer| outer.provides(&path.path)) {
                if Path::new(&outer.path) != Path::new(&path.path) {
                    outer.inner_paths.push(path.path);
                }
            } else if paths.iter().all(|other| other.key != path.key) {
                paths.push(path);
            }
        }
        paths
    }

    /// Returns the places in the project folder to which services write, or have written before their removal. An outer
    /// one comes first.
    fn written_paths(&self, record: &ProjectData) -> Vec<ProjectPath> {
        let writable = self.mounts.iter().filter(|mount| !mount.readonly);
        let mut used = BTreeSet::from_iter(writable.map(|mount| Path::new(&mount.source)));
        used.extend(record.uses.iter().map(|data_use| Path::new(&data_use.location)));

        let mut by_path = BTreeMap::new();
        for (key, place) in &self.places.paths {
            let path = Path::new(&place.path);
            let is_in_folder = key.starts_with("./");

            if is_in_folder && place.node_id == self.node_id && used.contains(path) {
                let found = self.path(key.clone(), &place.path);
                by_path.insert(path, ProjectPath { is_written: true, ..found });
            }
        }
        by_path.into_values().collect()
    }

    /// Returns the read-only sources in the project folder.
    fn read_paths(&self) -> Vec<ProjectPath> {
        // Release 0.4 has not recorded the folder, but its writable places show it.
        let mut folders = vec![self.places.folder.clone()];
        folders
            .extend(self.places.paths.iter().filter_map(|(key, place)| place.project_folder(key)));
        folders.retain(|folder| !folder.is_empty());

        let mut paths = Vec::new();
        for mount in self.mounts.iter().filter(|mount| mount.readonly) {
            let source = Path::new(&mount.source);

            if let Some(inner) = folders.iter().find_map(|folder| source.strip_prefix(folder).ok())
            {
                paths.push(self.path(format!("./{}", inner.display()), &mount.source));
            }
        }
        paths
    }

    fn path(&self, key: String, path: &str) -> ProjectPath {
        ProjectPath {
            project: self.project.to_owned(),
            node_id: self.node_id.to_owned(),
            key,
            path: path.to_owned(),
            ..Default::default()
        }
    }
}

impl ServiceSpec {
    /// Returns those of the paths of a project of which this service sees any files.
    pub fn seen_paths(&self, mut paths: Vec<ProjectPath>) -> Vec<ProjectPath> {
        let mut sources = Vec::from_iter(self.bind_mounts().map(|mount| mount.source.as_str()));
        sources.retain(|source| paths.iter().any(|path| path.provides(source)));

        paths.retain(|path| {
            let lies_in =
                |source: &str| path.is_written && Path::new(&path.path).starts_with(source);
            sources.iter().any(|source| path.provides(source) || lies_in(source))
        });
        paths
    }
}
