//! The disk of a machine as a map.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use protocol::swarm::FoundPath;

use crate::{mounts::folder_places::FolderFacts, sent_folder::testing::Tokens};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Entry {
    Folder { inode: u32 },
    File { token: u32 },
}

#[derive(Clone, Debug, Default)]
pub(super) struct ModelDisk {
    entries: BTreeMap<PathBuf, Entry>,
    last_inode: u32,
}

impl ModelDisk {
    pub(super) fn lacks_files(&self, folder: &Path) -> bool {
        self.facts(folder).is_none_or(|facts| !facts.has_files)
    }

    /// Describes a path as `swarmctl` does. The model has no links.
    pub(super) fn look_at(&self, path: &Path) -> FoundPath {
        let exists = self.exists(path);

        FoundPath {
            is_missing: !exists,
            lacks_files: self.lacks_files(path),
            resolved_path: if exists { path.display().to_string() } else { String::new() },
            ..Default::default()
        }
    }

    pub(super) fn exists(&self, path: &Path) -> bool {
        self.entries.contains_key(path)
    }

    pub(super) fn facts(&self, path: &Path) -> Option<FolderFacts> {
        let Entry::Folder { inode } = self.entries.get(path)? else { return None };
        let has_files = !self.files(path).0.is_empty();

        Some(FolderFacts { identity: inode.to_string(), has_files })
    }

    pub(super) fn create_folder(&mut self, path: &Path) {
        for folder in path.ancestors() {
            self.last_inode += 1;
            self.entries
                .entry(folder.to_owned())
                .or_insert(Entry::Folder { inode: self.last_inode });
        }
    }

    pub(super) fn write(&mut self, file: &Path, token: u32) {
        self.create_folder(file.parent().expect("a file is in a folder"));
        self.entries.insert(file.to_owned(), Entry::File { token });
    }

    pub(super) fn read(&self, file: &Path) -> Option<u32> {
        let Entry::File { token } = self.entries.get(file)? else { return None };
        Some(*token)
    }

    /// Returns the files below a folder.
    pub(super) fn files(&self, folder: &Path) -> Tokens {
        let mut files = Tokens::default();

        for (path, entry) in &self.entries {
            if let (Ok(inner), Entry::File { token }) = (path.strip_prefix(folder), entry) {
                files.0.insert(inner.display().to_string(), *token);
            }
        }
        files
    }

    pub(super) fn delete(&mut self, folder: &Path) {
        self.entries.retain(|path, _| !path.starts_with(folder));
    }

    /// Puts another folder with these files at a path.
    pub(super) fn replace(&mut self, folder: &Path, files: &Tokens) {
        self.delete(folder);
        self.create_folder(folder);

        for (inner, token) in &files.0 {
            self.write(&folder.join(inner), *token);
        }
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) {
        let moved = Vec::from_iter(self.entries.extract_if(.., |path, _| path.starts_with(from)));

        for (path, entry) in moved {
            self.entries.insert(to.join(path.strip_prefix(from).expect("it is inside")), entry);
        }
    }

    /// Gives a folder and all folders in it new inodes, as unpacking an archive of it does.
    pub(super) fn renew(&mut self, folder: &Path) {
        for (_, entry) in self.entries.iter_mut().filter(|(path, _)| path.starts_with(folder)) {
            if let Entry::Folder { inode } = entry {
                self.last_inode += 1;
                *inode = self.last_inode;
            }
        }
    }
}
