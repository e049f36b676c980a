//! Recognises a copy of a project folder, with its data. A fresh clone has only the files of the repository.

use std::{ffi::OsString, fs, io, path::Path, process::Command};

use compose::is_empty_folder;
use protocol::project_path::may_be_data;

use super::origin::repository;

/// How many entries of a folder are compared.
const ENTRIES_MAX: usize = 1_000;

/// Whether `copy` has the data of the file or folder `original`.
pub(super) fn has_data_of(copy: &Path, original: &Path) -> bool {
    let has_all_entries = match entry_names(original) {
        Ok(names) => {
            !names.is_empty() && names.iter().all(|name| copy.join(name).symlink_metadata().is_ok())
        }
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => copy.is_file(),
        // The folder of a database often belongs to another user, and then so does its copy.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            entry_names(copy).map_or_else(|_| copy.exists(), |names| !names.is_empty())
        }
        Err(_) => false,
    };

    has_all_entries && !is_empty_folder(copy) && !is_as_committed(copy)
}

/// Returns the names in a folder, without those of placeholders such as `.gitkeep`.
fn entry_names(folder: &Path) -> io::Result<Vec<OsString>> {
    let entries = fs::read_dir(folder)?.flatten();
    let with_data = entries.filter(|entry| may_be_data(&entry.file_name()));

    Ok(with_data.map(|entry| entry.file_name()).take(ENTRIES_MAX).collect())
}

/// Whether a path is in a Git repository, and has neither changed nor further files.
fn is_as_committed(path: &Path) -> bool {
    let Some(top) = repository(path) else { return false };

    let mut git = Command::new("git");
    git.args(["--literal-pathspecs", "status", "--porcelain", "--ignored", "--"])
        .arg(path)
        .current_dir(top);

    // Git warns of a folder that it may not read.
    git.output().is_ok_and(|status| {
        status.status.success() && status.stdout.is_empty() && status.stderr.is_empty()
    })
}
