//! Keeps a clone from taking away a folder or file that Git ignores inside a read-only source, such as `./site/media`.
//!
//! A source is mounted or sent as a whole, so its service cannot keep only that part.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::DirEntry,
    path::{Path, PathBuf},
};

use compose::{Stack, lacks_files};
use ignore::WalkBuilder;
use protocol::{
    swarm::{GetStackResponse, ProjectOrigin},
    wire::{Mount, ServiceSpec},
};
use swarm_client::Error;

use super::{leftovers, origin};
use crate::stack::options::DeployOptions;

/// A source with more entries that Git does not ignore is not searched.
const ENTRIES_MAX: usize = 20_000;

/// How many folders and files are recorded. Further ones are not protected.
const PATHS_MAX: usize = 200;

/// No further file is recorded once this many paths are, so that files leave room for folders.
const PATHS_FOR_FILES_MAX: usize = 100;

/// Protects folders and files that Git ignores inside a read-only mount, such as `./site/media` in `./site`. A fresh clone
/// lacks them, so deploying from it would take them away from the service.
///
/// Fails if this checkout has no files at such a path that another checkout has deployed, unless `--leave-data` names the
/// service. Otherwise returns the map to store for the next deployment: each ignored path, relative to the project folder,
/// with the checkout that has its files. `--reset-mounts` discards the stored map.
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
    // A checkout is known by the identity of its folder, which survives a move, or else by its path.
    let this_checkout =
        if origin.folder_identity.is_empty() { &origin.folder } else { &origin.folder_identity };
    let leaving_services = options.acceptance.service_names(&stack.name);

    let mut next_record = recorded.clone();
    for source in ReadSource::all(stack, &project) {
        let service = source.spec.name();
        let is_loss_accepted = leaving_services.iter().any(|name| name == service);

        for (key, deployed_from) in &recorded {
            let path = project.join(key);
            let would_lose_files = source.shows(&path) && lacks_files(&path);
            if !would_lose_files {
                continue;
            }

            // If the files were deployed from this very checkout, they are missing because the user has deleted them.
            let is_deleted_by_user = deployed_from == this_checkout;
            if !is_deleted_by_user && !is_loss_accepted {
                return Err(Error::Failed(format!(
                    "nothing was deployed, because Git ignores ./{key}, and {service} would lose \
                     what another checkout has had there: copy or build it in this project \
                     folder, or add --leave-data {service}"
                )));
            }
            next_record.remove(key);
        }

        record_ignored_paths(&source, &project, this_checkout, &mut next_record);
    }
    Ok(next_record)
}

