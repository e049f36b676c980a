//! The changes on the disk at the old path of a moved folder.
//!
//! Each change is recorded in the mark before it is made, so a repetition after a power cut completes it. Nothing is awaited
//! in between, so no other step and no start of a task sees half of it.

use std::{
    ffi::OsString,
    fs,
    io::{self, ErrorKind},
    os::unix::fs::{MetadataExt, lchown},
    path::{Path, PathBuf},
};

use node_os::atomic_file::sync_folder;
use protocol::swarm::ProjectPath;

use crate::mounts::{
    folder_places::FolderFacts,
    superseded_folders::{SupersededFolders, SupersededMark},
};

/// The most that a placeholder such as `.gitignore` may hold to be compared.
const PLACEHOLDER_BYTES_MAX: u64 = 64 << 10;

/// The old path of a moved folder or file.
pub(super) struct OriginalPath<'p> {
    pub(super) state_folder: &'p Path,
    pub(super) path: &'p Path,
}

impl OriginalPath<'_> {
    /// Marks the path as superseded, and returns whether it is marked. Other files than those that have moved get no mark.
    pub(super) fn mark(
        &self,
        moved: &ProjectPath,
        found: Option<&FolderFacts>,
    ) -> io::Result<bool> {
        let known = self.stored_mark();

        // A restored manager learns of a move only from its volume, and so knows no identity.
        let identity = match (&known, found) {
            _ if !moved.identity.is_empty() => moved.identity.clone(),
            (Some(known), _) => known.identity.clone(),
            (None, Some(found)) => found.identity.clone(),
            (None, None) => String::new(),
        };

        let inner_paths = moved.inner_paths.iter().map(PathBuf::from).collect();
        let mark = known.filter(|known| known.identity == identity).unwrap_or(SupersededMark {
            volume: moved.name(),
            identity,
            mounted_paths: moved.is_project_folder().then_some(inner_paths),
            ..Default::default()
        });
        if !mark.applies_to(found) {
            return Ok(false);
        }

        self.store_mark(Some(&mark))?;
        Ok(true)
    }

    /// Renames the marked original, if it is still at its path. The `placeholders` in it stay at the path too.
    pub(super) fn rename(&self, new_path: &Path, placeholders: &[OsString]) -> io::Result<()> {
        let Some(mut mark) = self.stored_mark() else { return Ok(()) };
        if identity_of(self.path).as_ref() != Some(&mark.identity) {
            return Ok(());
        }

        mark.kept_path = Some(new_path.to_owned());
        self.store_mark(Some(&mark))?;
        rename_to_free_path(self.path, new_path)?;
        tracing::info!(path = %self.path.display(), "original of a moved folder renamed");

        if let Err(error) = self.restore_placeholders(new_path, placeholders) {
            tracing::warn!(path = %self.path.display(), %error, "tracked dotfiles not put back");
        }
        Ok(())
    }

    /// Returns the new name of the original, unless it has none or the user has deleted it.
    pub(super) fn kept_path(&self) -> Option<PathBuf> {
        let mark = self.stored_mark()?;
        mark.kept_path.filter(|kept| identity_of(kept).as_ref() == Some(&mark.identity))
    }

    /// Gives the path to a returning copy. The caller removes the mark afterwards.
    pub(super) fn install(&self, arrival: &Path) -> io::Result<()> {
        let mark = self.stored_mark();

        let Some(identity) = identity_of(arrival) else {
            let is_installed = mark.is_none_or(|mark| {
                mark.returning_identity.is_some()
                    && mark.returning_identity == identity_of(self.path)
            });
            return if is_installed { Ok(()) } else { Err(ErrorKind::NotFound.into()) };
        };

        if let Some(mark) = mark {
            self.store_mark(Some(&SupersededMark { returning_identity: Some(identity), ..mark }))?;
        }
        self.replace_by(arrival)
    }

    /// Removes the mark, and gives the original its name again unless other files are `found` at the path.
    pub(super) fn reinstate(&self, found: Option<&FolderFacts>) -> io::Result<()> {
        let is_free = found.is_none_or(|found| !found.has_files);

        if is_free && let Some(kept) = self.kept_path() {
            self.replace_by(&kept)?;
        }
        self.store_mark(None)
    }

    /// Gives the path to another folder or file. What is there is set aside, unless nothing is lost with it.
    fn replace_by(&self, successor: &Path) -> io::Result<()> {
        remove_placeholders(self.path, successor);

        if self.path.symlink_metadata().is_ok() {
            let ending = successor.extension().unwrap_or_default().to_string_lossy();
            let aside = format!("{}.before-{ending}", self.path.display());
            rename_to_free_path(self.path, Path::new(&aside))?;
        }
        rename_to_free_path(successor, self.path)
    }

    /// Makes a folder with only the placeholders at the path, so that Git sees no change.
    fn restore_placeholders(&self, kept: &Path, placeholders: &[OsString]) -> io::Result<()> {
        if placeholders.is_empty() {
            return Ok(());
        }

        fs::create_dir(self.path)?;
        for name in placeholders {
            fs::hard_link(kept.join(name), self.path.join(name))?;
        }

        let outer = fs::metadata(self.path.parent().unwrap_or(self.path))?;
        fs::File::open(self.path)?.set_permissions(outer.permissions())?;
        lchown(self.path, Some(outer.uid()), Some(outer.gid()))
    }

    fn stored_mark(&self) -> Option<SupersededMark> {
        SupersededFolders::load(self.state_folder).get(self.path).cloned()
    }

    fn store_mark(&self, mark: Option<&SupersededMark>) -> io::Result<()> {
        SupersededFolders::store(self.state_folder, self.path, mark)
    }
}

fn identity_of(path: &Path) -> Option<String> {
    let found = FolderFacts::of(path).unwrap_or_default();
    found.map(|found| found.identity)
}

/// Renames a folder or file so that the new name outlasts a power cut. Replaces nothing.
fn rename_to_free_path(from: &Path, to: &Path) -> io::Result<()> {
    if to.symlink_metadata().is_ok() {
        return Err(ErrorKind::AlreadyExists.into());
    }

    fs::rename(from, to)?;
    sync_folder(to.parent().unwrap_or(to))
}

/// Removes a folder that is empty apart from small files which its successor has too. Any other stays whole.
fn remove_placeholders(folder: &Path, successor: &Path) {
    let content_of = |file: &Path| {
        let found = file.symlink_metadata().ok()?;
        let is_small_file = found.is_file() && found.len() <= PLACEHOLDER_BYTES_MAX;
        if is_small_file { fs::read(file).ok() } else { None }
    };
    let is_in_successor = |entry: &fs::DirEntry| {
        let content = content_of(&entry.path());
        content.is_some() && content == content_of(&successor.join(entry.file_name()))
    };

    let Ok(entries) = fs::read_dir(folder) else { return };
    let entries = Vec::from_iter(entries.flatten());
    if folder.is_symlink() || !entries.iter().all(is_in_successor) {
        return;
    }

    // After a failure the folder remains, and is set aside.
    for entry in entries {
        fs::remove_file(entry.path()).ok();
    }
    fs::remove_dir(folder).ok();
}
