//! What a volume has at the paths that a merge concerns, and which of them tasks have written.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
    path::Path,
};

use bytes::Bytes;
use protocol::swarm::{FolderListing, ListedEntry, listed_entry::Kind};

/// What embedded databases append to the name of their file for its journals.
const JOURNAL_ENDINGS: [&str; 4] = ["-wal", "-shm", "-journal", ".wal"];

/// The files of a volume. Paths are relative to it.
pub(crate) trait NodeFiles {
    /// Says what the volume has at a path. Below a file or a link, there is nothing.
    fn find(&self, path: &[u8]) -> io::Result<FoundEntry>;

    fn is_open_for_writing(&self, path: &[u8]) -> bool;

    /// Whether a folder itself contains a regular file whose path counts. False if there is no such folder.
    fn has_file_directly_in(
        &self,
        folder: &[u8],
        counts: &dyn Fn(&Path) -> bool,
    ) -> io::Result<bool>;

    /// Returns false only if a folder itself has no entry whose name [is that of a journal](has_journal_ending).
    fn may_have_journal_in(&self, folder: &[u8]) -> bool;

    /// Returns the paths of all that a folder contains.
    fn paths_below(&self, folder: &[u8]) -> io::Result<Vec<Bytes>>;
}

/// What a volume has at a path.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum FoundEntry {
    Absent,
    Listed(ListedEntry),
    /// A socket, a pipe or a device.
    Special,
}

impl FoundEntry {
    /// Whether this is what a version has at the path.
    pub(crate) fn matches(&self, listed: Option<&ListedEntry>) -> bool {
        match (self, listed) {
            (Self::Listed(found), Some(listed)) => found.has_content_of(listed),
            // The loss of a folder shows in its files, and an empty one is created again.
            (Self::Absent, Some(listed)) => listed.kind() == Kind::Folder,
            (Self::Absent, None) => true,
            (Self::Listed(_), None) | (Self::Special, _) => false,
        }
    }

    /// Whether nothing must be written or removed to get an entry, apart from its permissions.
    pub(crate) fn equals(&self, listed: Option<&ListedEntry>) -> bool {
        self.matches(listed) && (*self != Self::Absent || listed.is_none())
    }

    /// Whether any of these versions has this at a path.
    pub(crate) fn is_from<'v>(
        &self,
        versions: impl IntoIterator<Item = &'v FolderListing>,
        path: &[u8],
    ) -> bool {
        let mut kind_before = None;
        for listed in versions.into_iter().map(|version| version.get(path)) {
            let kind = listed.map(|entry| entry.kind);

            // While a file becomes a link, for example, nothing is at its path.
            let changes_kind = kind.is_some() && kind_before.is_some() && kind != kind_before;
            if self.matches(listed) || (changes_kind && *self == Self::Absent) {
                return true;
            }
            kind_before = kind.or(kind_before);
        }
        false
    }

    pub(crate) fn is_folder(&self) -> bool {
        matches!(self, Self::Listed(entry) if entry.kind() == Kind::Folder)
    }
}

/// Looks at each path of a volume at most once.
pub(super) struct Survey<'s> {
    pub(super) files: &'s dyn NodeFiles,
    pub(super) sent: &'s [FolderListing],
    pub(super) wanted: &'s FolderListing,
    found: BTreeMap<Bytes, FoundEntry>,
    /// Whether a version or the volume may have a journal in a folder. Elsewhere, no file needs the search for its journals.
    journal_folders: BTreeMap<Bytes, bool>,
}

impl<'s> Survey<'s> {
    pub(super) fn new(
        files: &'s dyn NodeFiles,
        sent: &'s [FolderListing],
        wanted: &'s FolderListing,
    ) -> Self {
        let entries = sent.iter().chain([wanted]).flat_map(|version| &version.entries);
        let journals = entries.filter(|entry| has_journal_ending(&entry.path));
        let journal_folders = journals.map(|entry| (folder_of(&entry.path), true)).collect();

        Self { files, sent, wanted, found: BTreeMap::new(), journal_folders }
    }

