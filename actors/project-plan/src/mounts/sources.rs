//! The keys of the sources of bind mounts, and which sources count as writable.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use protocol::{
    local_volume::is_system_path,
    swarm::{
        MountPlace, MountSource,
        mount_source::{Declaration, Kind},
    },
    wire::{Mount, ServiceSpec},
};
use rollout::plan::run_data::PROJECT_FOLDER;

use super::{ClusterSnapshot, MountPlanner, ProjectFolder};

/// Whether a spec mounts exactly this path, and can write to it.
pub(super) fn writes_to(spec: &ServiceSpec, path: &str) -> bool {
    spec.bind_mounts().any(|mount| mount.source == path && !mount.readonly)
}

/// Whether a spec starts tasks that can write to a path.
pub(super) fn starts_writer(spec: &ServiceSpec, path: &str) -> bool {
    spec.replicas_max() != Some(0) && writes_to(spec, path)
}

/// The sources of all bind mounts of a project, by their absolute paths.
pub(super) struct Sources {
    /// Only the keys of the project's own paths are relative.
    pub(super) keys: BTreeMap<String, String>,
    /// The sources that can hold data which a service of the files has written.
    writable: BTreeSet<String>,
    /// The paths that deployed services write to which this deployment leaves out.
    written_by_others: BTreeSet<String>,
    /// The names of the services in the files.
    pub(super) services: BTreeSet<String>,
}

impl Sources {
    pub(super) fn new(
        project: &ProjectFolder<'_>,
        specs: &[&ServiceSpec],
        cluster: &ClusterSnapshot<'_>,
    ) -> Self {
        let mut keys = BTreeMap::new();
        let mut writable = BTreeSet::new();
        for mount in specs.iter().flat_map(|spec| spec.bind_mounts()) {
            let key = key_of(&mount.source, project);
            if !mount.readonly && !is_system_path(&key) {
                writable.insert(mount.source.clone());
            }
            keys.insert(mount.source.clone(), key);
        }
        keep_keys_of_moved_folders(&mut keys, project, cluster);
        writable.extend(overlapping_node_paths(&keys, &writable));

        let mut written_by_others = BTreeSet::new();
        for (name, service) in &cluster.deployed {
            if specs.iter().all(|spec| spec.name() != name) {
                let written = service.mounts.iter().filter(|mount| !mount.readonly);
                written_by_others.extend(written.map(|mount| mount.source.clone()));
            }
        }

        let services = specs.iter().map(|spec| spec.name().to_owned()).collect();
        Self { keys, writable, written_by_others, services }
    }

    pub(super) fn key(&self, mount: &Mount) -> &str {
        &self.keys[&mount.source]
    }

    pub(super) fn with_key(&self, wanted: &str) -> Option<&str> {
        self.keys.iter().find(|(_, key)| *key == wanted).map(|(source, _)| source.as_str())
    }

    /// Whether the source of a mount is an absolute path of a node, and no part of the project.
    pub(super) fn is_of_node(&self, mount: &Mount) -> bool {
        self.key(mount).starts_with('/')
    }

    /// Whether any service of the files can write to the source of a mount.
    pub(super) fn is_writable(&self, mount: &Mount) -> bool {
        self.is_writable_source(&mount.source)
    }

    pub(super) fn is_writable_source(&self, source: &str) -> bool {
        self.writable.contains(source)
    }

    /// Whether a service that this deployment leaves out writes to a path of a node.
    pub(super) fn is_written_by_others(&self, path: &str) -> bool {
        self.written_by_others.contains(path)
    }
}

impl MountPlanner<'_> {
    /// Returns what the machine with the project's folder has at the source of a mount.
    pub(super) fn kind_of(&self, mount: &Mount) -> Option<Kind> {
        self.project.sources.get(&mount.source).map(MountSource::kind)
    }

    /// Returns the source of a mount without its links.
    pub(super) fn resolved_path<'m>(&'m self, mount: &'m Mount) -> &'m Path {
        let found = self.project.sources.get(&mount.source);
        Path::new(found.map_or(&mount.source, |found| &found.resolved_path))
    }

    pub(super) fn is_file(&self, mount: &Mount) -> bool {
        matches!(self.kind_of(mount), Some(Kind::File | Kind::LargeFile))
    }

    /// Whether `x-swarm.files` says this about the source of a mount.
    pub(super) fn is_declared(&self, mount: &Mount, declaration: Declaration) -> bool {
        let source = self.project.sources.get(&mount.source);
        source.is_some_and(|source| source.declaration() == declaration)
    }
}

