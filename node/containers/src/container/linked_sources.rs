//! Keeps a container from starting on the earlier target of a symbolic link such as `./data`.
//!
//! A container mounts the target without links, and backups and moves read that path. Only `up` changes both.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use actors_agent::agent::traits::ExecutorError;
use node_os::blocking::spawn_blocking;
use protocol::wire;

use super::TaskContainer;

/// The sources that the project of a task names through a link, by the path with that link.
pub(super) struct LinkedSources(RefCell<BTreeMap<String, String>>);

impl LinkedSources {
    pub(super) fn new(task: &wire::Task) -> Self {
        Self(RefCell::new(task.linked_sources.clone()))
    }

    /// Follows a new assignment of the task.
    pub(super) fn update(&self, task: &wire::Task) {
        self.0.replace(task.linked_sources.clone());
    }
}

impl TaskContainer {
    /// Returns a temporary error while a link does not lead to the source that the container mounts for it.
    pub(super) async fn check_links(&self) -> Result<(), ExecutorError> {
        let sources = self.linked_sources.0.borrow().clone();

        for (link, source) in sources {
            let (link_path, source_path) = (PathBuf::from(&link), PathBuf::from(&source));
            let state =
                spawn_blocking(move || LinkState::of(&link_path, &source_path)).await.map_err(
                    |error| ExecutorError::Temporary(format!("cannot check {link}: {error}")),
                )?;

            let problem = match state {
                LinkState::Unchanged => continue,
                LinkState::Broken => {
                    format!(
                        "which is a broken link: repair it, or remove it to go on with {source}"
                    )
                }
                LinkState::LeadsTo(target) => format!(
                    "which now leads to {} instead of {source}: run `swarmctl up` in the project \
                     folder on this node to use the new target, or point the link back",
                    target.display()
                ),
            };
            return Err(ExecutorError::Temporary(format!("waiting for a link: {link}, {problem}")));
        }
        Ok(())
    }
}

/// What has become of a link since it was deployed.
#[derive(Debug, PartialEq, Eq)]
enum LinkState {
    /// It chooses no other folder. That includes a link that is gone, as with the folder of an old release.
    Unchanged,
    Broken,
    LeadsTo(PathBuf),
}

impl LinkState {
    /// Compares a path that has or had a link in it with the `source` to which it has led. Blocks.
    fn of(link: &Path, source: &Path) -> Self {
        let is_gone = !link.exists() && !link.ancestors().any(Path::is_symlink);
        if is_gone {
            return Self::Unchanged;
        }

        let is_broken = link.ancestors().any(|part| part.is_symlink() && !part.exists());
        if is_broken {
            // The later checks explain a missing source better.
            return if source.exists() { Self::Broken } else { Self::Unchanged };
        }

        // After a move to another disk, the source may itself be a link to the target.
        let target = resolved(link);
        if target == resolved(source) { Self::Unchanged } else { Self::LeadsTo(target) }
    }
}

/// Returns a path without links in the part that exists.
fn resolved(path: &Path) -> PathBuf {
    let resolve =
        |outer: &Path| Some(outer.canonicalize().ok()?.join(path.strip_prefix(outer).ok()?));
    let resolved = path.ancestors().find_map(resolve).unwrap_or_else(|| path.to_owned());

    // Collecting the components drops a trailing slash.
    PathBuf::from_iter(&resolved)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use tempfile::TempDir;

    use super::*;

    /// Returns a folder with `old/db`, an empty `new`, and these links with their targets.
    fn disk(links: &[(&str, &str)]) -> TempDir {
        let disk = TempDir::new().unwrap();
        fs::create_dir_all(disk.path().join("old/db")).unwrap();
        fs::create_dir(disk.path().join("new")).unwrap();

        for (link, target) in links {
            symlink(target, disk.path().join(link)).unwrap();
        }
        disk
    }

    fn state(disk: &TempDir, link: &str, source: &str) -> LinkState {
        LinkState::of(&disk.path().join(link), &disk.path().join(source))
    }

    fn leads_to(disk: &TempDir, target: &str) -> LinkState {
        LinkState::LeadsTo(disk.path().canonicalize().unwrap().join(target))
    }

    #[test]
    fn link_that_leads_to_the_source_is_unchanged() {
        let disk = disk(&[("data", "old"), ("moved", "old")]);

        assert_eq!(state(&disk, "data", "old"), LinkState::Unchanged);
        assert_eq!(state(&disk, "data", "moved"), LinkState::Unchanged);
        assert_eq!(state(&disk, "data/missing", "old/missing"), LinkState::Unchanged);
    }

    #[test]
    fn link_that_is_gone_chooses_no_other_folder() {
        assert_eq!(state(&disk(&[]), "data", "old"), LinkState::Unchanged);
    }

    #[test]
    fn new_target_counts_even_if_it_is_empty_or_lacks_the_mounted_folder() {
        let disk = disk(&[("data", "new")]);

        assert_eq!(state(&disk, "data", "old"), leads_to(&disk, "new"));
        assert_eq!(state(&disk, "data/db", "old/db"), leads_to(&disk, "new/db"));
    }

    #[test]
    fn folder_in_the_place_of_the_link_is_a_new_target() {
        let disk = disk(&[]);

        assert_eq!(state(&disk, "new", "old"), leads_to(&disk, "new"));
    }

    #[test]
    fn broken_link_counts_only_while_the_source_exists() {
        let disk = disk(&[("data", "missing")]);

        assert_eq!(state(&disk, "data", "old"), LinkState::Broken);
        assert_eq!(state(&disk, "data", "missing"), LinkState::Unchanged);
    }
}
