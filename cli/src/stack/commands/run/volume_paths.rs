//! Decides which paths of `--volume` the plan of the project places, like the paths in the compose files.

use std::{
    collections::BTreeMap,
    env, iter, mem,
    path::{Path, PathBuf},
};

use compose::{Stack, lacks_files};
use protocol::{
    finding::{Finding, FindingCode},
    swarm::MountPlace,
    wire::{Mount, ServiceSpec, mount::Type},
};
use rollout::plan::run_data::{PROJECT_FOLDER, RecordedSource, path_of_key};
use swarm_client::{Client, Error};

use super::{
    node_paths::{NodePaths, UserFolder, on_node_of_data},
    volume_data::{in_volume_of_project, means_local_files},
};
use crate::stack::options::RunWrites;

/// The bind mounts of the flags that go into the plan.
#[derive(Default)]
pub(super) struct PlannedPaths {
    mounts: Vec<Mount>,
    /// The names that compose files would give the recorded sources, by their absolute paths.
    relative_sources: BTreeMap<String, String>,
    /// The other node on which the run must mount its paths.
    node_id: Option<String>,
    /// The keys of the writable folders in the project that are mounted from this machine, and have no place.
    unplaced_keys: Vec<String>,
    /// The keys of the folders whose volumes the mounts may get, by the targets of these mounts.
    volume_keys: BTreeMap<String, String>,
    pub(super) findings: Vec<Finding>,
}

impl PlannedPaths {
    /// Takes those bind mounts out of the `additions` of a run that cannot simply be mounted from this machine.
    /// `service` is the spec that the files have for the run. Fails if the paths are on several nodes.
    pub(super) fn take(
        additions: &mut ServiceSpec,
        service: &ServiceSpec,
        folder: &Path,
        places: &BTreeMap<String, MountPlace>,
        client: &Client,
    ) -> Result<Self, Error> {
        let mut planned = Self::default();
        let Some(container) = additions.container_mut() else { return Ok(planned) };

        let mut plain_paths = Vec::new();
        for mount in mem::take(&mut container.mounts) {
            let is_in_project = Path::new(&mount.source).starts_with(folder);

            if mount.r#type() != Type::Bind {
                container.mounts.push(mount);
            } else if let Some(data) = data_elsewhere(&mount, folder, places, client) {
                planned.add_project_data(mount, &data);
            } else if let Some((direct, data)) = data_behind_link(&mount, folder, places, client) {
                planned.add_project_data(direct, &data);
            } else if is_in_project && !client.is_local() {
                planned.add_remote_path(mount, folder);
            } else {
                plain_paths.push(mount);
            }
        }

        let node_paths = NodePaths::new(places, UserFolder::Project(folder), client);
        planned.node_id = node_paths.other_node(&Vec::from_iter(&plain_paths))?.map(str::to_owned);

        for mount in plain_paths {
            if !client.is_local() {
                planned.add_remote_path(mount, folder);
            } else if planned.node_id.is_some() {
                planned.findings.push(on_node_of_data(&mount));
                planned.mounts.push(mount);
            } else {
                planned.findings.extend(copy_in_project_folder(&mount, folder, places, client));
                planned.unplaced_keys.extend(unplaced_key(&mount, folder, places));
                container.mounts.push(mount);
            }
        }

