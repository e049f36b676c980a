//! Keeps the journals of a singly mounted file, such as `db.sqlite3-wal`, while no container runs on that file.
//!
//! A database writes its journal beside its file, and so into the container. The node saves the journal when the
//! container has ended, and gives it to the next container. A saved journal has the modification time of its file. Once the two times
//! differ, the file has changed without the journal, which would now damage it. For a file of the node, a checksum then
//! tells whether the content is still the same.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use protocol::project_path::FILE_NAME;

use super::{
    journal_base::{BaseRecord, FileContent, JournalBase, JournalFate, PresentFile},
    journal_folder::{
        FileAtExit, JOURNAL_ENDINGS, JournalAttributes, JournalFolder, change_time,
        journals_beside, open_without_link,
    },
};

/// A file that containers mount singly.
#[derive(Clone, Debug)]
pub struct JournaledFile {
    file: PathBuf,
    folder: JournalFolder,
    /// Only a file of the node has one.
    base: Option<BaseRecord>,
}

impl JournaledFile {
    /// Returns the file in a volume or in an unpacked archive. Its journals are beside it, and so travel with it.
    pub fn in_folder(folder: &Path) -> Self {
        Self {
            file: folder.join(FILE_NAME),
            folder: JournalFolder::new(folder.to_owned()),
            base: None,
        }
    }

    /// Returns a file of the node, or `None` if the path is no regular file. Its journals are in `store`, under a name
    /// that stays when the project folder moves. Those that were saved while the file was away are confirmed now, and a copy
    /// gets those of its original.
    pub(crate) fn on_node(file: &Path, store: &Path) -> Option<Self> {
        Self::on_node_after(file, file, store)
    }

    /// Does the same for a file that may be a copy of the one at the path `original`.
    pub(super) fn on_node_after(file: &Path, original: &Path, store: &Path) -> Option<Self> {
        let metadata = fs::metadata(file).ok().filter(fs::Metadata::is_file)?;
        let birth = metadata.created().unwrap_or(SystemTime::UNIX_EPOCH);
        let birth_nanos =
            birth.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos();

        let folder = JournalFolder::new(store.join(format!("{}-{birth_nanos}", metadata.ino())));
        let base = Some(BaseRecord::for_file(original, store));
        let found = Self { file: file.to_owned(), folder, base };
        if let Err(error) = found.take_journals_of_original() {
            tracing::warn!(file = %file.display(), %error, "saved journal not given to a copy");
        }
        for ending in JOURNAL_ENDINGS {
            if let Err(error) = found.confirm_journal(ending) {
                tracing::warn!(file = %file.display(), %error, "saved journal not confirmed");
            }
        }
        Some(found)
    }

    pub(crate) fn journal_folder(&self) -> &JournalFolder {
        &self.folder
    }

    /// Returns the paths of the saved journals.
    pub fn saved_journals(&self) -> Vec<PathBuf> {
        self.folder.journals()
    }

    /// Copies the journals of the same file from another folder.
    pub fn copy_journals_from(&self, other: &Self) -> io::Result<()> {
        // Even an empty folder keeps a restored file from getting the newer journals of the file that it replaces.
        self.folder.create()?;

        for ending in JOURNAL_ENDINGS {
            let Some(mut journal) = other.open_journal(ending)? else { continue };

            let metadata = journal.metadata()?;
            let attributes = JournalAttributes::of(&metadata, metadata.modified()?);
            self.folder.write(&self.folder.journal_path(ending), &mut journal, &attributes)?;
        }
        Ok(())
    }

    /// Whether a program has written a journal beside the file since the last one was saved.
    pub(crate) fn has_newer_journal_beside(&self) -> bool {
        let mut times = journals_beside(&self.file).flat_map(|journal| journal.modified());
        times.any(|written| !self.has_journal_saved_after(written))
    }

    /// Whether the saved journals are recorded as those of this very file.
    pub(super) fn is_recorded(&self) -> bool {
        self.present_base().is_some()
    }

    /// Records the content to which the journals belong that were just saved, unless the file has changed since it had the time
    /// `modified`. Blocks.
    pub(crate) fn record_base(&self, modified: SystemTime) -> io::Result<()> {
        let Some(record) = &self.base else { return Ok(()) };
        let Some(saved_at) = self.folder.last_save() else { return Ok(()) };

        let content = FileContent::of(&self.file)?;
        if self.modified()? != modified {
            return Ok(());
        }

        let folder = self.folder.path().to_owned();
        record.save(&JournalBase {
            content,
            saved_at,
            modified_at_exit: modified,
            folder,
            modified,
        })
    }

