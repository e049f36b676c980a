//! The three rules for a path that has changed on the client:
//!
//! 1. Data is never changed.
//! 2. Any other file is sent, unless a task has written to it too. Then the deployment stops.
//! 3. A missing file that Git ignores is not deleted.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
};

use bytes::Bytes;
use protocol::swarm::data_path::Reason;

use super::{
    filled_folders::{FilledFolders, REMEMBERED_MAX},
    hints::{Declaration, ProjectHints, as_path, to_bytes},
    survey::{FoundEntry, Survey},
};

/// A rule, or a reason of the first one. A test turns each off, to show that it is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MergeRule {
    DataStays(Reason),
    WrittenFilesStop,
    IgnoredFilesStay,
}

impl MergeRule {
    /// The first reason that applies to a path counts.
    pub(super) const ALL: [Self; 7] = [
        Self::DataStays(Reason::Declared),
        Self::DataStays(Reason::UnknownContent),
        Self::DataStays(Reason::FilledByTasks),
        Self::DataStays(Reason::BeganEmpty),
        Self::DataStays(Reason::IgnoredAndWritten),
        Self::WrittenFilesStop,
        Self::IgnoredFilesStay,
    ];
}

/// What becomes of a local change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ruling {
    Apply,
    /// The file and its journals become as on the client, whatever tasks have done.
    Force,
    /// Nothing happens, and nothing needs to be said.
    Leave,
    Withhold,
    /// Both sides have made the same change, so the next local one is contested, even a return to what was sent.
    Share,
    KeepMissing,
    Contest,
}

/// Applies the rules during one merge.
pub(super) struct MergeJudge<'j> {
    pub(super) rules: &'j [MergeRule],
    pub(super) survey: Survey<'j>,
    pub(super) hints: ProjectHints<'j>,
    pub(super) filled_folders: FilledFolders<'j>,
    /// The paths of all versions.
    pub(super) paths: &'j BTreeSet<Bytes>,
    pub(super) began_empty: bool,
    pub(super) overwrites: bool,
    /// For each ignored file or folder that the record remembers or this merge has examined, whether tasks have written to it.
    pub(super) written_units: BTreeMap<Bytes, bool>,
}

