//! Reads the archives of a backup. A first pass verifies the whole file, so that a damaged one changes nothing.

use std::{
    collections::BTreeSet,
    fmt::Display,
    fs::File,
    io::{self, Read},
    os::unix::fs::FileExt,
    path::Path,
    sync::Arc,
    thread,
};

use crate::text;
use backup::Passphrase;
use prost_types::Timestamp;
use protocol::{
    restore_plan::SavedServices,
    swarm::{ArchivePart, SavedGroup, SavedVolume, VolumeCatalog, volume_part::Content},
};
use swarm_client::{Error, error::reason};
use tokio::sync::mpsc;

/// How many parts the thread that reads the file can be ahead of the connection.
const QUEUED_PARTS_MAX: usize = 4;

/// The second pass over a verified backup.
pub(crate) struct Archives {
    file: Arc<File>,
    passphrase: Passphrase,
    parts: mpsc::Receiver<Result<Content, backup::Error>>,
    /// The ID of the last archive that has begun.
    current_id: String,
    /// The IDs of all archives that have begun in this pass.
    passed_ids: BTreeSet<String>,
}

/// Reads a file from its beginning. It has its own position, because the thread of an earlier pass may still read.
struct FilePass {
    file: Arc<File>,
    position: u64,
}

impl FilePass {
    fn over(file: &Arc<File>) -> Self {
        Self { file: file.clone(), position: 0 }
    }
}

impl Read for FilePass {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.position)?;

        self.position += count as u64;
        Ok(count)
    }
}

fn unreadable(path: &Path, cause: impl Display) -> Error {
    Error::Failed(format!("cannot read backup {}: {cause}", path.display()))
}

impl Archives {
    /// Verifies a backup, and returns its catalog and its archives. It blocks meanwhile.
    pub(super) fn open(
        path: &Path,
        passphrase: Passphrase,
    ) -> Result<(VolumeCatalog, Self), Error> {
        if path == Path::new("-") || path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
            return Err(unreadable(path, "it is read twice, so it must be a regular file"));
        }

        let file = File::open(path).map_err(|error| unreadable(path, reason(&error)))?;
        Self::of_file(file, path, passphrase)
    }

    /// The same for a file that is open. `path` names it in errors.
    pub(crate) fn of_file(
        file: File,
        path: &Path,
        passphrase: Passphrase,
    ) -> Result<(VolumeCatalog, Self), Error> {
        let file = Arc::new(file);
        let mut services = SavedServices::default();
        let contents = backup::read_parts(
            FilePass::over(&file),
            &passphrase,
            |objects| services.add(objects),
            drop,
        )
        .map_err(|error| unreadable(path, error))?;
        if let Some(created) = contents.header.created_at {
            text::report_line(format!("the backup is from {}", Timestamp { nanos: 0, ..created }));
        }

        let mut catalog = contents.catalog.ok_or_else(|| {
            unreadable(
                path,
                "it was made without --volumes: `swarmctl volume import` reads tar archives",
            )
        })?;
        if catalog.uses.is_none() {
            catalog.uses = Some(services.uses(&catalog));
        }

        Ok((catalog, Self::begin_pass(file, passphrase)))
    }

    fn begin_pass(file: Arc<File>, passphrase: Passphrase) -> Self {
        // A plain thread, because tokio would wait at exit until the rest of the file is read.
        let (sender, parts) = mpsc::channel(QUEUED_PARTS_MAX);
        let of_thread = passphrase.clone();
        let pass = FilePass::over(&file);
        thread::spawn(move || {
            let outcome = backup::read_parts(pass, &of_thread, drop, |part| {
                if let Some(content) = part.volume.and_then(|volume| volume.content) {
                    sender.blocking_send(Ok(content)).ok();
                }
            });
            if let Err(error) = outcome {
                sender.blocking_send(Err(error)).ok();
            }
        });
        Self { file, passphrase, parts, current_id: String::new(), passed_ids: BTreeSet::new() }
    }

    /// Skips all that precedes the archive of a volume. If a joined group has read beyond it, another pass begins.
    pub(super) async fn seek(&mut self, wanted: &SavedVolume) -> Result<(), Error> {
        if self.current_id != wanted.archive_id && self.passed_ids.contains(&wanted.archive_id) {
            *self = Self::begin_pass(self.file.clone(), self.passphrase.clone());
        }

        while self.current_id != wanted.archive_id {
            if let Content::Start(volume) = self.next().await? {
                self.passed_ids.insert(volume.archive_id.clone());
                self.current_id = volume.archive_id;
            }
        }
        Ok(())
    }

    /// Sends the archives of a group. A closed `output` is no error, because its call reports the cause.
    pub(super) async fn send(
        &mut self,
        group: &SavedGroup,
        output: mpsc::Sender<ArchivePart>,
    ) -> Result<(), Error> {
        for volume in &group.volumes {
            self.seek(volume).await?;

            while let Content::Archive(part) = self.next().await? {
                let is_last = part.checksum.is_some();
                if output.send(part).await.is_err() {
                    return Ok(());
                }
                if is_last {
                    break;
                }
            }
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