    /// Whether the file has the content that it had with the modification time `time_at_exit`.
    pub(crate) fn has_content_of(&self, time_at_exit: SystemTime) -> bool {
        self.modified().ok() == Some(time_at_exit)
            || self.present_base().is_some_and(|base| base.modified_at_exit == time_at_exit)
    }

    /// Whether a journal was saved after a time. Passing journals on to a copy does not count.
    pub(crate) fn has_journal_saved_after(&self, time: SystemTime) -> bool {
        let recorded = self.present_base().map(|base| base.saved_at);

        recorded.or_else(|| self.folder.last_save()).is_some_and(|saved_at| saved_at > time)
    }

    /// Returns the folder that keeps the journals of the last container on this path, if the file has other content by now.
    pub(crate) fn set_aside_outdated_journals(&self) -> io::Result<Option<PathBuf>> {
        let Some(base) = self.base_with_journals() else { return Ok(None) };

        // A file with the same content has taken the journals already.
        if base.fate(&self.look()?, |_| false) != JournalFate::Outdated {
            return Ok(None);
        }

        // Those of another inode stay, because they follow their file if that has only moved.
        if base.folder == self.folder.path() {
            for journal in self.folder.journals() {
                let mut aside = journal.clone().into_os_string();
                aside.push(".outdated");
                fs::rename(journal, aside)?;
            }
        }
        Ok(Some(base.folder))
    }

    /// Deletes the saved journals, and the record of their content.
    pub(crate) fn forget_journals(&self) -> io::Result<()> {
        self.base.iter().try_for_each(BaseRecord::remove)?;
        self.folder.clear()
    }

    /// Returns the modification time of the file.
    pub(crate) fn modified(&self) -> io::Result<SystemTime> {
        fs::metadata(&self.file)?.modified()
    }

    /// Returns whether the file has changed since a container has ended.
    pub(crate) fn state_at_exit(&self, exit: SystemTime) -> io::Result<FileAtExit> {
        let metadata = fs::metadata(&self.file)?;
        let modified = metadata.modified()?;

        // `cp -p` sets an old modification time, but no program can set the time of the last change. That time is of
        // no use if the file has a second name, which the node renews for each container of an older engine.
        let has_second_name = metadata.nlink() > 1;
        let changed = if has_second_name { modified } else { change_time(&metadata) };

        // A time in the future is from before the clock was set back.
        let has_changed = exit < changed && changed.elapsed().is_ok();
        Ok(if has_changed { FileAtExit::Changed } else { FileAtExit::Unchanged { modified } })
    }

    /// Writes a tar archive for a container in which the file is called `name`. It has the saved journals that belong to
    /// the present content of the file.
    pub(crate) fn pack_journals(&self, name: &str, output: impl Write) -> io::Result<()> {
        let mut archive = tar::Builder::new(output);
        archive.sparse(false);

        for ending in JOURNAL_ENDINGS {
            if let Some(mut journal) = self.open_journal(ending)? {
                archive.append_file(format!("{name}{ending}"), &mut journal)?;
            }
        }
        archive.finish()
    }

    /// Returns the record for this path, if it is about the present file.
    fn present_base(&self) -> Option<JournalBase> {
        let file = self.look().ok()?;
        self.base.as_ref()?.load().filter(|base| base.describes(&file))
    }