    pub(super) fn find(&mut self, path: &Bytes) -> io::Result<&FoundEntry> {
        Ok(match self.found.entry(path.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(self.files.find(path)?),
        })
    }

    /// Returns the entries that any version has at a path.
    pub(super) fn listed(&self, path: &[u8]) -> impl Iterator<Item = &'s ListedEntry> {
        self.sent.iter().chain([self.wanted]).filter_map(move |version| version.get(path))
    }

    /// Whether every version that has a path has a folder there.
    pub(super) fn is_folder(&self, path: &[u8]) -> bool {
        let mut listed = self.listed(path).peekable();
        listed.peek().is_some() && listed.all(|entry| entry.kind() == Kind::Folder)
    }

    pub(super) fn was_sent(&self, path: &[u8]) -> bool {
        self.sent.iter().any(|version| version.get(path).is_some())
    }

    /// Whether the volume has what was sent to a path, which can be nothing.
    pub(super) fn is_as_sent(&mut self, path: &Bytes) -> io::Result<bool> {
        let sent = self.sent;
        Ok(self.find(path)?.is_from(sent, path))
    }

    /// Returns the database for the path of its journal, and any other path as it is.
    pub(super) fn main_file(&mut self, path: &Bytes) -> io::Result<Bytes> {
        let stem = JOURNAL_ENDINGS.iter().find_map(|ending| path.strip_suffix(ending.as_bytes()));
        let Some(main) = stem.filter(|stem| ends_with_name(stem)).map(|stem| path.slice_ref(stem))
        else {
            return Ok(path.clone());
        };

        let is_listed = self.listed(&main).any(|entry| entry.kind() == Kind::File);
        let is_file = is_listed
            || matches!(self.find(&main)?, FoundEntry::Listed(found) if found.kind() == Kind::File);
        Ok(if is_file { main } else { path.clone() })
    }

    /// Whether tasks have changed, deleted or opened a file or one of its journals.
    pub(super) fn is_written(&mut self, main: &Bytes) -> io::Result<bool> {
        for path in self.with_possible_journals(main) {
            if !self.is_as_sent(&path)? || self.is_open(&path)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a file is open for writing, or has a journal on either side.
    pub(super) fn looks_like_database(&mut self, main: &Bytes) -> io::Result<bool> {
        for journal in self.with_possible_journals(main).skip(1) {
            if self.wanted.get(&journal).is_some() || *self.find(&journal)? != FoundEntry::Absent {
                return Ok(true);
            }
        }
        self.is_open(main)
    }

    /// Like [`with_journals`], but only the path itself if its folder has no journal.
    fn with_possible_journals<'m>(
        &mut self,
        main: &'m Bytes,
    ) -> impl Iterator<Item = Bytes> + use<'m> {
        let files = self.files;
        let known = self.journal_folders.entry(folder_of(main));
        let may_have_journals =
            *known.or_insert_with_key(|folder| files.may_have_journal_in(folder));

        with_journals(main).take(if may_have_journals { usize::MAX } else { 1 })
    }

    fn is_open(&mut self, path: &Bytes) -> io::Result<bool> {
        Ok(*self.find(path)? != FoundEntry::Absent && self.files.is_open_for_writing(path))
    }
}

/// Whether a name or a path ends like that of a journal.
pub(crate) fn has_journal_ending(name: &[u8]) -> bool {
    JOURNAL_ENDINGS.iter().any(|ending| name.ends_with(ending.as_bytes()))
}

/// Returns the folder of a path, which is empty for the top.
fn folder_of(path: &Bytes) -> Bytes {
    let last_slash = path.iter().rposition(|byte| *byte == b'/');
    path.slice(..last_slash.unwrap_or(0))
}

/// Whether the last part of a path is a name, which the rest of `..-wal` is not.
fn ends_with_name(path: &[u8]) -> bool {
    let last = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    !matches!(last, b"" | b"." | b"..")
}

/// Returns a path, and then those that its journals would have.
pub(super) fn with_journals(main: &[u8]) -> impl Iterator<Item = Bytes> {
    [""].into_iter()
        .chain(JOURNAL_ENDINGS)
        .map(move |ending| [main, ending.as_bytes()].concat().into())
}