/// Notes in `record` that `checkout` has the paths that Git ignores in `source`. A full record gets no new paths.
fn record_ignored_paths(
    source: &ReadSource<'_>,
    project: &Path,
    checkout: &str,
    record: &mut BTreeMap<String, String>,
) {
    for path in ignored_in(source.path()).iter().filter(|path| source.shows(path)) {
        let Ok(inner) = path.strip_prefix(project) else { continue };
        let key = inner.display().to_string();

        let limit = if path.is_dir() { PATHS_MAX } else { PATHS_FOR_FILES_MAX };
        if record.len() < limit || record.contains_key(&key) {
            record.insert(key, checkout.to_owned());
        }
    }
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

    /// Whether the service gets a folder or file from this source, and not from another mount or from written data.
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

/// Returns the outermost folders and files that Git ignores inside a source, in order. Leftovers do not count.
fn ignored_in(source: &Path) -> Vec<PathBuf> {
    let tracked = tracked_paths(source);
    let mut ignored = Vec::new();

    let folders = tracked.iter().filter(|path| path.is_dir());
    for entry in folders.flat_map(|folder| folder.read_dir()).flatten().flatten() {
        let path = entry.path();
        // The next build renames a bundle, so only a folder around it can be recorded.
        let is_bundle =
            path.is_file() && leftovers::is_bundle(&entry.file_name().to_string_lossy());

        if !tracked.contains(&path) && !is_bundle && has_files_of_user(&entry) {
            ignored.push(path);
        }
    }

    ignored.sort();
    ignored
}

/// Whether an entry is a file that is no leftover, or a folder with such a file at any depth.
fn has_files_of_user(entry: &DirEntry) -> bool {
    let name = entry.file_name().to_string_lossy().into_owned();
    let Ok(kind) = entry.file_type() else { return false };

    if !kind.is_dir() {
        return kind.is_file() && !leftovers::is_file(&name);
    }
    if leftovers::is_folder(&name) {
        return false;
    }

    // A folder that this user may not read belongs to a service, and so counts.
    let Ok(entries) = entry.path().read_dir() else { return true };
    entries.flatten().any(|inner| has_files_of_user(&inner))
}

/// Returns a source and the folders and files in it that Git does not ignore, without links and the hidden folders of tools.
/// Returns none outside a repository, or for a huge source.
fn tracked_paths(source: &Path) -> BTreeSet<PathBuf> {
    if origin::repository(source).is_none() {
        return BTreeSet::new();
    }

    let mut builder = WalkBuilder::new(source);
    builder.ignore(false).git_global(false).hidden(false).filter_entry(|entry| {
        let is_folder = entry.file_type().is_some_and(|kind| kind.is_dir());
        let name = entry.file_name().to_string_lossy();
        let is_hidden_folder = is_folder && name.starts_with('.') && entry.depth() > 0;

        !is_hidden_folder || !leftovers::is_folder(&name)
    });

    let mut paths = BTreeSet::from([source.to_owned()]);
    for (position, entry) in builder.build().flatten().enumerate() {
        if position == ENTRIES_MAX {
            return BTreeSet::new();
        }
        if !entry.path_is_symlink() {
            paths.insert(entry.into_path());
        }
    }
    paths
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Returns what counts as ignored in a source with these files.
    fn ignored_names(patterns: &str, files: &[&str]) -> Vec<String> {
        let checkout = tempfile::tempdir().unwrap();
        let site = checkout.path().join("site");
        fs::create_dir(checkout.path().join(".git")).unwrap();
        fs::write(checkout.path().join(".gitignore"), patterns).unwrap();

        for file in files.iter().map(|file| site.join(file)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "text").unwrap();
        }

        let name_of = |path: &PathBuf| path.strip_prefix(&site).unwrap().display().to_string();
        ignored_in(&site).iter().map(name_of).collect()
    }

    #[test]
    fn only_ignored_folders_with_files_of_the_user_count() {
        let patterns = "media\nempty\n__pycache__\nlogs\nvar\n";
        let files =
            ["media/a", "pages/a", "empty/.gitkeep", "__pycache__/a", "logs/a", "var/app.log"];

        assert_eq!(ignored_names(patterns, &files), ["media"]);
    }

    #[test]
    fn ignored_results_of_builds_count() {
        let patterns = "dist\nvendor\n.next\n.idea\n";
        let files = ["dist/app.3f2a.js", "vendor/autoload.php", ".next/BUILD_ID", ".idea/name"];

        assert_eq!(ignored_names(patterns, &files), [".next", "dist", "vendor"]);
    }

    #[test]
    fn single_bundle_and_tracked_hidden_folder_do_not_count() {
        let files = ["js/app.3f2a.js", ".well-known/security.txt"];

        assert!(ignored_names("*.js\n", &files).is_empty());
    }

    #[test]
    fn only_ignored_files_of_the_user_count() {
        let patterns = "*.pem\n.htpasswd\n*.pyc\n.DS_Store\n";
        let files = ["page", ".htaccess", ".htpasswd", "tls/key.pem", "app.pyc", ".DS_Store"];

        assert_eq!(ignored_names(patterns, &files), [".htpasswd", "tls/key.pem"]);
    }
}
