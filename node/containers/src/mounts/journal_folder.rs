//! The folder in which the node keeps the saved journals of one file.

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io::{self, Read},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use nix::fcntl::OFlag;
use node_os::free_space::available_and_size;
use protocol::project_path::FILE_NAME;
use tempfile::NamedTempFile;

/// What embedded databases append to the name of their file for a journal. SQLite builds its index `-shm` again.
pub(crate) const JOURNAL_ENDINGS: [&str; 3] = ["-wal", "-journal", ".wal"];

/// The size of the largest journal that is saved.
const JOURNAL_BYTES_MAX: u64 = 4 << 30;

/// What a journal must leave free on its disk, which may also have the log of a manager.
const RESERVE_BYTES: u64 = 256 << 20;

/// A journal up to this size may use the reserve, so that a nearly full disk does not stop its service.
const SMALL_JOURNAL_BYTES_MAX: u64 = 8 << 20;

/// The bits of a mode that a saved journal keeps.
const PERMISSION_BITS: u32 = 0o777;

/// What has become of a file since its container has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileAtExit {
    Unchanged {
        modified: SystemTime,
    },
    /// Its journals would now damage it.
    Changed,
    /// Its path no longer leads to it. Its journals are *unconfirmed* until the node sees the file again.
    Moved {
        exit: SystemTime,
    },
}

impl FileAtExit {
    /// Returns the modification time of the content to which the journals belong, if that is known.
    pub(crate) fn modified(self) -> Option<SystemTime> {
        match self {
            Self::Unchanged { modified } => Some(modified),
            Self::Changed | Self::Moved { .. } => None,
        }
    }
}

/// The attributes of a saved journal.
pub(super) struct JournalAttributes {
    pub(super) bytes: u64,
    /// The modification time of its file. An unconfirmed journal has the time at which its container has ended.
    pub(super) modified: SystemTime,
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) mode: u32,
}

impl JournalAttributes {
    /// Returns the attributes for a copy of a journal, whose file has the time `modified`.
    pub(super) fn of(journal: &fs::Metadata, modified: SystemTime) -> Self {
        Self {
            bytes: journal.len(),
            modified,
            uid: journal.uid(),
            gid: journal.gid(),
            mode: journal.mode(),
        }
    }
}

/// The journals have the names that they would have in the archive of their file.
#[derive(Clone, Debug)]
pub(crate) struct JournalFolder(PathBuf);

impl JournalFolder {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self(path)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(super) fn journal_path(&self, ending: &str) -> PathBuf {
        self.0.join(format!("{FILE_NAME}{ending}"))
    }

    pub(super) fn unconfirmed_path(&self, ending: &str) -> PathBuf {
        self.0.join(format!("{FILE_NAME}{ending}.unconfirmed"))
    }

    /// Returns the paths of the saved journals.
    pub(crate) fn journals(&self) -> Vec<PathBuf> {
        let paths = JOURNAL_ENDINGS.iter().map(|ending| self.journal_path(ending));
        paths.filter(|path| path.symlink_metadata().is_ok()).collect()
    }

    /// Whether it has journals that are saved or unconfirmed.
    pub(super) fn has_pending_journals(&self) -> bool {
        let is_unconfirmed = |ending: &&str| self.unconfirmed_path(ending).exists();
        !self.journals().is_empty() || JOURNAL_ENDINGS.iter().any(is_unconfirmed)
    }

    /// Whether this is the folder in the store of the node for a file with an inode.
    pub(super) fn is_named_after(&self, inode: u64) -> bool {
        let name = self.0.file_name().unwrap_or_default();
        name.to_string_lossy().starts_with(&format!("{inode}-"))
    }

    /// Returns when the newest journal was saved.
    pub(super) fn last_save(&self) -> Option<SystemTime> {
        let journals = self.journals().into_iter().flat_map(fs::symlink_metadata);
        journals.map(|journal| change_time(&journal)).max()
    }

