//! The rules for a path that has changed on the client. The first one that applies decides.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
};

use bytes::Bytes;

use super::{
    filled_folders::FilledFolders,
    hints::{Declaration, ProjectHints, as_path},
    survey::{FoundEntry, Survey},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MergeRule {
    DeclaredData,
    Overwrite,
    /// The node does not know what was sent, as after an import.
    UnknownContent,
    DeclaredSource,
    /// Tasks have filled a folder that holds no sent file.
    FilledByTasks,
    AlreadyEqual,
    BeganEmpty,
    /// Tasks write to an ignored file or folder.
    IgnoredData,
    /// Every clone lacks the ignored files.
    IgnoredAndMissing,
    WrittenByTasks,
}

impl MergeRule {
    pub(super) const ALL: [Self; 10] = [
        Self::DeclaredData,
        Self::Overwrite,
        Self::UnknownContent,
        Self::DeclaredSource,
        Self::FilledByTasks,
        Self::AlreadyEqual,
        Self::BeganEmpty,
        Self::IgnoredData,
        Self::IgnoredAndMissing,
        Self::WrittenByTasks,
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
    /// For each ignored file or folder that was examined, whether tasks have written to it.
    pub(super) written_units: BTreeMap<Bytes, bool>,
}

impl MergeJudge<'_> {
    pub(super) fn decide(&mut self, path: &Bytes) -> io::Result<Ruling> {
        // A journal shares the fate of its database.
        let main = self.survey.main_file(path)?;

        // A folder must be known as data before a declaration sends a single file into it.
        self.is_in_filled_folder(path)?;

        for rule in self.rules {
            if let Some(ruling) = self.apply(*rule, path, &main)? {
                return Ok(ruling);
            }
        }
        Ok(Ruling::Apply)
    }

    fn apply(&mut self, rule: MergeRule, path: &Bytes, main: &Bytes) -> io::Result<Option<Ruling>> {
        let is_missing = self.survey.wanted.get(main).is_none();

        let ruling = match rule {
            MergeRule::DeclaredData => {
                (self.hints.is_data(path) || self.hints.is_data(main)).then_some(Ruling::Leave)
            }
            MergeRule::Overwrite if !self.overwrites => None,
            MergeRule::Overwrite if self.belongs_to_tasks(main)? => Some(Ruling::Leave),
            MergeRule::Overwrite => Some(Ruling::Force),
            MergeRule::UnknownContent => self.survey.sent.is_empty().then_some(Ruling::Withhold),
            MergeRule::DeclaredSource => self.is_source(main)?.then_some(Ruling::Force),
            MergeRule::FilledByTasks => self.ruling_if_in_filled_folder(path)?,
            MergeRule::AlreadyEqual => self.ruling_if_equal(path)?,
            MergeRule::BeganEmpty => self.began_empty.then_some(Ruling::Withhold),
            MergeRule::IgnoredData => self.is_ignored_data(main)?.then_some(Ruling::Withhold),
            MergeRule::IgnoredAndMissing => {
                (is_missing && self.ignored_unit(main).is_some()).then_some(Ruling::KeepMissing)
            }
            MergeRule::WrittenByTasks => (!self.changes_only_mode(path)
                && self.survey.is_written(main)?)
            .then_some(Ruling::Contest),
        };
        Ok(ruling)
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

    fn ruling_if_in_filled_folder(&mut self, path: &Bytes) -> io::Result<Option<Ruling>> {
        if !self.is_in_filled_folder(path)? {
            return Ok(None);
        }

        let wanted = self.survey.wanted.get(path);
        let is_equal = self.survey.find(path)?.equals(wanted);
        Ok(Some(if is_equal { Ruling::Leave } else { Ruling::Withhold }))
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
