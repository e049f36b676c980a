//! Compares what was sent, what the client has now, and what the volume has, and decides about each file. It changes
//! nothing. `docs/reference/bind-mounts.md` gives the rules.

mod data_paths;
mod filled_folders;
mod hints;
#[cfg(test)]
mod model;
mod rules;
mod survey;
#[cfg(test)]
pub(crate) mod testing;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use bytes::Bytes;
use protocol::swarm::{FolderListing, ListedEntry, SentFolderRecord};

pub(super) use self::{
    data_paths::data_paths,
    hints::{as_path, to_bytes},
    survey::{FoundEntry, NodeFiles, has_journal_ending},
};
use self::{
    filled_folders::{FilledFolders, folders_with_files},
    hints::ProjectHints,
    rules::{MergeJudge, MergeRule, Ruling},
    survey::{Survey, with_journals},
};

/// What a merge is asked to do.
#[derive(Clone, Copy)]
pub(super) struct MergeRequest<'r> {
    pub(super) record: &'r SentFolderRecord,
    pub(super) wanted: &'r FolderListing,
    pub(super) overwrites: bool,
}

/// The plan of a merge. It must not be executed if any path is contested.
#[derive(Default)]
pub(super) struct Merge {
    pub(super) steps: BTreeMap<Bytes, FileStep>,
    /// What counts as sent afterwards. It lacks the changes that are not applied, so the next merge sees them again.
    pub(super) sent: FolderListing,
    pub(super) withheld: BTreeSet<Bytes>,
    /// The ignored files that stay although the client lacks them.
    pub(super) missing: BTreeSet<Bytes>,
    pub(super) contested: BTreeSet<Bytes>,
    /// What the record remembers afterwards, in its fields of these names.
    data_folders: Vec<Bytes>,
    ignored_data: Vec<Bytes>,
    deleted_paths: Vec<Bytes>,
}

/// The change of one path.
pub(super) struct FileStep {
    pub(super) action: FileAction,
    pub(super) found: FoundEntry,
    /// Whether what is there may have no other copy, and so goes into a folder beside the volume.
    pub(super) saves_old: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FileAction {
    Write,
    SetMode,
    /// A folder is removed only if it is empty.
    Remove,
}

impl Merge {
    pub(super) fn plan(request: MergeRequest<'_>, files: &dyn NodeFiles) -> io::Result<Self> {
        Self::plan_with(&MergeRule::ALL, request, files)
    }

    fn plan_with(
        rules: &[MergeRule],
        request: MergeRequest<'_>,
        files: &dyn NodeFiles,
    ) -> io::Result<Self> {
        let MergeRequest { record, wanted, overwrites } = request;
        let entries = record.versions.iter().chain([wanted]).flat_map(|version| &version.entries);
        let paths = BTreeSet::from_iter(entries.map(|entry| entry.path.clone()));
        let of_project = record.rules.clone().unwrap_or_default();

        let judge = MergeJudge {
            rules,
            survey: Survey::new(files, &record.versions, wanted),
            hints: ProjectHints::new(&of_project),
            filled_folders: FilledFolders::new(files, record)?,
            paths: &paths,
            began_empty: record.began_empty,
            overwrites,
            written_units: record.ignored_data.iter().map(|unit| (unit.clone(), true)).collect(),
        };
        let mut draft = MergeDraft {
            judge,
            updated_paths: record.updated_paths.iter().collect(),
            accepted: BTreeMap::new(),
            shared: BTreeSet::new(),
            merge: Self::default(),
        };

        let is_unchanged = |path: &Bytes| {
            let mut earlier = record.versions.iter().map(|version| version.get(path));
            !record.versions.is_empty() && earlier.all(|entry| entry == wanted.get(path))
        };
        // An empty folder, as after a failed checkout, deletes nothing.
        let has_files = wanted.has_files();

        for path in paths.iter().filter(|path| overwrites || (has_files && !is_unchanged(path))) {
            draft.add(path)?;
        }
        draft.finish()
    }

    /// Whether the merge changes a file, or what counts as sent.
    pub(super) fn is_needed(&self, record: &SentFolderRecord) -> bool {
        !self.steps.is_empty() || record.versions.iter().any(|version| *version != self.sent)
    }

