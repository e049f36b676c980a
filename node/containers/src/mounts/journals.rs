//! Keeps the journals of a singly mounted file, such as `db.sqlite3-wal`, while no container runs on that file.
//!
//! A database writes its journal beside its file, and so into the container. The node saves the journal when the
//! container has ended, and gives it to the next container. A saved journal has the modification time of its file. Once the two times
//! differ, the file has changed without the journal, which would now damage it.

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io::{self, Read, Seek},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use nix::fcntl::OFlag;
use protocol::project_path::FILE_NAME;
use tempfile::NamedTempFile;

/// What embedded databases append to the name of their file for a journal. SQLite builds its index `-shm` again.
pub(crate) const JOURNAL_ENDINGS: [&str; 3] = ["-wal", "-journal", ".wal"];

/// The bits of a mode that a saved journal keeps.
const PERMISSION_BITS: u32 = 0o777;

/// A file that containers mount singly.
#[derive(Clone, Debug)]
pub struct JournaledFile {
    file: PathBuf,
    /// The folder with its saved journals. They have the names that they would have in the archive of the file.
    folder: PathBuf,
}

/// The attributes of a saved journal.
struct JournalAttributes {
    /// The modification time of the file to which the journal belongs.
    modified: SystemTime,
    uid: u32,
    gid: u32,
    mode: u32,
}

impl JournaledFile {
    /// Returns the file in a volume or in an unpacked archive. Its journals are beside it, and so travel with it.
    pub fn in_folder(folder: &Path) -> Self {
        Self { file: folder.join(FILE_NAME), folder: folder.to_owned() }
    }

    /// Returns a file of the node, or `None` if the path is no regular file. Its journals are in `store`, under a name
    /// that stays when the project folder moves.
    pub(crate) fn on_node(file: &Path, store: &Path) -> Option<Self> {
        let metadata = fs::metadata(file).ok().filter(fs::Metadata::is_file)?;
        let birth = metadata.created().unwrap_or(SystemTime::UNIX_EPOCH);
        let birth_nanos =
            birth.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos();

        let folder = store.join(format!("{}-{birth_nanos}", metadata.ino()));
        Some(Self { file: file.to_owned(), folder })
    }

    /// Returns the paths of the saved journals.
    pub fn saved_journals(&self) -> Vec<PathBuf> {
        let paths = JOURNAL_ENDINGS.iter().map(|ending| self.journal_path(ending));
        paths.filter(|path| path.symlink_metadata().is_ok()).collect()
    }

    /// Whether a journal was saved after a time.
    pub(crate) fn has_journal_saved_after(&self, time: SystemTime) -> bool {
        let mut journals = self.saved_journals().into_iter().flat_map(fs::symlink_metadata);
        journals.any(|journal| change_time(&journal) > time)
    }

    /// Copies the journals of the same file from another folder.
    pub fn copy_journals_from(&self, other: &Self) -> io::Result<()> {
        for ending in JOURNAL_ENDINGS {
            let Some(mut journal) = other.open_journal(ending)? else { continue };

            let metadata = journal.metadata()?;
            let attributes = JournalAttributes {
                modified: metadata.modified()?,
                uid: metadata.uid(),
                gid: metadata.gid(),
                mode: metadata.mode(),
            };
            self.write_journal(ending, &mut journal, &attributes)?;
        }
        Ok(())
    }

    /// Returns the modification time of the file.
    pub(crate) fn modified(&self) -> io::Result<SystemTime> {
        fs::metadata(&self.file)?.modified()
    }

    /// Returns the modification time that the file had when a container ended, or `None` if it has changed since.
    pub(crate) fn modified_at_exit(&self, exit: SystemTime) -> io::Result<Option<SystemTime>> {
        let metadata = fs::metadata(&self.file)?;
        let modified = metadata.modified()?;

        // `cp -p` sets an old modification time, but no program can set the time of the last change. That time is of
        // no use if the file has a second name, which the node renews for each container of an older engine.
        let has_second_name = metadata.nlink() > 1;
        let changed = if has_second_name { modified } else { change_time(&metadata) };

        Ok((changed <= exit).then_some(modified))
    }

    /// Saves a journal from the tar archive in which the engine has sent it. `modified` is the time of the file to which
    /// the journal belongs. Returns false if the journal is empty, or no regular file.
    pub(crate) fn save_from_archive(
        &self,
        ending: &str,
        archive: impl Read,
        modified: SystemTime,
    ) -> io::Result<bool> {
        let mut archive = tar::Archive::new(archive);
        let Some(mut entry) = archive.entries()?.next().transpose()? else { return Ok(false) };

        let header = entry.header();
        if !header.entry_type().is_file() || entry.size() == 0 {
            return Ok(false);
        }

        let attributes = JournalAttributes {
            modified,
            uid: header.uid()?.try_into().map_err(io::Error::other)?,
            gid: header.gid()?.try_into().map_err(io::Error::other)?,
            mode: header.mode()?,
        };
        self.write_journal(ending, &mut entry, &attributes)?;
        Ok(true)
    }

