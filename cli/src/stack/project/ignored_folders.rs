//! Keeps a clone from taking away the files of a folder that Git ignores inside a read-only source, such as `./site/media`.
//!
//! A source is mounted or sent as a whole, so its service cannot keep only that folder.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use compose::{Stack, lacks_files};
use ignore::WalkBuilder;
use protocol::{
    swarm::{GetStackResponse, ProjectOrigin},
    wire::{Mount, ServiceSpec},
};
use swarm_client::Error;

use super::origin;
use crate::stack::options::DeployOptions;

/// A source with more entries that Git does not ignore is not searched.
const ENTRIES_MAX: usize = 20_000;

/// How many folders are recorded. Further ones are not protected.
const FOLDERS_MAX: usize = 100;

/// Tools fill these folders again by themselves.
const GENERATED_FOLDERS: [&str; 2] = ["__pycache__", "node_modules"];

/// Fails if a service would lose an ignored folder that another checkout has deployed. Otherwise returns the
/// `ignored_folders` for the next record.
pub(super) fn check(
    stack: &Stack,
    origin: &ProjectOrigin,
    stored: &GetStackResponse,
    options: &DeployOptions,
) -> Result<BTreeMap<String, String>, Error> {
    let recorded = match &stored.data {
        Some(record) if !options.mounts.reset_mounts => record.ignored_folders.clone(),
        Some(_) | None => BTreeMap::new(),
    };
    let project = stack.project_folder.clone().unwrap_or_default();
    let checkout =
        if origin.folder_identity.is_empty() { &origin.folder } else { &origin.folder_identity };
    let leaving_services = options.acceptance.service_names(&stack.name);

    let mut next = recorded.clone();
    for source in ReadSource::all(stack, &project) {
        let service = source.spec.name();
        let may_leave = leaving_services.iter().any(|name| name == service);

        for (key, owner) in recorded.iter().filter(|(key, _)| source.shows(&project.join(key))) {
            if !lacks_files(&project.join(key)) {
                continue;
            }
            // In the checkout that has had the files, the user has deleted them.
            if owner != checkout && !may_leave {
                return Err(Error::Failed(format!(
                    "nothing was deployed, because Git ignores ./{key}, and {service} would lose \
                     the files that another checkout has had there: copy them into this project \
                     folder, or add --leave-data {service}"
                )));
            }
            next.remove(key);
        }

        for folder in ignored_in(source.path()).iter().filter(|folder| source.shows(folder)) {
            if let Ok(key) = folder.strip_prefix(&project) {
                next.insert(key.display().to_string(), checkout.clone());
            }
        }
    }
    Ok(next.into_iter().take(FOLDERS_MAX).collect())
}

/// A read-only source with files in the project folder, as one service mounts it.
struct ReadSource<'s> {
    stack: &'s Stack,
    spec: &'s ServiceSpec,
    mount: &'s Mount,
}

impl<'s> ReadSource<'s> {
    fn all(stack: &'s Stack, project: &Path) -> Vec<Self> {
        let mut sources = Vec::new();

        for spec in stack.services.iter().map(|service| &service.spec) {
            for mount in spec.bind_mounts().filter(|mount| mount.readonly) {
                let path = Path::new(&mount.source);
                if path.starts_with(project) && path.is_dir() && !lacks_files(path) {
                    sources.push(Self { stack, spec, mount });
                }
            }
        }
        sources
    }

    fn path(&self) -> &Path {
        Path::new(&self.mount.source)
    }

    /// Whether the service gets the files of a folder from this source, and not from another mount or from written data.
    fn shows(&self, folder: &Path) -> bool {
        let Ok(inner) = folder.strip_prefix(self.path()) else { return false };

        let outer_target = Path::new(&self.mount.target);
        let target = outer_target.join(inner);
        let mounts = self.spec.container().into_iter().flat_map(|container| &container.mounts);
        let is_covered = mounts.map(|other| Path::new(&other.target)).any(|other| {
            other != outer_target && other.starts_with(outer_target) && target.starts_with(other)
        });

        !is_covered && !overlaps_written_source(self.stack, folder)
    }
}

/// Whether a service writes in or around a folder. Such data has a recorded place, which every checkout gets.
fn overlaps_written_source(stack: &Stack, folder: &Path) -> bool {
    let services = stack.services.iter().chain(&stack.unselected);
    let mounts = services.flat_map(|service| service.spec.bind_mounts());
    let written = mounts.filter(|mount| !mount.readonly).map(|mount| &mount.source);

    let mut sources = written.chain(&stack.inactive_writes).map(Path::new);
    sources.any(|source| source.starts_with(folder) || folder.starts_with(source))
}

/// Returns the outermost folders with files that Git ignores inside a source. Hidden ones belong to tools, and do not count.
fn ignored_in(source: &Path) -> Vec<PathBuf> {
    let tracked = tracked_folders(source);
    let mut ignored = Vec::new();

    for entry in tracked.iter().flat_map(|folder| folder.read_dir()).flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_of_tool = name.starts_with('.') || GENERATED_FOLDERS.contains(&name.as_str());
        let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());

        let path = entry.path();
        if is_folder && !is_of_tool && !tracked.contains(&path) && !lacks_files(&path) {
            ignored.push(path);
        }
    }
    ignored
}

/// Returns a source and the folders in it that Git does not ignore. Returns none outside a repository, or for a huge source.
fn tracked_folders(source: &Path) -> BTreeSet<PathBuf> {
    if origin::repository(source).is_none() {
        return BTreeSet::new();
    }

    let mut folders = BTreeSet::from([source.to_owned()]);
    let walk = WalkBuilder::new(source).ignore(false).git_global(false).build();

    for (position, entry) in walk.flatten().enumerate() {
        if position == ENTRIES_MAX {
            return BTreeSet::new();
        }
        if entry.file_type().is_some_and(|kind| kind.is_dir()) {
            folders.insert(entry.into_path());
        }
    }
    folders
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_ignored_folders_with_files_of_the_user_count() {
        let checkout = tempfile::tempdir().unwrap();
        let site = checkout.path().join("site");
        fs::create_dir(checkout.path().join(".git")).unwrap();
        fs::write(checkout.path().join(".gitignore"), "media\nempty\n__pycache__\n").unwrap();

        for folder in ["media", "pages", "__pycache__"] {
            fs::create_dir_all(site.join(folder)).unwrap();
            fs::write(site.join(folder).join("file"), "text").unwrap();
        }
        fs::create_dir(site.join("empty")).unwrap();

        assert_eq!(ignored_in(&site), [site.join("media")]);
    }
}
