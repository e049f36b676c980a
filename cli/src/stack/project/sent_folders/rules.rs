//! Collects what a project says about the files of a sent folder: its declarations, and its `.gitignore` files.

use std::{collections::BTreeMap, fs, os::unix::ffi::OsStrExt, path::Path};

use compose::{DataSettings, FileRole, Stack};
use prost::Message;
use protocol::{
    finding::{Finding, FindingCode},
    sent_folder::RULES_BYTES_MAX,
    swarm::{FolderListing, FolderRules, FolderUpload, Preparation},
};
use swarm_client::Error;

use crate::stack::project::origin;

const IGNORE_FILE: &str = ".gitignore";

/// The folders of installed packages. These bring many ignore files, which say nothing about the project.
const PACKAGE_FOLDERS: [&str; 3] = ["node_modules", "site-packages", "vendor"];

/// Returns the rules by which a node tells data, which it keeps, from source files, which follow the local `folder`.
/// They consist of the `.gitignore` files in and above the folder, and of the paths that `x-swarm.files` in the
/// compose files (`settings`) marks as `data` or `source`.
///
/// `listing` names the files in the folder, and `project` is the project's folder. Fails if the rules are too large
/// to send.
pub(super) fn collect(
    folder: &FolderUpload,
    listing: &FolderListing,
    project: &Path,
    settings: &DataSettings,
) -> Result<FolderRules, Error> {
    let source = Path::new(&folder.source);
    // The `.gitignore` files count up to the root of the Git checkout. Outside a repository, the project's folder stands
    // for that root, or the sent folder itself if it lies outside the project.
    let root_without_git = if source.starts_with(project) { project } else { source };
    let checkout = origin::repository(source).unwrap_or(root_without_git);
    let path_in_checkout = source.strip_prefix(checkout).expect("it is an ancestor");

    let mut rules = FolderRules {
        ignore_files: ignore_files(checkout, path_in_checkout, listing),
        path_in_checkout: path_in_checkout.display().to_string(),
        ..Default::default()
    };

    for (path, role) in declarations(source, settings) {
        let paths =
            if role == FileRole::Data { &mut rules.data_paths } else { &mut rules.source_paths };
        paths.push(path.as_os_str().as_bytes().to_vec().into());
    }

    if rules.encoded_len() > RULES_BYTES_MAX {
        return Err(Error::Failed(format!(
            "the {IGNORE_FILE} files of {} exceed {} KiB: mount a smaller folder",
            folder.key,
            RULES_BYTES_MAX >> 10
        )));
    }
    Ok(rules)
}

/// Returns the declarations in a folder by their relative paths. The nearest one around it counts for the folder itself.
fn declarations<'s>(folder: &Path, settings: &'s DataSettings) -> BTreeMap<&'s Path, FileRole> {
    let mut roles = BTreeMap::new();

    for (path, declared) in &settings.files {
        if folder.starts_with(path) {
            roles.insert(Path::new(""), declared.value);
        } else if let Ok(inner) = path.strip_prefix(folder) {
            roles.insert(inner, declared.value);
        }
    }
    roles
}

/// Reads the ignore files in and above a folder. Returns them by their folders, relative to the checkout.
fn ignore_files(
    checkout: &Path,
    folder: &Path,
    listing: &FolderListing,
) -> BTreeMap<String, String> {
    let is_of_package = |inner: &Path| {
        let outer_names = inner.parent().into_iter().flatten();
        outer_names.flat_map(|name| name.to_str()).any(|name| PACKAGE_FOLDERS.contains(&name))
    };

    let paths = listing.entries.iter().flat_map(|entry| str::from_utf8(&entry.path)).map(Path::new);
    let holders = paths.filter(|path| path.ends_with(IGNORE_FILE)).filter_map(Path::parent);
    let inside = holders
        .filter(|inner| !is_of_package(inner))
        .map(|inner| folder.iter().chain(inner).collect());

    let mut files = BTreeMap::new();
    for holder in folder.ancestors().map(Path::to_owned).chain(inside) {
        if let Ok(text) = fs::read(checkout.join(&holder).join(IGNORE_FILE)) {
            files.insert(holder.display().to_string(), String::from_utf8_lossy(&text).into_owned());
        }
    }
    files
}

/// Warns of each declaration that no writable mount concerns, such as one with a path of the container.
pub(super) fn check_declarations(stack: &Stack, plan: &Preparation, findings: &mut Vec<Finding>) {
    if !stack.inactive_services.is_empty() {
        return;
    }

    let project = stack.project_folder.clone().unwrap_or_default();
    let mut sources = Vec::from_iter(plan.placed_keys.iter().map(|key| project.join(key)));
    sources.extend(stack.relative_sources.keys().map(Into::into));

    for (path, declared) in &stack.data.files {
        if !sources.iter().any(|source| path.starts_with(source) || source.starts_with(path)) {
            let text = "no service mounts this path: name it as on the left side of `volumes`";
            findings.push(FindingCode::ComposeFile.general(declared.place.diagnostic(text)));
        }
    }
}
