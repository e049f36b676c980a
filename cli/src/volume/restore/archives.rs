//! Reads the archives of a backup. A first pass verifies the whole file, so that a damaged one changes nothing.

use std::{fmt::Display, fs::File, io::Seek, path::Path, thread};

use backup::Passphrase;
use protocol::swarm::{ArchivePart, SavedGroup, VolumeCatalog, volume_part::Content};
use swarm_client::{Error, error::reason};
use tokio::sync::mpsc;

/// How many parts the thread that reads the file can be ahead of the connection.
const QUEUED_PARTS_MAX: usize = 4;

/// The second pass over a verified backup.
pub(super) struct Archives {
    parts: mpsc::Receiver<Result<Content, backup::Error>>,
}

impl Archives {
    /// Verifies a backup, and returns its catalog and its archives. It blocks meanwhile.
    pub(super) fn open(
        path: &Path,
        passphrase: Passphrase,
    ) -> Result<(VolumeCatalog, Self), Error> {
        let unreadable = |cause: &dyn Display| {
            Error::Failed(format!("cannot read backup {}: {cause}", path.display()))
        };
        if path == Path::new("-") || path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
            return Err(unreadable(&"it is read twice, so it must be a regular file"));
        }

        let mut file = File::open(path).map_err(|error| unreadable(&reason(&error)))?;
        let contents = backup::read_parts(&file, &passphrase, drop, drop)
            .map_err(|error| unreadable(&error))?;
        let catalog = contents.catalog.ok_or_else(|| {
            unreadable(
                &"it was made without --volumes: `swarmctl volume import` reads tar archives",
            )
        })?;
        file.rewind().map_err(|error| unreadable(&error))?;

        // A plain thread, because tokio would wait at exit until the rest of the file is read.
        let (sender, parts) = mpsc::channel(QUEUED_PARTS_MAX);
        thread::spawn(move || {
            let outcome = backup::read_parts(file, &passphrase, drop, |part| {
                if let Some(content) = part.volume.and_then(|volume| volume.content) {
                    sender.blocking_send(Ok(content)).ok();
                }
            });
            if let Err(error) = outcome {
                sender.blocking_send(Err(error)).ok();
            }
        });
        Ok((catalog, Self { parts }))
    }

    /// Skips all that precedes the archives of a group. Groups must be read in the order of the catalog.
    pub(super) async fn seek(&mut self, group: &SavedGroup) -> Result<(), Error> {
        let Some(first) = group.volumes.first() else { return Ok(()) };
        loop {
            if let Content::Start(volume) = self.next().await?
                && volume.archive_id == first.archive_id
            {
                return Ok(());
            }
        }
    }

    /// Sends the archives of the group that `seek` has found. A closed `output` is no error, because its call
    /// reports the cause.
    pub(super) async fn send(
        &mut self,
        group: &SavedGroup,
        output: mpsc::Sender<ArchivePart>,
    ) -> Result<(), Error> {
        let mut sent_count = 0;
        while sent_count < group.volumes.len() {
            let Content::Archive(part) = self.next().await? else { continue };
            let ends_archive = part.checksum.is_some();
            if output.send(part).await.is_err() {
                break;
            }
            sent_count += usize::from(ends_archive);
        }
        Ok(())
    }

    async fn next(&mut self) -> Result<Content, Error> {
        match self.parts.recv().await {
            Some(Ok(content)) => Ok(content),
            Some(Err(error)) => Err(Error::Failed(format!("cannot read the backup: {error}"))),
            None => Err(Error::Failed("the backup has changed while it was read".to_owned())),
        }
    }
}