        for (key, place) in places {
            let Some(path) = local_path(key, folder) else { continue };
            let data = RecordedSource { key, place, inner: PathBuf::new() };

            let has_one_copy = place.is_volume() || !place.node_id.is_empty();
            if has_one_copy && !is_here(&data, &path, client) {
                planned.add_nested_data(&data, &path, &container.mounts, service);
            }
        }
        Ok(planned)
    }

    /// Shows data that is elsewhere inside each of the `direct` mounts that contains its outdated local `path`, as `.:/p` does.
    fn add_nested_data(
        &mut self,
        data: &RecordedSource<'_>,
        path: &Path,
        direct: &[Mount],
        service: &ServiceSpec,
    ) {
        for outer in direct.iter().filter(|mount| mount.r#type() == Type::Bind) {
            let source = Path::new(&outer.source);
            let resolved = source.canonicalize().unwrap_or_else(|_| source.to_owned());
            let Ok(inner) = path.strip_prefix(source).or_else(|_| path.strip_prefix(&resolved))
            else {
                continue;
            };
            let target = Path::new(&outer.target).join(inner);

            // A mount between the two folders shows the data already, or is meant to hide it.
            let is_between = |other: &Mount| {
                let other = Path::new(&other.target);
                target.starts_with(other) && !Path::new(&outer.target).starts_with(other)
            };
            let is_covered = direct.iter().chain(&self.mounts).any(is_between)
                || service.bind_mounts().any(is_between);
            if inner.as_os_str().is_empty() || is_covered {
                continue;
            }

            // For any other service, the volume may be on another node, and would keep the run from starting.
            let own = service.bind_mounts().find(|mount| Path::new(&mount.source) == path);
            let has_mount_point = path.exists() || !outer.readonly;
            let target = target.display().to_string();
            if let Some(own) = own.filter(|_| has_mount_point) {
                self.add_project_data(
                    Mount { target, readonly: outer.readonly, ..own.clone() },
                    data,
                );
            } else {
                let key = data.key;
                let message = format!(
                    "{target} has the files of this folder, and not the live data of {key}"
                );
                let remedy = format!("mount {key} itself, and no folder around it");
                let finding = FindingCode::MountElsewhere.about(key, message).with_remedy(remedy);

                let has_outdated_files = data.place.is_volume() && !lacks_files(path);
                self.findings.push(if has_outdated_files { finding.as_harm() } else { finding });
            }
        }
    }

    fn add_project_data(&mut self, mount: Mount, data: &RecordedSource<'_>) {
        // The plan itself reports a place that is a path of a node.
        if data.place.is_volume() {
            self.volume_keys.insert(mount.target.clone(), data.key.to_owned());
        }

        let written = Path::new(data.key).join(&data.inner);
        if written.is_relative() {
            self.relative_sources.insert(mount.source.clone(), written.display().to_string());
        }
        self.mounts.push(mount);
    }

    /// Tells the user for which of these paths the `planned` spec has a volume.
    pub(super) fn note_volumes(&mut self, planned: &ServiceSpec) {
        let mounts = planned.container().into_iter().flat_map(|container| &container.mounts);

        for mount in mounts.filter(|mount| mount.r#type() == Type::Volume) {
            if let Some(key) = self.volume_keys.get(&mount.target) {
                let message = format!(
                    "the run gets the volume that holds {key}, and not the files of this folder"
                );
                self.findings.push(FindingCode::MountElsewhere.about(key, message));
            }
        }
    }

    /// Adds a path of a machine that is no node.
    fn add_remote_path(&mut self, mut mount: Mount, folder: &Path) {
        let source = &mount.source;

        if !Path::new(source).starts_with(folder) {
            let message = format!("{source} is a path of the node, and not of this machine");
            self.findings.push(FindingCode::MountElsewhere.general(message));
        } else if !mount.readonly {
            // What the command writes there would never reach this machine.
            let finding = FindingCode::FileReadOnly
                .general(format!("the run gets a read-only copy of {source}"));
            self.findings.push(finding.with_remedy("write results to standard output"));
            mount.readonly = true;
        }
        self.mounts.push(mount);
    }

    /// A later deployment looks for the folders of the flags in the `recorded` project folder. If the project has one, the run
    /// records nothing, and warns if that is not its own `folder`.
    pub(super) fn heed_recorded_folder(&mut self, folder: &Path, recorded: &str) {
        if recorded.is_empty() {
            return;
        }

        let is_own = Path::new(recorded).canonicalize().ok() == folder.canonicalize().ok();
        for key in mem::take(&mut self.unplaced_keys) {
            if !is_own && key != PROJECT_FOLDER {
                let message = format!(
                    "what the run writes to {key} stays in this folder, and `up` from another \
                     machine would look in {recorded}"
                );
                self.findings.push(FindingCode::MountElsewhere.about(&key, message));
            }
        }
    }

    /// Returns the folders of the flags, and the writable bind mounts of a `service` that these mounts do not replace.
    pub(super) fn writes_of_run(&self, service: &ServiceSpec) -> RunWrites {
        let is_replaced = |own: &Mount| self.mounts.iter().any(|new| new.target == own.target);
        let written = service.bind_mounts().filter(|own| !own.readonly && !is_replaced(own));

        RunWrites {
            targets: written.map(|own| own.target.clone()).collect(),
            flag_keys: self.unplaced_keys.clone(),
        }
    }

    /// Gives the mounts to the service `name`, in place of its own ones at the same targets.
    pub(super) fn add_to(&self, stack: &mut Stack, name: &str) {
        remove_replaced_mounts(stack, name, &self.mounts);
        if let Some(own) = mounts_of(stack, name) {
            own.extend_from_slice(&self.mounts);
        }

        // To the plan this is a constraint of the user, so it sends the other files of the service to that node.
        if let Some(node_id) = &self.node_id
            && let Some(service) =
                stack.services.iter_mut().find(|service| service.spec.name() == name)
        {
            service.spec.require_node(node_id);
        }

        for (source, written) in &self.relative_sources {
            stack.relative_sources.entry(source.clone()).or_insert_with(|| written.clone());
        }
    }
}