/// Gives the sources in a folder that has moved into a volume their earlier keys, as `./data` for `../data` once the compose
/// file lies in a subfolder. The volume is named after its key, so the record cannot follow the new one.
fn keep_keys_of_moved_folders(
    keys: &mut BTreeMap<String, String>,
    project: &ProjectFolder<'_>,
    cluster: &ClusterSnapshot<'_>,
) {
    let places = &cluster.record.places;

    for former in &cluster.project.former_folders {
        let is_local = cluster.local_node == Some(former.node_id.as_str());
        let is_volume = places.get(&former.key).is_some_and(MountPlace::is_volume);
        if !is_local || !is_volume || keys.values().any(|key| *key == former.key) {
            continue;
        }

        for (source, key) in keys.iter_mut() {
            let Some(found) = project.sources.get(source) else { continue };
            let Ok(inner) = Path::new(&found.resolved_path).strip_prefix(&former.path) else {
                continue;
            };

            let earlier = if inner.as_os_str().is_empty() {
                former.key.clone()
            } else {
                Path::new(&former.key).join(inner).display().to_string()
            };
            // Most of a project folder is source, which has no place.
            let is_data = former.key != PROJECT_FOLDER || places.contains_key(&earlier);
            if is_data && !key.starts_with('/') && !places.contains_key(key.as_str()) {
                *key = earlier;
            }
        }
    }
}

/// Returns the paths of nodes that contain a writable source, or lie inside one. Their readers need the node of the
/// writer. The root folder is left out, because monitoring tools mount it on every node.
fn overlapping_node_paths(
    keys: &BTreeMap<String, String>,
    writable: &BTreeSet<String>,
) -> Vec<String> {
    let mut overlapping = Vec::new();
    for (source, key) in keys {
        let is_of_node = key.starts_with('/') && key != "/";
        let overlaps = |written: &String| {
            Path::new(source).starts_with(written) || Path::new(written).starts_with(source)
        };
        if is_of_node && writable.iter().any(overlaps) {
            overlapping.push(source.clone());
        }
    }
    overlapping
}

/// Returns the name of a source that is the same in every checkout: `./data`, `../shared`, `~/data` or `/srv`.
pub(super) fn key_of(source: &str, project: &ProjectFolder<'_>) -> String {
    key_in_folder(source, project.sources.get(source), project.path)
}

/// Like `key_of`, for a source that the client has `described` in a project `folder`.
pub(crate) fn key_in_folder(
    source: &str,
    described: Option<&MountSource>,
    folder: &Path,
) -> String {
    let written = described.and_then(|found| found.written_path.as_ref());

    let is_in_home_folder = written.is_some_and(|written| written.starts_with('~'));
    if !is_in_home_folder && let Some(key) = relative_key(source, written.is_some(), folder) {
        return key;
    }

    // Collecting the components drops trailing slashes.
    let path = Path::new(written.map_or(source, String::as_str));
    PathBuf::from_iter(path).display().to_string()
}

/// Returns a source relative to the project's folder. A source that the files name by an absolute path counts only
/// if it is inside that folder, as `${PWD}/data` is.
fn relative_key(source: &str, is_written_relative: bool, folder: &Path) -> Option<String> {
    // Every path is inside the root folder.
    folder.parent()?;

    let levels = if is_written_relative { usize::MAX } else { 1 };
    for (steps_up, ancestor) in folder.ancestors().take(levels).enumerate() {
        if let Ok(rest) = Path::new(source).strip_prefix(ancestor) {
            let prefix = if steps_up == 0 { "./".to_owned() } else { "../".repeat(steps_up) };
            return Some(format!("{prefix}{}", rest.display()));
        }
    }
    None
}