    pub(super) fn create(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0)
    }

    /// Saves a journal from the archive of a container. If its file has changed, it is only kept for an operator. Returns false
    /// if the entry is empty, or no regular file.
    pub(crate) fn save(
        &self,
        ending: &str,
        mut entry: tar::Entry<'_, impl Read>,
        file: FileAtExit,
    ) -> io::Result<bool> {
        let header = entry.header();
        if !header.entry_type().is_file() || entry.size() == 0 {
            return Ok(false);
        }

        let (path, modified) = match file {
            FileAtExit::Unchanged { modified } => (self.journal_path(ending), modified),
            FileAtExit::Moved { exit } => (self.unconfirmed_path(ending), exit),
            FileAtExit::Changed => {
                let path = self.0.join(format!("{FILE_NAME}{ending}.outdated"));
                tracing::warn!(journal = %path.display(), "file has changed since the exit, journal set aside");
                (path, SystemTime::UNIX_EPOCH)
            }
        };

        let attributes = JournalAttributes {
            bytes: entry.size(),
            modified,
            uid: header.uid()?.try_into().map_err(io::Error::other)?,
            gid: header.gid()?.try_into().map_err(io::Error::other)?,
            mode: header.mode()?,
        };
        self.write(&path, &mut entry, &attributes)?;
        Ok(true)
    }

    /// Deletes the saved journals.
    pub(crate) fn clear(&self) -> io::Result<()> {
        self.journals().into_iter().try_for_each(fs::remove_file)?;

        // This fails for a volume, which still has the file.
        fs::remove_dir(&self.0).ok();
        Ok(())
    }

    /// Replaces a saved journal, as a whole and durably.
    pub(super) fn write(
        &self,
        path: &Path,
        content: &mut impl Read,
        attributes: &JournalAttributes,
    ) -> io::Result<()> {
        self.create()?;
        let available = available_and_size(&self.0).filter(|[_, size]| *size > 0);
        check_size(attributes.bytes, available.map(|[available, _]| available), &self.0)?;

        let mut unfinished = NamedTempFile::new_in(&self.0)?;
        if io::copy(content, &mut unfinished)? != attributes.bytes {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        let journal = unfinished.as_file();
        // A daemon without root rights has a rootless engine, in which its own files are those of root.
        fchown(journal, Some(attributes.uid), Some(attributes.gid)).ok();
        journal.set_permissions(Permissions::from_mode(attributes.mode & PERMISSION_BITS))?;
        journal.set_modified(attributes.modified)?;
        journal.sync_all()?;

        unfinished.persist(path)?;
        File::open(&self.0)?.sync_all()
    }
}

/// Returns the attributes of each journal with content that lies beside a file.
pub(super) fn journals_beside(file: &Path) -> impl Iterator<Item = fs::Metadata> {
    JOURNAL_ENDINGS.into_iter().filter_map(move |ending| {
        let mut path = file.as_os_str().to_owned();
        path.push(ending);

        fs::symlink_metadata(&path).ok().filter(|journal| journal.is_file() && journal.len() > 0)
    })
}

/// Opens a journal in a folder to which a task can write.
pub(super) fn open_without_link(path: &Path) -> io::Result<File> {
    let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
    File::options().read(true).custom_flags(flags.bits()).open(path)
}

/// Fails if a journal is too large, or would fill the disk of `folder`.
fn check_size(bytes: u64, available: Option<u64>, folder: &Path) -> io::Result<()> {
    if bytes > JOURNAL_BYTES_MAX {
        let limit = JOURNAL_BYTES_MAX >> 30;
        return Err(io::Error::other(format!("a journal has at most {limit} GiB")));
    }

    let needed = if bytes > SMALL_JOURNAL_BYTES_MAX { bytes + RESERVE_BYTES } else { bytes };
    match available {
        Some(available) if available < needed => Err(io::Error::other(format!(
            "free {} MiB on the disk of {}",
            (needed - available).div_ceil(1 << 20),
            folder.display()
        ))),
        Some(_) | None => Ok(()),
    }
}

/// Returns when the content or the attributes of a file last changed.
pub(super) fn change_time(metadata: &fs::Metadata) -> SystemTime {
    let since_1970 = Duration::new(metadata.ctime().unsigned_abs(), metadata.ctime_nsec() as u32);
    SystemTime::UNIX_EPOCH + since_1970
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn only_a_small_journal_may_use_the_reserve_of_its_disk() {
        let check = |bytes| check_size(bytes, Some(300 * MIB), Path::new("/state"));

        assert!(check(44 * MIB).is_ok());
        assert_eq!(check(50 * MIB).unwrap_err().to_string(), "free 6 MiB on the disk of /state");
        assert!(check_size(MIB, Some(2 * MIB), Path::new("/state")).is_ok());
    }

    #[test]
    fn journal_that_arrives_in_part_is_not_saved() {
        let store = tempfile::tempdir().unwrap();
        let folder = JournalFolder::new(store.path().to_owned());
        let attributes = JournalAttributes {
            bytes: 4,
            modified: SystemTime::UNIX_EPOCH,
            uid: 0,
            gid: 0,
            mode: 0o600,
        };

        folder.write(&folder.journal_path("-wal"), &mut &b"ro"[..], &attributes).unwrap_err();

        assert_eq!(fs::read_dir(store.path()).unwrap().count(), 0);
    }
}