impl MergeJudge<'_> {
    pub(super) fn decide(&mut self, path: &Bytes) -> io::Result<Ruling> {
        // A journal shares the fate of its database.
        let main = self.survey.main_file(path)?;
        let data = self.reason_for_data(path, &main)?;

        if let Some(wish) = self.wish_of_user(&main, data)? {
            return Ok(wish);
        }
        match data {
            Some(reason) => self.decide_about_data(path, reason),
            None => self.decide_about_source(path, &main),
        }
    }

    /// Says why a path is data. `None` if it is source.
    fn reason_for_data(&mut self, path: &Bytes, main: &Bytes) -> io::Result<Option<Reason>> {
        // This comes first, because a folder must be remembered as data before a declaration sends a single file into it.
        let is_in_filled_folder = self.is_in_filled_folder(path)?;

        for rule in self.rules {
            let MergeRule::DataStays(reason) = *rule else { continue };

            let applies = match reason {
                Reason::Declared => self.hints.is_data(path) || self.hints.is_data(main),
                Reason::UnknownContent => self.survey.sent.is_empty(),
                Reason::FilledByTasks => is_in_filled_folder,
                Reason::BeganEmpty => self.began_empty,
                Reason::IgnoredAndWritten => self.is_ignored_data(main)?,
            };
            if applies {
                return Ok(Some(reason));
            }
        }
        Ok(None)
    }

    /// Returns what a declaration or `--overwrite` asks for, if anything.
    fn wish_of_user(&mut self, main: &Bytes, data: Option<Reason>) -> io::Result<Option<Ruling>> {
        if data == Some(Reason::Declared) {
            return Ok(Some(Ruling::Leave));
        }
        if self.overwrites {
            return Ok(Some(if self.belongs_to_tasks(main)? {
                Ruling::Leave
            } else {
                Ruling::Force
            }));
        }

        // Without a record of what was sent, any file of a declared folder may be from a task.
        let is_declared_source = data != Some(Reason::UnknownContent) && self.is_source(main)?;
        Ok(is_declared_source.then_some(Ruling::Force))
    }

    /// Rule 1. The change is named, unless the volume has an equal file.
    fn decide_about_data(&mut self, path: &Bytes, reason: Reason) -> io::Result<Ruling> {
        let if_equal = match reason {
            Reason::Declared | Reason::UnknownContent => None,
            Reason::FilledByTasks => {
                let wanted = self.survey.wanted.get(path);
                self.survey.find(path)?.equals(wanted).then_some(Ruling::Leave)
            }
            Reason::BeganEmpty | Reason::IgnoredAndWritten => self.ruling_if_equal(path)?,
        };
        Ok(if_equal.unwrap_or(Ruling::Withhold))
    }

    /// Rules 2 and 3.
    fn decide_about_source(&mut self, path: &Bytes, main: &Bytes) -> io::Result<Ruling> {
        if let Some(ruling) = self.ruling_if_equal(path)? {
            return Ok(ruling);
        }

        let is_ignored_and_missing =
            self.survey.wanted.get(main).is_none() && self.ignored_unit(main).is_some();
        if is_ignored_and_missing && self.rules.contains(&MergeRule::IgnoredFilesStay) {
            return Ok(Ruling::KeepMissing);
        }

        let is_contested = !self.changes_only_mode(path) && self.survey.is_written(main)?;
        if is_contested && self.rules.contains(&MergeRule::WrittenFilesStop) {
            return Ok(Ruling::Contest);
        }
        Ok(Ruling::Apply)
    }

    /// Returns the ignored files and folders that are data afterwards. Only the user's wish lifts that.
    pub(super) fn ignored_data(&self) -> Vec<Bytes> {
        if self.overwrites {
            return Vec::new();
        }

        let written = self.written_units.iter().filter(|(_, is_written)| **is_written);
        let kept = written.map(|(unit, _)| unit).filter(|unit| !self.hints.is_source(unit));
        kept.take(REMEMBERED_MAX).cloned().collect()
    }

    /// Whether tasks have written a file that the client lacks.
    fn belongs_to_tasks(&mut self, main: &Bytes) -> io::Result<bool> {
        Ok(self.survey.wanted.get(main).is_none() && self.survey.is_written(main)?)
    }

    fn is_source(&mut self, main: &Bytes) -> io::Result<bool> {
        Ok(match self.hints.declaration(main) {
            Some(Declaration::SourceFile) => true,
            Some(Declaration::SourceFolder) => {
                !self.survey.looks_like_database(main)? && !self.belongs_to_tasks(main)?
            }
            Some(Declaration::Data) | None => false,
        })
    }

    /// Whether a path is a folder that tasks have filled, or is new in such a folder. What was sent there, such as an
    /// `.htaccess`, stays the user's to change.
    fn is_in_filled_folder(&mut self, path: &Bytes) -> io::Result<bool> {
        if self.filled_folders.was_deleted(path) {
            return Ok(false);
        }
        if self.survey.is_folder(path) {
            return self.filled_folders.examine(as_path(path));
        }
        if self.survey.was_sent(path) && !self.filled_folders.is_unwritten(path) {
            return Ok(false);
        }
        self.filled_folders.examine(as_path(path).parent().unwrap_or(Path::new("")))
    }

    /// Decides about a path at which the volume has the wanted content. A file of a task does not become a sent one
    /// because the user has a copy, or the deletion of that copy would delete the original.
    fn ruling_if_equal(&mut self, path: &Bytes) -> io::Result<Option<Ruling>> {
        let found = self.survey.find(path)?.clone();
        if self.changes_only_mode(path) || !found.equals(self.survey.wanted.get(path)) {
            return Ok(None);
        }

        let is_file = found != FoundEntry::Absent && !found.is_folder();
        let is_of_task = is_file && !self.survey.is_as_sent(path)?;
        if !is_of_task {
            return Ok(Some(Ruling::Apply));
        }
        Ok(Some(if self.survey.was_sent(path) { Ruling::Share } else { Ruling::Leave }))
    }

    pub(super) fn changes_only_mode(&self, path: &[u8]) -> bool {
        let Some(wanted) = self.survey.wanted.get(path) else { return false };

        let mut earlier = self.survey.sent.iter().map(|version| version.get(path));
        earlier.all(|entry| entry.is_some_and(|entry| entry.has_content_of(wanted)))
    }

    fn ignored_unit(&self, path: &[u8]) -> Option<Bytes> {
        self.hints.ignored_unit(path, self.survey.is_folder(path))
    }

    fn is_ignored_data(&mut self, path: &Bytes) -> io::Result<bool> {
        // What the record remembers holds even in a branch that does not ignore it.
        let is_written = |outer: &Path| self.written_units.get(&to_bytes(outer)) == Some(&true);
        if as_path(path).ancestors().any(is_written) {
            return Ok(true);
        }

        let Some(unit) = self.ignored_unit(path) else { return Ok(false) };

        if !self.written_units.contains_key(&unit) {
            let is_written = self.has_written_file(&unit)?;
            self.written_units.insert(unit.clone(), is_written);
        }
        Ok(self.written_units[&unit] || self.survey.is_written(path)?)
    }

    fn has_written_file(&mut self, unit: &Bytes) -> io::Result<bool> {
        let candidates = self.paths.range(unit.clone()..).take_while(|path| path.starts_with(unit));

        for path in candidates {
            let is_member =
                !self.survey.is_folder(path) && self.ignored_unit(path).as_ref() == Some(unit);
            if is_member && self.survey.was_sent(path) && self.survey.is_written(path)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
