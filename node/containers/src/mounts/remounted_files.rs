//! Finds a file whose service has mounted it singly, and now mounts a folder with it.

use std::{
    collections::VecDeque,
    fs::{self, DirEntry},
    os::unix::fs::DirEntryExt,
    path::{Path, PathBuf},
};

use super::{journal_base::BaseRecord, journal_folder::JournalFolder, journals::JournaledFile};

/// How many entries of a folder are searched for a file that has moved.
const ENTRIES_MAX: usize = 20_000;

/// A file that was mounted singly, and has left journals in the store of the node.
pub(crate) struct FormerFile {
    path: PathBuf,
    store: PathBuf,
    journals: JournalFolder,
}

impl FormerFile {
    /// Returns `None` unless journals are saved for the file that a path has had. `identity` is that of [`super::folder_places`],
    /// which is the only record of a file that has moved while its container ran.
    pub(crate) fn at(path: &Path, identity: Option<&str>, store: &Path) -> Option<Self> {
        let recorded = BaseRecord::for_file(path, store).load().map(|base| base.folder);
        let journals = JournalFolder::new(recorded.or(identity.map(|name| store.join(name)))?);

        let former = Self { path: path.to_owned(), store: store.to_owned(), journals };
        former.journals.has_pending_journals().then_some(former)
    }

    pub(crate) fn is(&self, file: &JournaledFile) -> bool {
        file.journal_folder().path() == self.journals.path()
    }

    /// Returns the file or its copy at or below `source`, with its path. Blocks.
    pub(crate) fn find_in(&self, source: &Path) -> Option<(PathBuf, JournaledFile)> {
        let recognise = |path: &Path| {
            let file = JournaledFile::on_node_after(path, &self.path, &self.store)?;
            (self.is(&file) || file.is_recorded()).then(|| (path.to_owned(), file))
        };

        let expected = if self.path.starts_with(source) { &self.path } else { source };
        recognise(expected)
            .or_else(|| self.candidates(source).iter().find_map(|path| recognise(path)))
    }

    /// Returns the entries with the inode or the name of the file, those nearest to `top` first.
    fn candidates(&self, top: &Path) -> Vec<PathBuf> {
        let mut candidates = Vec::new();
        let mut folders = VecDeque::from([top.to_owned()]);
        let mut entries_left = ENTRIES_MAX;

        while entries_left > 0
            && let Some(folder) = folders.pop_front()
        {
            for entry in fs::read_dir(folder).into_iter().flatten().flatten().take(entries_left) {
                entries_left -= 1;

                let Ok(kind) = entry.file_type() else { continue };
                if kind.is_dir() {
                    folders.push_back(entry.path());
                } else if kind.is_file() && self.resembles(&entry) {
                    candidates.push(entry.path());
                }
            }
        }
        candidates
    }

    fn resembles(&self, entry: &DirEntry) -> bool {
        self.journals.is_named_after(entry.ino())
            || self.path.file_name() == Some(&entry.file_name())
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;
    use crate::mounts::journal_folder::JournalAttributes;

    /// A project folder with the empty folder `data/main`, and the file `db`, whose journal is saved.
    struct Project {
        folder: TempDir,
        store: TempDir,
    }

    impl Project {
        fn new() -> Self {
            let project = Self { folder: TempDir::new().unwrap(), store: TempDir::new().unwrap() };
            fs::create_dir_all(project.path("data/main")).unwrap();
            fs::write(project.path("db"), "tables").unwrap();

            let file = JournaledFile::on_node(&project.path("db"), project.store.path()).unwrap();
            let modified = file.modified().unwrap();
            let mut journal = tempfile::tempfile().unwrap();
            journal.set_len(4).unwrap();
            let attributes = JournalAttributes::of(&journal.metadata().unwrap(), modified);

            let journals = file.journal_folder();
            journals.write(&journals.journal_path("-wal"), &mut journal, &attributes).unwrap();
            file.record_base(modified).unwrap();
            project
        }

        fn path(&self, name: &str) -> PathBuf {
            self.folder.path().join(name)
        }

        fn found_in(&self, source: &str) -> Option<PathBuf> {
            let former = FormerFile::at(&self.path("db"), None, self.store.path())?;
            let (path, file) = former.find_in(&self.path(source))?;

            assert_eq!(file.saved_journals().len(), 1);
            Some(path)
        }
    }

    #[test]
    fn file_is_found_only_in_a_folder_that_has_it() {
        let project = Project::new();

        assert_eq!(project.found_in(""), Some(project.path("db")));
        assert_eq!(project.found_in("data"), None);
    }

    #[test]
    fn moved_file_is_found_under_any_name() {
        let project = Project::new();
        let new_path = project.path("data/main/shop.db");

        fs::rename(project.path("db"), &new_path).unwrap();

        assert_eq!(project.found_in("data"), Some(new_path));
    }

    #[test]
    fn file_of_the_same_name_is_a_copy_only_if_it_has_the_same_content() {
        let project = Project::new();
        fs::write(project.path("data/db"), "TABLES").unwrap();
        assert_eq!(project.found_in("data"), None);

        fs::copy(project.path("db"), project.path("data/main/db")).unwrap();

        assert_eq!(project.found_in("data"), Some(project.path("data/main/db")));
    }
}