    /// Returns the paths that get an action, in their order.
    pub(super) fn paths_with(&self, action: FileAction) -> impl Iterator<Item = &Bytes> {
        self.steps.iter().filter(move |(_, step)| step.action == action).map(|(path, _)| path)
    }

    /// Notes before the first step that files may be from either version, so that the next task can complete the change
    /// or undo it.
    pub(super) fn record_start(&self, record: &mut SentFolderRecord) {
        if !record.versions.contains(&self.sent) {
            record.versions.push(self.sent.clone());
        }
        record.image.clear();
    }

    /// Notes which paths are data.
    pub(super) fn record_data(&self, record: &mut SentFolderRecord) {
        record.data_folders.clone_from(&self.data_folders);
        record.ignored_data.clone_from(&self.ignored_data);
    }

    /// Notes that all steps are done.
    pub(super) fn record_end(&self, record: &mut SentFolderRecord) {
        let updated = BTreeSet::from_iter(
            record.updated_paths.iter().chain(self.paths_with(FileAction::Write)),
        );

        record.updated_paths =
            updated.into_iter().filter(|path| self.sent.get(path).is_some()).cloned().collect();
        record.versions = vec![self.sent.clone()];
        self.record_data(record);
        record.deleted_paths.clone_from(&self.deleted_paths);
        record.is_partial = !self.withheld.is_empty();
    }
}

/// A merge while its paths are added.
struct MergeDraft<'d> {
    judge: MergeJudge<'d>,
    updated_paths: BTreeSet<&'d Bytes>,
    /// The paths that become as on the client.
    accepted: BTreeMap<Bytes, Ruling>,
    shared: BTreeSet<Bytes>,
    merge: Merge,
}

