//! Reads a tree that tasks change meanwhile. Each entry is opened relative to its folder, and never through a symbolic link.

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File},
    io::{self, ErrorKind},
    os::{fd::AsRawFd, unix::ffi::OsStrExt},
    path::PathBuf,
};

use rustix::{
    fs::{FileType, Mode, OFlags, Stat, fstat, open, openat, readlinkat},
    io::Errno,
};

/// An entry that is open only as a place in the file system. So opening it has no effect, even if a task has just put a
/// device there.
pub(super) struct SourceEntry {
    pub(super) handle: File,
    pub(super) status: Stat,
}

impl SourceEntry {
    pub(super) fn of(handle: File) -> io::Result<Self> {
        Ok(Self { status: fstat(&handle)?, handle })
    }

    /// Returns `None` if the folder has no such entry any longer.
    pub(super) fn open(folder: &File, name: &OsStr) -> io::Result<Option<Self>> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;

        match openat(folder, name, flags, Mode::empty()) {
            Ok(handle) => Self::of(handle.into()).map(Some),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.status.st_mode)
    }

    /// Returns a path that leads to this very entry, even if that is a symbolic link.
    pub(super) fn pinned(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.handle.as_raw_fd()).into()
    }

    /// Opens a regular file for reading. Its time of access stays, if this process may ask for that.
    pub(super) fn open_content(&self) -> io::Result<File> {
        let open_with = |flags| open(self.pinned(), OFlags::CLOEXEC | flags, Mode::empty());

        match open_with(OFlags::NOATIME) {
            Err(Errno::PERM) => Ok(open_with(OFlags::RDONLY)?.into()),
            opened => Ok(opened?.into()),
        }
    }

    /// Returns the names in a folder. One that was deleted meanwhile has none.
    pub(super) fn names(&self) -> io::Result<Vec<OsString>> {
        let listed = fs::read_dir(self.pinned())
            .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());

        match listed {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            listed => listed,
        }
    }

    pub(super) fn link_target(&self) -> io::Result<PathBuf> {
        let target = readlinkat(&self.handle, "", Vec::new())?;
        Ok(OsStr::from_bytes(target.as_bytes()).into())
    }
}
