//! What a project says about its files: its declarations, and its `.gitignore` files.

use std::{collections::BTreeMap, ffi::OsStr, os::unix::ffi::OsStrExt, path::Path};

use bytes::Bytes;
use ignore::gitignore::{Gitignore, GitignoreBuilder};
use protocol::{swarm::FolderRules, text_file::BYTE_ORDER_MARK};

/// A name that only a pattern for all entries of a folder matches.
const ANY_NAME: &str = "x7-any-name";

/// The declaration with the longest path that covers a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Declaration {
    Data,
    /// It names the file itself.
    SourceFile,
    SourceFolder,
}

pub(super) struct ProjectHints<'r> {
    rules: &'r FolderRules,
    /// By their folders, relative to the checkout.
    ignore_files: BTreeMap<&'r Path, Gitignore>,
}

pub(crate) fn as_path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

pub(crate) fn to_bytes(path: &Path) -> Bytes {
    Bytes::copy_from_slice(path.as_os_str().as_bytes())
}

impl<'r> ProjectHints<'r> {
    pub(super) fn new(rules: &'r FolderRules) -> Self {
        let files = rules.ignore_files.iter();
        let ignore_files =
            files.map(|(folder, text)| (Path::new(folder), patterns(text))).collect();

        Self { rules, ignore_files }
    }

    pub(super) fn declaration(&self, path: &[u8]) -> Option<Declaration> {
        for covering in as_path(path).ancestors().map(to_bytes) {
            if self.rules.data_paths.contains(&covering) {
                return Some(Declaration::Data);
            }
            if self.rules.source_paths.contains(&covering) {
                let is_exact = covering == path;
                return Some(if is_exact {
                    Declaration::SourceFile
                } else {
                    Declaration::SourceFolder
                });
            }
        }
        None
    }

    pub(super) fn is_data(&self, path: &[u8]) -> bool {
        self.declaration(path) == Some(Declaration::Data)
    }

    pub(super) fn is_source(&self, path: &[u8]) -> bool {
        matches!(self.declaration(path), Some(Declaration::SourceFile | Declaration::SourceFolder))
    }

    /// Returns the outermost ignored file or folder that contains a path. The sent folder itself is the empty path.
    pub(super) fn ignored_unit(&self, path: &[u8], is_folder: bool) -> Option<Bytes> {
        let top = Path::new(&self.rules.path_in_checkout);
        let full = top.join(as_path(path));

        let ignored =
            full.ancestors().filter(|part| self.is_ignored(part, is_folder || *part != full));
        let mut unit = ignored.last()?;

        // `pg/*` is the usual way to ignore a folder and still commit its `.gitkeep`.
        if let Some(parent) =
            unit.parent().filter(|parent| self.is_ignored(&parent.join(ANY_NAME), false))
        {
            unit = parent;
        }
        Some(unit.strip_prefix(top).map(to_bytes).unwrap_or_default())
    }

    /// As in Git, the nearest file with a matching pattern decides.
    fn is_ignored(&self, path: &Path, is_folder: bool) -> bool {
        for folder in path.ancestors().skip(1) {
            let Some(patterns) = self.ignore_files.get(folder) else { continue };

            let matched = patterns.matched(path.strip_prefix(folder).unwrap_or(path), is_folder);
            if !matched.is_none() {
                return matched.is_ignore();
            }
        }
        false
    }
}

/// Reads a `.gitignore` file. As in Git, an invalid pattern matches nothing, and a line that is no text
/// leaves the other lines in force.
fn patterns(text: &str) -> Gitignore {
    let mut builder = GitignoreBuilder::new(".");
    for line in text.trim_start_matches(BYTE_ORDER_MARK).lines() {
        builder.add_line(None, line).ok();
    }

    builder.build().unwrap_or_else(|_| Gitignore::empty())
}