/// Takes from the service `name` its mounts at the targets of the `replacements`.
pub(super) fn remove_replaced_mounts(stack: &mut Stack, name: &str, replacements: &[Mount]) {
    if let Some(own) = mounts_of(stack, name) {
        own.retain(|mount| replacements.iter().all(|new| new.target != mount.target));
    }
}

fn mounts_of<'s>(stack: &'s mut Stack, name: &str) -> Option<&'s mut Vec<Mount>> {
    let service = stack.services.iter_mut().find(|service| service.spec.name() == name)?;
    Some(&mut service.spec.container_mut()?.mounts)
}

/// Returns the data of the project that a mount names, if the project has that data in another place than this path.
fn data_elsewhere<'p>(
    mount: &Mount,
    folder: &Path,
    places: &'p BTreeMap<String, MountPlace>,
    client: &Client,
) -> Option<RecordedSource<'p>> {
    let path = Path::new(&mount.source);
    let data = RecordedSource::innermost(path, places, |key| local_path(key, folder))
        .or_else(|| in_volume_of_project(path, folder, places))?;

    if data.place.is_volume() {
        return (!means_local_files(mount, &data, client.is_local())).then_some(data);
    }

    // The path is the same on the node of the data, so the run only has to go there.
    if data.key.starts_with('/') {
        return None;
    }

    // `$PWD` is the usual place for results, and a single local file is the usual input.
    let is_local_file = !data.inner.as_os_str().is_empty() && path.is_file();
    if data.key == PROJECT_FOLDER || is_local_file {
        return None;
    }

    (!is_here(&data, path, client)).then_some(data)
}

/// Like `data_elsewhere`, for a mount that leads to the data through a link such as `current`. Also returns the mount
/// without that link, because the plan knows the data only by that path.
fn data_behind_link<'p>(
    mount: &Mount,
    folder: &Path,
    places: &'p BTreeMap<String, MountPlace>,
    client: &Client,
) -> Option<(Mount, RecordedSource<'p>)> {
    paths_behind_links(Path::new(&mount.source), folder).into_iter().find_map(|path| {
        let direct = Mount { source: path.display().to_string(), ..mount.clone() };
        let data = data_elsewhere(&direct, folder, places, client)?;
        Some((direct, data))
    })
}

/// Returns the other names of a path, with ever fewer of its links resolved. The path need not exist, as the folder of a
/// volume often does not. A name inside the project `folder` begins with that folder as it is given.
fn paths_behind_links(path: &Path, folder: &Path) -> Vec<PathBuf> {
    let real_folder = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
    let mut names = Vec::new();

    for ancestor in path.ancestors() {
        let Ok(resolved) = ancestor.canonicalize() else { continue };
        let Ok(rest) = path.strip_prefix(ancestor) else { continue };

        let real_path = resolved.join(rest);
        let in_project = real_path.strip_prefix(&real_folder).map(|inner| folder.join(inner));
        let name = in_project.unwrap_or(real_path);
        if name != path {
            // Collecting the components drops trailing slashes.
            names.push(name.components().collect::<PathBuf>());
        }
    }
    names
}

/// Warns if a run gets a folder of this checkout, while a service has the whole project folder in another place. Only the user
/// knows whether that folder has data or is meant for results.
fn copy_in_project_folder(
    mount: &Mount,
    folder: &Path,
    places: &BTreeMap<String, MountPlace>,
    client: &Client,
) -> Option<Finding> {
    let path = Path::new(&mount.source);
    let place = places.get(PROJECT_FOLDER)?;
    let project = RecordedSource { key: PROJECT_FOLDER, place, inner: PathBuf::new() };

    let is_inner_folder = path.starts_with(folder) && path != folder && !path.is_file();
    let has_place = RecordedSource::around(path, folder, places).is_some();
    if !is_inner_folder || has_place || is_here(&project, folder, client) {
        return None;
    }

    let message = format!(
        "{} has the files of this folder, and not the live data of {PROJECT_FOLDER}",
        mount.target
    );
    Some(FindingCode::MountElsewhere.about(PROJECT_FOLDER, message))
}

