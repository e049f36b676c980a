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
use protocol::swarm::{FolderListing, SentFolderRecord, listed_entry::Kind};

use super::{
    hints::{as_path, to_bytes},
    survey::NodeFiles,
};

/// How many folders of each kind a record remembers. Further ones are data for as long as they have files.
const REMEMBERED_MAX: usize = 10_000;

/// Looks into each folder of a volume at most once.
pub(super) struct FilledFolders<'f> {
    files: &'f dyn NodeFiles,
    /// The folders that hold a sent file at any depth, or held one when tasks had already written there.
    source: BTreeSet<&'f Path>,
    /// Whether each of the other folders is data, as far as that is known.
    is_data: BTreeMap<Bytes, bool>,
}

impl<'f> FilledFolders<'f> {
    pub(super) fn new(files: &'f dyn NodeFiles, record: &'f SentFolderRecord) -> Self {
        let mut source = folders_with_files(&record.versions);
        source.extend(record.former_source_folders.iter().map(|folder| as_path(folder)));

        let is_data = record.data_folders.iter().map(|folder| (folder.clone(), true)).collect();
        Self { files, source, is_data }
    }

    /// Whether a folder is data, or lies in a folder that is.
    pub(super) fn cover(&mut self, folder: &Path) -> io::Result<bool> {
        let mut candidates = Vec::from_iter(folder.ancestors());
        candidates.retain(|folder| !self.source.contains(folder));

        // The outermost comes first, so that the folders inside a database are neither read nor remembered.
        for folder in candidates.into_iter().rev().map(to_bytes) {
            if self.is_filled(folder)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether tasks have filled a folder that holds no sent file. Any file in it is theirs.
    fn is_filled(&mut self, folder: Bytes) -> io::Result<bool> {
        if let Some(is_data) = self.is_data.get(&folder) {
            return Ok(*is_data);
        }

        let has_file = self.files.has_file_directly_in(&folder, &|file| !is_dotfile(file))?;
        self.is_data.insert(folder, has_file);
        Ok(has_file)
    }

    /// Returns the folders that are known to be data, and that stay so once `sent` has arrived.
    pub(super) fn data_after(&self, sent: &FolderListing) -> Vec<Bytes> {
        let source = folders_with_files([sent]);

        let known = self.is_data.iter().filter(|(_, is_data)| **is_data).map(|(folder, _)| folder);
        let remaining = known.filter(|folder| !source.contains(as_path(folder)));
        remaining.take(REMEMBERED_MAX).cloned().collect()
    }

    /// Returns the folders of source that have no sent file once `sent` has arrived, and in which files of tasks stay.
    /// They must not become data, or a rollback could not bring their source back.
    pub(super) fn former_source_after(
        &self,
        sent: &FolderListing,
        is_deleted: impl Fn(&Path) -> bool,
    ) -> io::Result<Vec<Bytes>> {
        let still_source = folders_with_files([sent]);
        let stays = |file: &Path| !is_dotfile(file) && !is_deleted(file);

        let mut former = Vec::new();
        for folder in self.source.difference(&still_source).map(|folder| to_bytes(folder)) {
            if self.files.has_file_directly_in(&folder, &stays)? {
                former.push(folder);
            }
        }
        former.truncate(REMEMBERED_MAX);
        Ok(former)
    }
}

/// Whether the last part of a path begins with a dot.
fn is_dotfile(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

/// Returns the folders that hold a file or link of these versions at any depth, dotfiles aside.
fn folders_with_files<'v>(
    versions: impl IntoIterator<Item = &'v FolderListing>,
) -> BTreeSet<&'v Path> {
    let entries = versions.into_iter().flat_map(|version| &version.entries);
    let files = entries.filter(|entry| entry.kind() != Kind::Folder);

    let mut folders = BTreeSet::new();
    for file in files.map(|entry| as_path(&entry.path)).filter(|file| !is_dotfile(file)) {
        for folder in file.ancestors().skip(1) {
            let is_new = folders.insert(folder);
            if !is_new {
                break;
            }
        }
    }
    folders
}