impl MergeDraft<'_> {
    fn add(&mut self, path: &Bytes) -> io::Result<()> {
        let ruling = self.judge.decide(path)?;
        let main = self.judge.survey.main_file(path)?;
        let is_folder = self.judge.survey.is_folder(path);

        let named_in = match ruling {
            Ruling::Force if !is_folder => return self.force_with_journals(&main),
            Ruling::Apply | Ruling::Force => return self.accept(path, ruling),
            Ruling::Leave => return Ok(()),
            Ruling::Share => {
                self.shared.insert(path.clone());
                return Ok(());
            }
            Ruling::Withhold | Ruling::KeepMissing if is_folder => return Ok(()),
            Ruling::Withhold => &mut self.merge.withheld,
            Ruling::KeepMissing => &mut self.merge.missing,
            Ruling::Contest => &mut self.merge.contested,
        };

        named_in.insert(main);
        Ok(())
    }

    fn force_with_journals(&mut self, main: &Bytes) -> io::Result<()> {
        for path in with_journals(main) {
            if !self.judge.hints.is_data(&path) {
                self.accept(&path, Ruling::Force)?;
            }
        }
        Ok(())
    }

    /// Adds the step that makes a path as on the client, if it needs one.
    fn accept(&mut self, path: &Bytes, ruling: Ruling) -> io::Result<()> {
        self.accepted.insert(path.clone(), ruling);

        let found = self.judge.survey.find(path)?.clone();
        let Some(action) = self.action(path, &found, ruling) else { return Ok(()) };

        // The image of an earlier revision has the files that a change has written.
        let has_copy = self.updated_paths.contains(path) && self.judge.survey.is_as_sent(path)?;
        let is_lost =
            action != FileAction::SetMode && found != FoundEntry::Absent && !found.is_folder();

        self.merge
            .steps
            .insert(path.clone(), FileStep { action, found, saves_old: is_lost && !has_copy });
        Ok(())
    }

    fn action(&self, path: &Bytes, found: &FoundEntry, ruling: Ruling) -> Option<FileAction> {
        let Some(wanted) = self.judge.survey.wanted.get(path) else {
            return (*found != FoundEntry::Absent).then_some(FileAction::Remove);
        };

        let keeps_content = ruling == Ruling::Apply && self.judge.changes_only_mode(path);
        if !keeps_content && !found.equals(Some(wanted)) {
            return Some(FileAction::Write);
        }

        // Unless the user has changed the permissions, those that tasks have set stay.
        let has_new_mode = self.judge.survey.listed(path).any(|entry| entry.mode != wanted.mode);
        let has_same_kind = matches!(found, FoundEntry::Listed(found) if found.kind == wanted.kind);
        (has_new_mode && has_same_kind).then_some(FileAction::SetMode)
    }

    fn finish(mut self) -> io::Result<Merge> {
        for path in Vec::from_iter(self.merge.paths_with(FileAction::Write).cloned()) {
            self.add_parents(&path)?;
            if self.merge.steps.get(&path).is_some_and(|step| step.found.is_folder()) {
                self.check_replaced_folder(&path)?;
            }
        }

        let mut entries = Vec::new();
        for path in self.judge.paths {
            entries.extend(self.entry_afterwards(path)?);
        }
        let sent = FolderListing::new(entries);

        let data_folders = self.data_folders(&sent);
        let deleted_paths = self.deleted_paths(&sent);
        let ignored_data = self.judge.ignored_data();
        Ok(Merge { sent, data_folders, ignored_data, deleted_paths, ..self.merge })
    }

    /// A folder stays data until it is declared as source, or `--overwrite` sends files into it.
    fn data_folders(&self, sent: &FolderListing) -> Vec<Bytes> {
        let overwritten = folders_with_files(self.judge.overwrites.then_some(sent));

        self.judge.filled_folders.data_folders(|folder| {
            self.judge.hints.is_source(folder) || overwritten.contains(as_path(folder))
        })
    }

    /// What `--overwrite` deletes may have been data, so it must not return by itself.
    fn deleted_paths(&self, sent: &FolderListing) -> Vec<Bytes> {
        if self.judge.overwrites {
            return Vec::new();
        }
        self.judge.filled_folders.deleted_paths(sent, self.merge.paths_with(FileAction::Remove))
    }

    /// Creates the folders around a path that tasks have deleted. A file or a link in their place is contested.
    fn add_parents(&mut self, path: &Bytes) -> io::Result<()> {
        let parents = as_path(path).ancestors().skip(1).map(to_bytes);

        for parent in parents.filter(|parent| !parent.is_empty()) {
            let found = self.judge.survey.find(&parent)?;
            if found.is_folder() || self.merge.steps.contains_key(&parent) {
                continue;
            }

            if *found == FoundEntry::Absent {
                self.accept(&parent, Ruling::Force)?;
            } else {
                self.merge.contested.insert(parent);
            }
        }
        Ok(())
    }

    /// Deals with a folder that becomes a file, and that would not be empty by then.
    fn check_replaced_folder(&mut self, path: &Bytes) -> io::Result<()> {
        let mut remaining = self.judge.survey.files.paths_below(path)?;
        remaining.retain(|inner| !self.merge.steps.contains_key(inner));
        if remaining.is_empty() {
            return Ok(());
        }

        let has_data = remaining.iter().any(|inner| self.judge.hints.is_data(inner));
        if self.accepted[path] == Ruling::Force && !has_data {
            // The folder is set aside with all that is in it.
            self.merge
                .steps
                .retain(|other, _| other == path || !as_path(other).starts_with(as_path(path)));
            self.merge.steps.entry(path.clone()).and_modify(|step| step.saves_old = true);
        } else {
            self.merge.contested.insert(path.clone());
        }
        Ok(())
    }

    /// Returns what counts as sent to a path after the merge.
    fn entry_afterwards(&mut self, path: &Bytes) -> io::Result<Option<ListedEntry>> {
        let survey = &mut self.judge.survey;
        if self.accepted.contains_key(path) {
            return Ok(survey.wanted.get(path).cloned());
        }

        if self.shared.contains(path) {
            return Ok(Some(unknown_file(path)));
        }

        let mut earlier = Vec::from_iter(survey.sent.iter().map(|version| version.get(path)));
        earlier.dedup();

        // After an interrupted change, the file shows from which version it is. If a task has written it since, it
        // must still count as sent, or its folder would no longer count as data.
        if earlier.len() > 1 {
            let found = survey.find(path)?;
            earlier.sort_by_key(|entry| (!found.matches(*entry), entry.is_none()));
        }
        Ok(earlier.first().copied().flatten().cloned())
    }
}

/// Returns an entry that equals no file, so that its path counts as changed on both sides.
pub(super) fn unknown_file(path: &[u8]) -> ListedEntry {
    ListedEntry::file(path, &[], 0)
}
