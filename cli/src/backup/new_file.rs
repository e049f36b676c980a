//! A private file that gets its name only when it is complete and durable.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
};

use swarm_client::{Error, context::file_beside, error::reason};
use tempfile::NamedTempFile;

/// Dropping it deletes what was written.
pub(super) struct NewFile {
    path: PathBuf,
    temporary: NamedTempFile,
}

impl NewFile {
    /// Begins a file, and fails if its name is taken.
    pub(super) fn create(path: &Path) -> Result<Self, Error> {
        if path.symlink_metadata().is_ok() {
            let taken = io::Error::other("the file already exists; choose another name");
            return Err(unwritable(path, &taken));
        }
        Self::replacing(path)
    }

    /// Begins a file that [`Self::replace`] completes.
    pub(super) fn replacing(path: &Path) -> Result<Self, Error> {
        let temporary = file_beside(path).map_err(|error| unwritable(path, &error))?;

        Ok(Self { path: path.to_owned(), temporary })
    }

    /// Opens the file at its beginning, for reading and writing.
    pub(super) fn open(&self) -> Result<File, Error> {
        self.temporary.reopen().map_err(|error| unwritable(&self.path, &error))
    }

    pub(super) fn sync(&self) -> Result<(), Error> {
        self.temporary.as_file().sync_all().map_err(|error| unwritable(&self.path, &error))
    }

    /// Gives the file its name, unless another one has taken that meanwhile.
    pub(super) fn keep(self) -> Result<(), Error> {
        self.persist(|file, path| Ok(file.persist_noclobber(path)?))
    }

    /// Gives the file its name, in place of any other.
    pub(super) fn replace(self) -> Result<(), Error> {
        self.persist(|file, path| Ok(file.persist(path)?))
    }

    fn persist(self, rename: fn(NamedTempFile, &Path) -> io::Result<File>) -> Result<(), Error> {
        self.sync()?;
        let failed = |error| unwritable(&self.path, &error);

        let folder = self.temporary.path().parent().map(File::open);
        rename(self.temporary, &self.path).map_err(failed)?;
        // A folder that cannot be read cannot be synced.
        folder.into_iter().flatten().try_for_each(|folder| folder.sync_all()).map_err(failed)
    }
}

pub(super) fn unwritable(path: &Path, error: &io::Error) -> Error {
    Error::Failed(format!("cannot write {}: {}", path.display(), reason(error)))
}
