//! Encrypts and writes the parts of a backup without blocking the connection that delivers them.

use std::io::{self, Write};

use backup::{BackupWriter, Contents, Inventory};
use protocol::swarm::BackupPart;
use swarm_client::{Error, error::reason};
use tokio::task::spawn_blocking;

/// A file, or standard output.
pub(super) type Destination = Box<dyn Write + Send>;

/// A backup that is being written.
pub(super) struct BackupSink {
    /// `None` while another thread writes with it, and after a failed write.
    writer: Option<BackupWriter<Destination>>,
    inventory: Inventory,
}

impl BackupSink {
    pub(super) fn new(writer: BackupWriter<Destination>) -> Self {
        Self { writer: Some(writer), inventory: Inventory::default() }
    }

    /// Adds a part. A slow reader can block the write, so it runs on another thread, and this one keeps
    /// answering the pings of the connection.
    pub(super) async fn write(&mut self, part: BackupPart) -> Result<(), Error> {
        self.inventory.add(&part).map_err(incomplete)?;

        let mut writer = self.writer.take().expect("a failed write ends the backup");
        let writing = spawn_blocking(move || writer.write(&part).map(|()| writer));
        self.writer = Some(writing.await.map_err(unwritable)?.map_err(unwritable)?);
        Ok(())
    }

    /// Ends the backup if it is complete. Otherwise it gets no end mark, so that no program accepts what a
    /// pipe has received already.
    pub(super) fn finish(self) -> Result<Contents, Error> {
        let contents = self.inventory.finish().map_err(incomplete)?;

        let writer = self.writer.expect("a failed write ends the backup");
        writer.finish().and_then(|mut destination| destination.flush()).map_err(unwritable)?;
        Ok(contents)
    }
}

pub(super) fn unwritable(error: impl Into<io::Error>) -> Error {
    Error::Failed(format!("cannot write the backup: {}", reason(&error.into())))
}

pub(super) fn incomplete(error: backup::Error) -> Error {
    let cause = match error {
        backup::Error::Damaged(cause) => cause,
        backup::Error::NoBackup | backup::Error::Passphrase => error.to_string(),
    };
    Error::Failed(format!("the backup has not arrived completely ({cause}): try again"))
}
