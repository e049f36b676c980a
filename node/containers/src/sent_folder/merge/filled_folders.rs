//! Finds the folders that are data because tasks have filled them, such as the folder of a database inside `.:/code`.
//!
//! Such a folder holds no sent file, and directly contains a file of a task. Dotfiles count on neither side: a
//! `.gitkeep` makes no folder source, and `node_modules/.cache` makes only that cache data.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
};

use bytes::Bytes;
use protocol::swarm::{FolderListing, ListedEntry, SentFolderRecord, listed_entry::Kind};

use super::{
    hints::{as_path, to_bytes},
    survey::{FoundEntry, NodeFiles},
};

/// How many folders and deleted paths a record remembers. Further folders are data for as long as they have files.
pub(super) const REMEMBERED_MAX: usize = 10_000;

/// Looks into each folder of a volume at most once, and collects those that are data.
pub(super) struct FilledFolders<'f> {
    files: &'f dyn NodeFiles,
    /// The folders that hold a sent file at any depth.
    with_sent_files: BTreeSet<&'f Path>,
    /// Whether a folder is data, for those that the record remembers or this merge has examined.
    is_data: BTreeMap<Bytes, bool>,
    deleted_paths: BTreeSet<&'f Bytes>,
    unwritten_paths: BTreeSet<&'f Bytes>,
}

impl<'f> FilledFolders<'f> {
    pub(super) fn new(files: &'f dyn NodeFiles, record: &'f SentFolderRecord) -> io::Result<Self> {
        let unwritten_paths = unwritten_paths(files, &record.versions)?;
        let entries = record.versions.iter().flat_map(|version| &version.entries);
        let with_sent_files =
            ancestors_of_files(entries.filter(|entry| !unwritten_paths.contains(&entry.path)));

        Ok(Self {
            files,
            with_sent_files,
            unwritten_paths,
            is_data: record.data_folders.iter().map(|folder| (folder.clone(), true)).collect(),
            deleted_paths: record.deleted_paths.iter().collect(),
        })
    }

    /// Whether the record lists a path only because a change was interrupted.
    pub(super) fn is_unwritten(&self, path: &Bytes) -> bool {
        self.unwritten_paths.contains(path)
    }

    /// Whether an earlier change has deleted a path, so that a rollback may bring it back.
    pub(super) fn was_deleted(&self, path: &Bytes) -> bool {
        self.deleted_paths.contains(path)
    }

    /// Examines a folder and its parents, and returns whether any of them is data.
    pub(super) fn examine(&mut self, folder: &Path) -> io::Result<bool> {
        // The outermost comes first, so that the folders inside a database are neither read nor remembered.
        for outer in Vec::from_iter(folder.ancestors()).into_iter().rev() {
            if self.is_filled_by_tasks(outer)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a folder holds no sent file at any depth, and directly contains a file of a task. The answer is remembered.
    fn is_filled_by_tasks(&mut self, folder: &Path) -> io::Result<bool> {
        let path = to_bytes(folder);
        if let Some(is_data) = self.is_data.get(&path) {
            return Ok(*is_data);
        }
        if self.with_sent_files.contains(folder) {
            return Ok(false);
        }

        // The folder holds no sent file, so any file in it is from a task.
        let has_file = self.files.has_file_directly_in(&path, &|file| !is_dotfile(file))?;
        self.is_data.insert(path, has_file);
        Ok(has_file)
    }

    /// Returns the folders that are data, without those that have become source by the user's wish.
    pub(super) fn data_folders(&self, is_released: impl Fn(&Bytes) -> bool) -> Vec<Bytes> {
        let known = self.is_data.iter().filter(|(_, is_data)| **is_data).map(|(folder, _)| folder);
        known.filter(|folder| !is_released(folder)).take(REMEMBERED_MAX).cloned().collect()
    }

    /// Returns the deleted paths to remember once `sent` has arrived: those in folders that may then become data.
    pub(super) fn deleted_paths<'d>(
        &'d self,
        sent: &FolderListing,
        newly_deleted: impl Iterator<Item = &'d Bytes>,
    ) -> Vec<Bytes> {
        let source = folders_with_files([sent]);
        let deleted = BTreeSet::from_iter(newly_deleted.chain(self.deleted_paths.iter().copied()));

        // A deleted folder counts with the files that it has held.
        let mut remembered = BTreeSet::new();
        for path in deleted.into_iter().filter(|path| sent.get(path).is_none()) {
            let folders = as_path(path).ancestors().skip(1);
            for emptied in folders.take_while(|folder| !source.contains(folder)) {
                remembered.extend([path.clone(), to_bytes(emptied)]);
            }
        }
        remembered.into_iter().take(REMEMBERED_MAX).collect()
    }
}

/// Returns the paths that only some versions of an interrupted change have, and that the volume lacks.
fn unwritten_paths<'v>(
    files: &dyn NodeFiles,
    versions: &'v [FolderListing],
) -> io::Result<BTreeSet<&'v Bytes>> {
    let mut unwritten = BTreeSet::new();
    if versions.len() < 2 {
        return Ok(unwritten);
    }

    for entry in versions.iter().flat_map(|version| &version.entries) {
        let is_in_all = versions.iter().all(|version| version.get(&entry.path).is_some());
        if !is_in_all && files.find(&entry.path)? == FoundEntry::Absent {
            unwritten.insert(&entry.path);
        }
    }
    Ok(unwritten)
}

/// Whether the last part of a path begins with a dot.
fn is_dotfile(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

/// Returns the folders that hold a file or link of these versions at any depth, dotfiles aside.
pub(super) fn folders_with_files<'v>(
    versions: impl IntoIterator<Item = &'v FolderListing>,
) -> BTreeSet<&'v Path> {
    ancestors_of_files(versions.into_iter().flat_map(|version| &version.entries))
}

/// Returns every folder that holds one of these files or links at any depth, dotfiles aside. `a/b/c.txt` gives `a/b`, `a` and the
/// top, whose path is empty.
fn ancestors_of_files<'v>(entries: impl Iterator<Item = &'v ListedEntry>) -> BTreeSet<&'v Path> {
    let files = entries.filter(|entry| entry.kind() != Kind::Folder);

    let mut folders = BTreeSet::new();
    for file in files.map(|entry| as_path(&entry.path)).filter(|file| !is_dotfile(file)) {
        for folder in file.ancestors().skip(1) {
            let is_new = folders.insert(folder);
            if !is_new {
                // An earlier file has added all further parents too.
                break;
            }
        }
    }
    folders
}
