//! What the preparation of a deployment needs to know from the nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use protocol::{
    local_volume::{is_name, is_system_path},
    swarm::{
        ListLocalVolumesResponse, PrepareRequest, ProjectCheckout, ProjectRecord,
        mount_source::Declaration,
    },
    wire::{ServiceSpec, service_spec::Mode},
};

use super::specs;
use crate::mounts::{moves::PathChanges, sources::key_in_folder};

/// The questions for all nodes.
#[derive(Debug, Default)]
pub struct NodeQuestions {
    /// Which nodes lack these absolute paths that the project reads or begins to write, such as `/etc/letsencrypt`?
    pub paths: BTreeSet<String>,
    /// Does any node have these volumes, each of which stands for a folder of a node?
    pub volumes: BTreeSet<String>,
    /// Do these directly mounted paths of the project still have their data? They are listed by the IDs of their nodes.
    pub folders: BTreeMap<String, BTreeSet<String>>,
}

impl NodeQuestions {
    /// Returns the questions for a request that changes this record.
    pub fn of(request: &PrepareRequest, record: &ProjectRecord) -> Self {
        let mut questions = Self::default();
        let Some(checkout) = &request.checkout else { return questions };

        for spec in specs(&request.services) {
            // As under Compose, a service runs on the node with the project folder, unless its files place it.
            let runs_on_client_node = !checkout.node_id.is_empty() && !has_own_placement(spec);
            if !runs_on_client_node {
                questions.paths.extend(unplaced_paths_of_node(spec, checkout, record));
            }
            questions.paths.extend(earlier_paths_of_empty_sources(spec, checkout, record));
            questions.volumes.extend(folder_volumes(spec));

            for path in written_paths_of_checkout(spec, checkout) {
                questions.folders.entry(checkout.node_id.clone()).or_default().insert(path);
            }
        }

        // A client on another machine has no node to ask.
        questions.folders.remove("");

        // If the project folder has moved, both the earlier and the present paths matter.
        let mut followed = record.clone();
        PathChanges::detect_and_follow(&mut followed, checkout);
        questions.add_folders(&followed);
        questions.add_folders(record);
        questions
    }

    /// Drops the questions about all paths that the record lacks.
    pub fn keep_recorded_paths(&mut self, record: &ProjectRecord) {
        self.paths.clear();
        self.folders.clear();
        self.add_folders(record);
    }

    /// Also asks for the directly mounted paths of a record.
    fn add_folders(&mut self, record: &ProjectRecord) {
        for (key, place) in &record.places {
            if !key.starts_with('/') && !place.path.is_empty() && !place.node_id.is_empty() {
                self.folders.entry(place.node_id.clone()).or_default().insert(place.path.clone());
            }
        }
    }

    /// Returns the volumes that a search proves to be absent. A node that has not answered may have any of them.
    pub fn absent_volumes(search: ListLocalVolumesResponse) -> Vec<String> {
        if search.has_all_answers() { search.absent_names } else { Vec::new() }
    }
}

fn has_own_placement(spec: &ServiceSpec) -> bool {
    let is_global = matches!(spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)));
    is_global || spec.group().is_some() || !spec.constraints().is_empty()
}

/// Returns the sources of a service that are neither files of the project nor system paths, except the writable ones that
/// have a place.
fn unplaced_paths_of_node(
    spec: &ServiceSpec,
    checkout: &ProjectCheckout,
    record: &ProjectRecord,
) -> Vec<String> {
    let mut paths = Vec::new();

    for mount in spec.bind_mounts() {
        let source = checkout.sources.get(&mount.source);
        let is_relative = source.is_some_and(|source| source.written_path.is_some());
        let is_of_project = is_relative || Path::new(&mount.source).starts_with(&checkout.folder);

        let key = key_in_folder(&mount.source, source, Path::new(&checkout.folder));
        let is_placed = !mount.readonly && record.places.contains_key(&key);

        if !is_of_project && !is_placed && !is_system_path(&mount.source) {
            paths.push(mount.source.clone());
        }
    }
    paths
}

/// Returns the paths in the recorded project folder for the sources of a service that have no files in this one. A writable
/// source counts only on another machine, until it has a place.
fn earlier_paths_of_empty_sources(
    spec: &ServiceSpec,
    checkout: &ProjectCheckout,
    record: &ProjectRecord,
) -> Vec<String> {
    let is_recorded_folder = !checkout.node_id.is_empty() && checkout.folder == record.folder;
    if record.folder.is_empty() || is_recorded_folder {
        return Vec::new();
    }

    let mut paths = Vec::new();
    for mount in spec.bind_mounts() {
        let Some(source) = checkout.sources.get(&mount.source) else { continue };
        let key = key_in_folder(&mount.source, Some(source), Path::new(&checkout.folder));

        let needs_earlier_files = if mount.readonly {
            source.lacks_files()
        } else {
            let has_no_source = source.lacks_files() || source.declaration() == Declaration::Data;
            has_no_source && checkout.node_id.is_empty() && !record.places.contains_key(&key)
        };
        if needs_earlier_files
            && let Ok(inner) = Path::new(&mount.source).strip_prefix(&checkout.folder)
        {
            // Collecting the components drops a trailing slash.
            let path = PathBuf::from_iter(&Path::new(&record.folder).join(inner));
            paths.push(path.display().to_string());
        }
    }
    paths
}

/// Returns the writable sources of a service that are relative or within the project folder, without their links.
fn written_paths_of_checkout(spec: &ServiceSpec, checkout: &ProjectCheckout) -> Vec<String> {
    let mut paths = Vec::new();

    for mount in spec.bind_mounts().filter(|mount| !mount.readonly) {
        let Some(source) = checkout.sources.get(&mount.source) else { continue };

        if source.written_path.is_some() || Path::new(&mount.source).starts_with(&checkout.folder) {
            paths.push(source.resolved_path.clone());
        }
    }
    paths
}

fn folder_volumes(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let mounts = spec.container().into_iter().flat_map(|container| &container.mounts);
    let of_folders = mounts.filter(|mount| mount.is_folder_volume() && is_name(&mount.source));

    of_folders.map(|mount| mount.source.clone())
}