/// Returns the key of a writable path in the project `folder`, unless it has a place. The path may lead there through a link.
fn unplaced_key(
    mount: &Mount,
    folder: &Path,
    places: &BTreeMap<String, MountPlace>,
) -> Option<String> {
    // Every path is inside the root folder.
    if mount.readonly || folder.parent().is_none() {
        return None;
    }

    let written = PathBuf::from(&mount.source);
    let behind_links = paths_behind_links(&written, folder);
    let path = iter::once(written).chain(behind_links).find(|name| name.starts_with(folder))?;

    let inner = path.strip_prefix(folder).ok()?;
    let has_place = RecordedSource::around(&path, folder, places).is_some();
    (!has_place).then(|| format!("./{}", inner.display()))
}

/// Returns the path that a key such as `../shared`, `~/data` or `/srv` has on this machine.
fn local_path(key: &str, folder: &Path) -> Option<PathBuf> {
    if key.starts_with('/') {
        return Some(key.into());
    }

    match Path::new(key).strip_prefix("~") {
        Ok(inner) => Some(env::home_dir()?.join(inner)),
        Err(_) => path_of_key(key, folder),
    }
}

/// Whether some data lies at a `path` of this machine.
fn is_here(data: &RecordedSource<'_>, path: &Path, client: &Client) -> bool {
    let resolved = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let is_this_path = data.is_at(&client.node_id, path) || data.is_at(&client.node_id, &resolved);
    client.is_local() && is_this_path
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use protocol::wire::{ContainerSpec, task_spec::Runtime};

    use super::*;

    fn bind(source: &str, target: &str) -> Mount {
        Mount {
            r#type: Type::Bind.into(),
            source: source.into(),
            target: target.into(),
            ..Default::default()
        }
    }

    /// Returns the plan of `run -v .:/p` for a service with these mounts, if `./data` is a volume.
    fn planned_for(mounts: Vec<Mount>) -> PlannedPaths {
        let container = ContainerSpec { mounts, ..Default::default() };
        let mut service = ServiceSpec::default();
        service.task.get_or_insert_default().runtime = Some(Runtime::Container(container));

        let place = MountPlace::default();
        let data = RecordedSource { key: "./data", place: &place, inner: PathBuf::new() };
        let mut planned = PlannedPaths::default();
        planned.add_nested_data(&data, Path::new("/shop/data"), &[bind("/shop", "/p")], &service);
        planned
    }

    #[test]
    fn outer_folder_shows_the_volume_of_the_service_inside_it() {
        let planned = planned_for(vec![bind("/shop/data", "/data")]);

        assert_eq!(planned.mounts, [bind("/shop/data", "/p/data")]);
    }

    #[test]
    fn missing_folder_behind_a_link_has_its_name_in_the_project() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("shop");
        let link = root.path().join("current");
        fs::create_dir(&folder).unwrap();
        symlink(&folder, &link).unwrap();

        let names = paths_behind_links(&link.join("data"), &folder);

        assert_eq!(names.first(), Some(&folder.join("data")));
    }

    #[test]
    fn only_a_written_folder_of_the_project_without_a_place_is_recorded() {
        let places = BTreeMap::from([("./db".to_owned(), MountPlace::default())]);
        let key_of = |mount: Mount| unplaced_key(&mount, Path::new("/shop"), &places);

        assert_eq!(key_of(bind("/shop/data", "/d")).as_deref(), Some("./data"));
        assert_eq!(key_of(bind("/shop", "/d")).as_deref(), Some("./"));
        assert_eq!(key_of(Mount { readonly: true, ..bind("/shop/data", "/d") }), None);
        for source in ["/shop/db", "/out"] {
            assert_eq!(key_of(bind(source, "/d")), None, "{source}");
        }
    }

    #[test]
    fn every_kind_of_key_has_a_path_on_this_machine() {
        let path_of = |key| local_path(key, Path::new("/srv/shop"));

        assert_eq!(path_of("../data"), Some("/srv/data".into()));
        assert_eq!(path_of("/mnt/data"), Some("/mnt/data".into()));
        assert_eq!(path_of("~/data"), env::home_dir().map(|home| home.join("data")));
    }

    #[test]
    fn run_stops_if_its_outer_folder_has_an_outdated_copy_of_a_volume() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("data");
        fs::write(&path, "outdated").unwrap();

        let place = MountPlace::default();
        let data = RecordedSource { key: "./data", place: &place, inner: PathBuf::new() };
        let outer = bind(folder.path().to_str().unwrap(), "/p");
        let mut planned = PlannedPaths::default();
        planned.add_nested_data(&data, &path, &[outer], &ServiceSpec::default());

        assert!(planned.findings[0].is_harm);
    }

    #[test]
    fn run_of_another_service_is_told_of_the_outdated_files() {
        let planned = planned_for(Vec::new());

        assert!(planned.mounts.is_empty());
        assert!(planned.findings[0].message.contains("not the live data"));
    }
}