    fn look(&self) -> io::Result<PresentFile<'_>> {
        let folder = self.folder.path();
        Ok(PresentFile { folder, has_folder: folder.exists(), modified: self.modified()? })
    }

    /// Returns the record for this path, if its journals still exist.
    fn base_with_journals(&self) -> Option<JournalBase> {
        let base = self.base.as_ref()?.load()?;
        let has_journals = !JournalFolder::new(base.folder.clone()).journals().is_empty();

        has_journals.then_some(base)
    }

    /// Gives the file the journals that were saved for its path, if it is another file with the same content. Blocks.
    fn take_journals_of_original(&self) -> io::Result<()> {
        let Some(record) = &self.base else { return Ok(()) };
        let Some(base) = self.base_with_journals() else { return Ok(()) };

        let file = self.look()?;
        let modified = file.modified;
        if base.fate(&file, |content| content.is_in(&self.file)) != JournalFate::Inherited {
            return Ok(());
        }

        // After a crash between these steps, the journals are either valid, or the next call repeats the steps.
        for journal in JournalFolder::new(base.folder.clone()).journals() {
            let journal = File::open(journal)?;
            journal.set_modified(modified)?;
            journal.sync_all()?;
        }
        if base.folder != self.folder.path() {
            fs::rename(&base.folder, self.folder.path())?;
        }
        record.save(&JournalBase { folder: self.folder.path().to_owned(), modified, ..base })
    }

    /// Makes an unconfirmed journal a saved one if the file has not changed since its container has ended.
    fn confirm_journal(&self, ending: &str) -> io::Result<()> {
        let path = self.folder.unconfirmed_path(ending);
        let Ok(journal) = File::open(&path) else { return Ok(()) };

        // A rename sets the time of the last change, so only the modification time can tell.
        let modified = self.modified()?;
        if modified > journal.metadata()?.modified()? {
            tracing::warn!(file = %self.file.display(), "journal is older than its file, set aside");
            return fs::rename(&path, path.with_extension("outdated"));
        }

        fs::rename(path, self.folder.journal_path(ending))?;
        journal.set_modified(modified)
    }

    /// Opens a saved journal, unless the file has changed since. A task can write to a volume, so no link is followed.
    fn open_journal(&self, ending: &str) -> io::Result<Option<File>> {
        let path = self.folder.journal_path(ending);
        if !path.symlink_metadata().is_ok_and(|found| found.is_file()) {
            return Ok(None);
        }

        let journal = open_without_link(&path)?;
        if journal.metadata()?.modified()? != self.modified()? {
            tracing::warn!(file = %self.file.display(), "journal is older than its file, left out");
            return Ok(None);
        }
        Ok(Some(journal))
    }
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::symlink, time::Duration};

    use tempfile::TempDir;

    use super::*;

    /// Returns a volume with a file, whose journal `-wal` is saved.
    fn volume_with_journal() -> (TempDir, JournaledFile) {
        let volume = TempDir::new().unwrap();
        let file = JournaledFile::in_folder(volume.path());
        fs::write(&file.file, "tables").unwrap();

        let attributes = JournalAttributes {
            bytes: 4,
            modified: file.modified().unwrap(),
            uid: 0,
            gid: 0,
            mode: 0o4640,
        };
        file.folder
            .write(&file.folder.journal_path("-wal"), &mut &b"rows"[..], &attributes)
            .unwrap();
        (volume, file)
    }

    fn packed(file: &JournaledFile) -> tar::Archive<io::Cursor<Vec<u8>>> {
        let mut archive = Vec::new();
        file.pack_journals("shop.db", &mut archive).unwrap();
        tar::Archive::new(io::Cursor::new(archive))
    }

    fn packed_count(file: &JournaledFile) -> usize {
        packed(file).entries().unwrap().count()
    }

    #[test]
    fn clock_that_was_set_back_does_not_make_a_file_changed() {
        let (volume, file) = volume_with_journal();
        let exit = file.modified().unwrap();
        let before_set_back = exit + Duration::from_secs(3600);

        // No test can set the time of the last change, but a file with a second name is judged by its modification.
        fs::hard_link(&file.file, volume.path().join("second")).unwrap();
        File::open(&file.file).unwrap().set_modified(before_set_back).unwrap();

        let state = file.state_at_exit(exit).unwrap();
        assert_eq!(state, FileAtExit::Unchanged { modified: before_set_back });
    }

    #[test]
    fn journal_gets_the_name_of_the_file_in_the_next_container() {
        let (_volume, file) = volume_with_journal();

        let mut archive = packed(&file);
        let entry = archive.entries().unwrap().next().unwrap().unwrap();

        assert_eq!(entry.path().unwrap(), Path::new("shop.db-wal"));
        assert_eq!(entry.header().mode().unwrap() & 0o7777, 0o640);
        assert_eq!(io::read_to_string(entry).unwrap(), "rows");
    }

    #[test]
    fn journal_is_left_out_once_its_file_has_changed() {
        let (_volume, file) = volume_with_journal();

        File::open(&file.file).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();

        assert_eq!(packed_count(&file), 0);
    }

    #[test]
    fn journal_that_was_saved_while_its_file_was_away_returns_with_that_file() {
        let (volume, unpacked) = volume_with_journal();
        let store = TempDir::new().unwrap();
        let file = JournaledFile::on_node(&unpacked.file, store.path()).unwrap();
        file.copy_journals_from(&unpacked).unwrap();
        fs::rename(file.folder.journal_path("-wal"), file.folder.unconfirmed_path("-wal")).unwrap();

        // The next rename must get a later time, and the clock of files ticks slowly.
        std::thread::sleep(Duration::from_millis(20));
        let new_path = volume.path().join("shop.db");
        fs::rename(&unpacked.file, &new_path).unwrap();

        assert_eq!(packed_count(&JournaledFile::on_node(&new_path, store.path()).unwrap()), 1);
    }

    /// Returns a store, and a file of the node whose container has left a journal in that store.
    fn stopped_on_node(unpacked: &JournaledFile) -> (TempDir, JournaledFile) {
        let store = TempDir::new().unwrap();
        let file = JournaledFile::on_node(&unpacked.file, store.path()).unwrap();

        file.copy_journals_from(unpacked).unwrap();
        file.record_base(file.modified().unwrap()).unwrap();
        (store, file)
    }

    /// Gives a file new content and another modification time, and looks at it again.
    fn rewritten(path: &Path, content: &str, store: &TempDir) -> JournaledFile {
        fs::write(path, content).unwrap();
        File::open(path).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();

        JournaledFile::on_node(path, store.path()).unwrap()
    }

    #[test]
    fn journal_returns_with_a_copy_of_its_file() {
        for is_new_inode in [false, true] {
            let (volume, unpacked) = volume_with_journal();
            let (store, original) = stopped_on_node(&unpacked);
            let time_at_exit = original.modified().unwrap();
            let saved_at = original.folder.last_save().unwrap();
            if is_new_inode {
                fs::rename(&original.file, volume.path().join("away")).unwrap();
            }

            let copy = rewritten(&original.file, "tables", &store);

            assert_eq!(packed_count(&copy), 1);
            assert!(copy.has_content_of(time_at_exit));
            assert!(!copy.has_journal_saved_after(saved_at));
        }
    }

    #[test]
    fn journal_of_other_content_is_kept_aside() {
        let (_volume, unpacked) = volume_with_journal();
        let (store, original) = stopped_on_node(&unpacked);

        let other = rewritten(&original.file, "TABLES", &store);
        let folder = other.set_aside_outdated_journals().unwrap().unwrap();
        other.forget_journals().unwrap();

        assert_eq!(packed_count(&other), 0);
        assert_eq!(fs::read_to_string(folder.join("swarm-file-wal.outdated")).unwrap(), "rows");
    }

    #[test]
    fn restored_file_gets_no_journal_of_the_file_that_it_replaces() {
        let (_volume, unpacked) = volume_with_journal();
        let (store, original) = stopped_on_node(&unpacked);
        let (_archive, archived) = volume_with_journal();
        archived.folder.clear().unwrap();

        let staged = JournaledFile::on_node(&archived.file, store.path()).unwrap();
        staged.copy_journals_from(&archived).unwrap();
        fs::rename(&archived.file, &original.file).unwrap();

        assert_eq!(packed_count(&JournaledFile::on_node(&original.file, store.path()).unwrap()), 0);
    }

    #[test]
    fn link_in_the_place_of_a_journal_is_not_followed() {
        let (_volume, file) = volume_with_journal();
        file.folder.clear().unwrap();

        symlink(&file.file, file.folder.journal_path("-wal")).unwrap();

        assert_eq!(packed_count(&file), 0);
    }

    #[test]
    fn journals_of_a_node_follow_their_file_to_another_path() {
        let (volume, unpacked) = volume_with_journal();
        let store = TempDir::new().unwrap();
        let on_node = JournaledFile::on_node(&unpacked.file, store.path()).unwrap();
        on_node.copy_journals_from(&unpacked).unwrap();

        let new_path = volume.path().join("shop.db");
        fs::rename(&unpacked.file, &new_path).unwrap();

        let moved = JournaledFile::on_node(&new_path, store.path()).unwrap();
        assert_eq!(packed_count(&moved), 1);
    }
}