    /// Returns a tar archive with the journals for a container in which the file is called `name`. Returns `None` if
    /// no saved journal belongs to the present content of the file.
    pub(crate) fn pack_journals(&self, name: &str) -> io::Result<Option<File>> {
        let mut journals = Vec::new();
        for ending in JOURNAL_ENDINGS {
            if let Some(journal) = self.open_journal(ending)? {
                journals.push((format!("{name}{ending}"), journal));
            }
        }
        if journals.is_empty() {
            return Ok(None);
        }

        let mut archive = tar::Builder::new(self.scratch_file()?);
        archive.sparse(false);
        for (name, mut journal) in journals {
            archive.append_file(name, &mut journal)?;
        }

        let mut packed = archive.into_inner()?;
        packed.rewind()?;
        Ok(Some(packed))
    }

    /// Deletes the saved journals.
    pub(crate) fn forget_journals(&self) -> io::Result<()> {
        self.saved_journals().into_iter().try_for_each(fs::remove_file)?;

        // This fails for a volume, which still has the file.
        fs::remove_dir(&self.folder).ok();
        Ok(())
    }

    /// Returns a file without a name, on the disk that holds the journals.
    pub(crate) fn scratch_file(&self) -> io::Result<File> {
        self.create_folder()?;
        tempfile::tempfile_in(&self.folder)
    }

    fn create_folder(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)
    }

    fn journal_path(&self, ending: &str) -> PathBuf {
        self.folder.join(format!("{FILE_NAME}{ending}"))
    }

    /// Opens a saved journal, unless the file has changed since. A task can write to a volume, so no link is followed.
    fn open_journal(&self, ending: &str) -> io::Result<Option<File>> {
        let path = self.journal_path(ending);
        if !path.symlink_metadata().is_ok_and(|found| found.is_file()) {
            return Ok(None);
        }

        let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
        let journal = File::options().read(true).custom_flags(flags.bits()).open(&path)?;

        if journal.metadata()?.modified()? != self.modified()? {
            tracing::warn!(file = %self.file.display(), "journal is older than its file, left out");
            return Ok(None);
        }
        Ok(Some(journal))
    }

    /// Replaces a saved journal, as a whole and durably.
    fn write_journal(
        &self,
        ending: &str,
        content: &mut impl Read,
        attributes: &JournalAttributes,
    ) -> io::Result<()> {
        self.create_folder()?;
        let mut unfinished = NamedTempFile::new_in(&self.folder)?;
        io::copy(content, &mut unfinished)?;

        let journal = unfinished.as_file();
        // A daemon without root rights has a rootless engine, in which its own files are those of root.
        fchown(journal, Some(attributes.uid), Some(attributes.gid)).ok();
        journal.set_permissions(Permissions::from_mode(attributes.mode & PERMISSION_BITS))?;
        journal.set_modified(attributes.modified)?;
        journal.sync_all()?;

        unfinished.persist(self.journal_path(ending))?;
        File::open(&self.folder)?.sync_all()
    }
}

/// Returns when the content or the attributes of a file last changed.
fn change_time(metadata: &fs::Metadata) -> SystemTime {
    let since_1970 = Duration::new(metadata.ctime().unsigned_abs(), metadata.ctime_nsec() as u32);
    SystemTime::UNIX_EPOCH + since_1970
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use tempfile::TempDir;

    use super::*;

    /// Returns a volume with a file, whose journal `-wal` is saved.
    fn volume_with_journal() -> (TempDir, JournaledFile) {
        let volume = TempDir::new().unwrap();
        let file = JournaledFile::in_folder(volume.path());
        fs::write(&file.file, "tables").unwrap();

        let attributes =
            JournalAttributes { modified: file.modified().unwrap(), uid: 0, gid: 0, mode: 0o4640 };
        file.write_journal("-wal", &mut &b"rows"[..], &attributes).unwrap();
        (volume, file)
    }

    #[test]
    fn journal_gets_the_name_of_the_file_in_the_next_container() {
        let (_volume, file) = volume_with_journal();

        let mut archive = tar::Archive::new(file.pack_journals("shop.db").unwrap().unwrap());
        let entry = archive.entries().unwrap().next().unwrap().unwrap();

        assert_eq!(entry.path().unwrap(), Path::new("shop.db-wal"));
        assert_eq!(entry.header().mode().unwrap() & 0o7777, 0o640);
        assert_eq!(io::read_to_string(entry).unwrap(), "rows");
    }

    #[test]
    fn journal_is_left_out_once_its_file_has_changed() {
        let (_volume, file) = volume_with_journal();

        File::open(&file.file).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();

        assert!(file.pack_journals("shop.db").unwrap().is_none());
    }

    #[test]
    fn link_in_the_place_of_a_journal_is_not_followed() {
        let (_volume, file) = volume_with_journal();
        file.forget_journals().unwrap();

        symlink(&file.file, file.journal_path("-wal")).unwrap();

        assert!(file.pack_journals("shop.db").unwrap().is_none());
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
        assert!(moved.pack_journals("shop.db").unwrap().is_some());
    }
}
