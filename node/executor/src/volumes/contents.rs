//! Tells whether the paths in volumes that a deployment would hide or leave have files.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::ErrorKind,
    path::{Component, Path},
};

use node_os::{
    blocking::spawn_blocking,
    trusted_path::{Inode, MissingPath, OpenPath},
};
use protocol::local_volume::{DOCKER, is_name};
use walkdir::WalkDir;

use super::{NodeVolumes, usage::is_plain};

/// How many paths one question can have.
const PATHS_MAX: usize = 256;

/// How many folders below one path are searched for a file. A container decides how many there are.
const FOLDERS_MAX: usize = 1_000;

impl NodeVolumes {
    /// Says for each path, written as `VOLUME/PATH`, whether it has files. Leaves out those for which it cannot tell.
    pub(super) async fn find_files(&self, mut paths: Vec<String>) -> BTreeMap<String, bool> {
        paths.retain(|path| is_name(split(path).0));
        paths.truncate(PATHS_MAX);
        if paths.is_empty() {
            return BTreeMap::new();
        }

        let names = BTreeSet::from_iter(paths.iter().map(|path| split(path).0));
        let mut volumes = self.list_completely(DOCKER, &names).await.unwrap_or_default();
        volumes.retain(is_plain);

        let search = move || {
            let mut answers = BTreeMap::new();
            for path in paths {
                let (name, inner) = split(&path);
                let Some(volume) = volumes.iter().find(|volume| volume.name == name) else {
                    continue;
                };

                if let Some(answer) = has_files(volume.path.as_ref(), inner.as_ref()) {
                    answers.insert(path, answer);
                }
            }
            answers
        };
        spawn_blocking(search).await.unwrap_or_default()
    }
}

/// Returns the name of the volume, and the path inside it.
fn split(path: &str) -> (&str, &str) {
    path.split_once('/').unwrap_or((path, ""))
}

/// Whether a folder in a volume has anything but folders, at any depth. A missing one has nothing. Returns `None` if the
/// path is no folder, leads through a link, or cannot be read.
fn has_files(volume: &Path, inner: &Path) -> Option<bool> {
    if !inner.components().all(|part| matches!(part, Component::Normal(_))) {
        return None;
    }

    let root = Inode::of(&volume.metadata().ok()?);
    let folder = match OpenPath::open(&volume.join(inner), MissingPath::Fail, &[root]) {
        Ok(folder) => folder,
        Err(error) if error.kind() == ErrorKind::NotFound => return Some(false),
        Err(_) => return None,
    };

    // The dot makes the walk fail for a file, and begin behind the link that stands for the descriptor.
    for (count, entry) in WalkDir::new(folder.pinned().join(".")).into_iter().enumerate() {
        if !entry.ok()?.file_type().is_dir() {
            return Some(true);
        }
        if count == FOLDERS_MAX {
            return None;
        }
    }
    Some(false)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use tempfile::TempDir;

    use super::*;

    fn volume() -> TempDir {
        let volume = TempDir::new().unwrap();
        fs::create_dir_all(volume.path().join("cache/empty")).unwrap();
        fs::create_dir_all(volume.path().join("rows/old")).unwrap();
        fs::write(volume.path().join("rows/old/.first"), "").unwrap();
        symlink("cache", volume.path().join("link")).unwrap();
        volume
    }

    #[test]
    fn folder_has_files_at_any_depth() {
        let volume = volume();

        for (inner, expected) in [("", true), ("rows", true), ("cache", false), ("no/such", false)]
        {
            assert_eq!(has_files(volume.path(), inner.as_ref()), Some(expected), "{inner}");
        }
    }

    #[test]
    fn only_a_folder_inside_an_existing_volume_gets_an_answer() {
        let volume = volume();

        for inner in ["rows/old/.first", "link", "link/empty", "rows/../cache"] {
            assert_eq!(has_files(volume.path(), inner.as_ref()), None, "{inner}");
        }
        assert_eq!(has_files(&volume.path().join("absent"), "cache".as_ref()), None);
    }
}
