//! Why a mirror could not be brought up to date.

use std::{
    ffi::OsStr,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

#[derive(Debug)]
pub(super) enum Fault {
    /// The data itself cannot be read. The path begins at the top of its volume.
    Unreadable {
        path: PathBuf,
        error: io::Error,
    },
    /// The mirror cannot take the data, as on a file system without extended attributes.
    Unwritable(io::Error),
    NoRoom,
    Cancelled,
}

impl Fault {
    pub(super) fn of_source(error: impl Into<io::Error>) -> Self {
        Self::Unreadable { path: PathBuf::new(), error: error.into() }
    }

    pub(super) fn of_mirror(error: impl Into<io::Error>) -> Self {
        let error = error.into();
        let is_full = matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);

        if is_full { Self::NoRoom } else { Self::Unwritable(error) }
    }

    /// Adds the name of the entry in which, or below which, the fault has happened.
    pub(super) fn within(mut self, name: &OsStr) -> Self {
        if let Self::Unreadable { path, .. } = &mut self {
            *path = Path::new(name).join(&*path).components().collect();
        }
        self
    }
}
