//! The raft directory: wraps the `Disk` trait and adds the operation and the file to every error.

use std::{io, rc::Rc, sync::Arc};

use super::{
    Action, Cipher, Disk, Error, File,
    logic::file_names::{self, Listing},
};

/// The directory and the cipher of its files.
#[derive(Clone)]
pub(super) struct LogDirectory {
    disk: Rc<dyn Disk>,
    cipher: Rc<dyn Cipher>,
}

/// An open file with its name.
#[derive(Clone)]
pub(super) struct LogFile {
    name: String,
    file: Rc<dyn File>,
}

impl LogDirectory {
    pub(super) fn new(disk: Rc<dyn Disk>, cipher: Rc<dyn Cipher>) -> Self {
        Self { disk, cipher }
    }

    pub(super) fn cipher(&self) -> &dyn Cipher {
        &*self.cipher
    }

    pub(super) fn list(&self) -> Result<Listing, Error> {
        self.disk.list().map(file_names::classify).map_err(failed(Action::List, ""))
    }

    pub(super) fn create(&self, name: &str, bytes: u64) -> Result<LogFile, Error> {
        let file = self.disk.create(name, bytes).map_err(failed(Action::Create, name))?;
        Ok(LogFile { name: name.to_owned(), file: file.into() })
    }

    pub(super) fn open(&self, name: &str) -> Result<LogFile, Error> {
        let file = self.disk.open(name).map_err(failed(Action::Open, name))?;
        Ok(LogFile { name: name.to_owned(), file: file.into() })
    }

    /// Removes a file and makes the removal durable.
    pub(super) async fn remove(&self, name: &str) -> Result<(), Error> {
        self.disk.remove(name).map_err(failed(Action::Remove, name))?;
        self.sync().await
    }

    /// Gives a complete, synced file its final name and makes the name durable.
    pub(super) async fn commit_file(&self, file: LogFile, name: &str) -> Result<LogFile, Error> {
        self.disk.rename(&file.name, name).map_err(failed(Action::Rename, &file.name))?;
        self.sync().await?;
        Ok(LogFile { name: name.to_owned(), ..file })
    }

    /// Makes all names durable.
    pub(super) async fn sync(&self) -> Result<(), Error> {
        self.disk.sync_directory().await.map_err(failed(Action::Sync, ""))
    }
}

impl LogFile {
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn len(&self) -> Result<u64, Error> {
        self.file.len().map_err(failed(Action::Read, &self.name))
    }

    pub(super) fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>, Error> {
        let mut buffer = vec![0; bytes];
        self.file.read_at(offset, &mut buffer).map_err(failed(Action::Read, &self.name))?;
        Ok(buffer)
    }

    /// Reads a segment.
    pub(super) fn read_all(&self) -> Result<Vec<u8>, Error> {
        let length = usize::try_from(self.len()?).expect("a segment fits in memory");
        self.read(0, length)
    }

    pub(super) fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), Error> {
        self.file.write_at(offset, bytes).map_err(failed(Action::Write, &self.name))
    }

    pub(super) async fn sync(&self) -> Result<(), Error> {
        self.file.sync().await.map_err(failed(Action::Sync, &self.name))
    }
}

fn failed(action: Action, file: &str) -> impl FnOnce(io::Error) -> Error {
    let file = if file.is_empty() { "the raft directory" } else { file }.to_owned();
    move |source| Error::Io { action, file, source: Arc::new(source) }
}
