//! Remembers the folders and files of projects whose data has moved into volumes, so that no task mounts them.
//!
//! The *marks* are in the state directory, because a folder with tracked files must stay as it is.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use node_os::{
    atomic_file::{MODE_PRIVATE, write_durable},
    blocking::spawn_blocking,
};
use serde::{Deserialize, Serialize};

use super::folder_places::FolderFacts;

/// The name of the record in its folder.
const FILE: &str = "superseded-folders.json";

/// How many marks a node keeps.
const MARKS_MAX: usize = 10_000;

/// What the node knows about a path whose data has moved away.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SupersededMark {
    /// The volume that has the data now.
    pub(crate) volume: String,
    /// The inode and the time of birth of the original.
    pub(crate) identity: String,
    /// For a project folder, the paths in it that services have mounted. The mark leaves its other paths usable.
    pub(crate) mounted_paths: Option<Vec<PathBuf>>,
    /// The new name of the original. It is recorded before the rename, which may therefore not have happened.
    pub(crate) kept_path: Option<PathBuf>,
    /// The identity of a returning copy. It is recorded before that copy takes the path.
    pub(crate) returning_identity: Option<String>,
}

impl SupersededMark {
    /// Whether the mark applies to what is `found` at its path: the original, or nothing that could be data.
    pub(crate) fn applies_to(&self, found: Option<&FolderFacts>) -> bool {
        found.is_none_or(|found| found.identity == self.identity || !found.has_files)
    }

    /// Says why what is `found` at the path is not the original, once that should have its name again.
    pub(crate) fn describe_absence(&self, found: Option<&FolderFacts>) -> Option<&'static str> {
        match found {
            Some(found) if found.identity == self.identity => None,
            Some(found) if found.has_files => Some("other files are at their path"),
            Some(_) | None => Some("they were deleted or renamed"),
        }
    }

    fn covers(&self, marked_path: &Path, source: &Path) -> bool {
        match &self.mounted_paths {
            Some(inner) => {
                source == marked_path || inner.iter().any(|path| source.starts_with(path))
            }
            None => source.starts_with(marked_path),
        }
    }
}

/// The marks of this node, by their paths.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SupersededFolders(BTreeMap<PathBuf, SupersededMark>);

impl SupersededFolders {
    /// Reads the record in a folder. A damaged one counts as empty.
    pub(crate) fn load(folder: &Path) -> Self {
        let text = fs::read(folder.join(FILE)).unwrap_or_default();
        Self(serde_json::from_slice(&text).unwrap_or_default())
    }

    /// Stores or removes the mark of a path, so that the change outlasts a power cut.
    pub(crate) fn store(
        folder: &Path,
        path: &Path,
        mark: Option<&SupersededMark>,
    ) -> io::Result<()> {
        let mut marks = Self::load(folder);
        if marks.get(path) == mark {
            return Ok(());
        }

        marks.set(path, mark.cloned());
        if marks.0.len() > MARKS_MAX {
            return Err(io::Error::other(format!("{MARKS_MAX} folders are marked already")));
        }
        write_durable(folder, FILE, &serde_json::to_vec(&marks.0)?, MODE_PRIVATE)
    }

    pub(crate) fn set(&mut self, path: &Path, mark: Option<SupersededMark>) {
        match mark {
            Some(mark) => self.0.insert(path.to_owned(), mark),
            None => self.0.remove(path),
        };
    }

    pub(crate) fn get(&self, path: &Path) -> Option<&SupersededMark> {
        self.0.get(path)
    }

    /// Returns the path that a volume has been.
    pub(crate) fn path_of(&self, volume: &str) -> Option<&Path> {
        let (path, _) = self.0.iter().find(|(_, mark)| mark.volume == volume)?;
        Some(path)
    }

    /// Returns the marks at and around the source of a mount, with their paths.
    pub(crate) fn around(&self, source: &Path) -> Vec<(PathBuf, SupersededMark)> {
        let covering = self.0.iter().filter(|(path, mark)| mark.covers(path, source));
        covering.map(|(path, mark)| (path.clone(), mark.clone())).collect()
    }
}

/// Returns the mark that forbids a mount of `source`. Removes the marks of paths at which a user has put other files, because
/// a program may empty that folder later.
pub(crate) async fn find_mark(
    state_folder: &Path,
    source: &Path,
) -> io::Result<Option<SupersededMark>> {
    let marks = SupersededFolders::load(state_folder);
    if marks.0.is_empty() {
        return Ok(None);
    }

    let written = source.to_owned();
    let resolved = spawn_blocking(move || written.canonicalize().unwrap_or(written)).await?;

    for (path, mark) in marks.around(&resolved) {
        let marked_path = path.clone();
        let found = spawn_blocking(move || FolderFacts::of(&marked_path)).await??;
        if mark.applies_to(found.as_ref()) {
            return Ok(Some(mark));
        }

        let is_unchanged = SupersededFolders::load(state_folder).get(&path) == Some(&mark);
        if is_unchanged && let Err(error) = SupersededFolders::store(state_folder, &path, None) {
            tracing::warn!(path = %path.display(), %error, "outdated mark of a folder not removed");
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(identity: &str, has_files: bool) -> FolderFacts {
        FolderFacts { identity: identity.to_owned(), has_files }
    }

    #[test]
    fn mark_applies_until_other_files_take_the_path() {
        let mark = SupersededMark { identity: "original".into(), ..Default::default() };

        assert!(mark.applies_to(Some(&folder("original", true))));
        assert!(mark.applies_to(Some(&folder("other", false))));
        assert!(mark.applies_to(None));
        assert!(!mark.applies_to(Some(&folder("other", true))));
    }

    #[test]
    fn only_the_original_itself_counts_as_reinstated() {
        let mark = SupersededMark { identity: "original".into(), ..Default::default() };

        assert_eq!(mark.describe_absence(Some(&folder("original", true))), None);
        assert!(mark.describe_absence(Some(&folder("other", true))).unwrap().contains("other"));
        assert!(mark.describe_absence(None).unwrap().contains("deleted"));
    }

    #[test]
    fn mark_of_a_project_folder_covers_only_what_was_mounted() {
        let mounted_paths = Some(vec![PathBuf::from("/shop/db")]);
        let mut marks = SupersededFolders::default();
        marks.set(Path::new("/shop"), Some(SupersededMark { mounted_paths, ..Default::default() }));

        let is_covered = |source: &str| !marks.around(Path::new(source)).is_empty();

        assert!(is_covered("/shop") && is_covered("/shop/db/log"));
        assert!(!is_covered("/shop/tools") && !is_covered("/"));
    }
}
