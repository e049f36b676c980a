//! Sorts the parts of a backup into records and runs.

use std::io::{self, Write};

use prost::Message;
use protocol::random::os_random;
use protocol::swarm::{BackupPart, volume_part::Content};
use rand::RngExt;

use super::record::{BackupRecord, MAGIC, RANDOM_BYTES, RecordCipher};
use crate::{encryption, frames, passphrase::Passphrase};

pub(crate) struct PlainWriter<W> {
    file: W,
    cipher: RecordCipher,
    open_run: Option<OpenRun>,
}

struct OpenRun {
    content: RunContent,
    boundary: [u8; RANDOM_BYTES],
}

#[derive(Clone, Copy, PartialEq)]
enum RunContent {
    Blobs,
    Archive,
}

impl<W: Write> PlainWriter<W> {
    pub(crate) fn new(mut file: W, passphrase: &Passphrase) -> io::Result<Self> {
        let key: [u8; RANDOM_BYTES] = os_random().random();
        let mut key_file = encryption::encrypt(Vec::new(), passphrase)?;
        key_file.write_all(&key)?;

        file.write_all(MAGIC)?;
        frames::write(&mut file, &key_file.finish()?)?;
        Ok(Self { file, cipher: RecordCipher::new(key), open_run: None })
    }

    pub(crate) fn write(&mut self, part: &BackupPart) -> io::Result<()> {
        let has_state = part.header.is_some() || !part.objects.is_empty() || part.catalog.is_some();
        let of_volume = part.volume.as_ref().and_then(|volume| volume.content.as_ref());

        match (&part.blob, of_volume) {
            (Some(blob), None) if !has_state => {
                let encoded = blob.encode_to_vec();
                self.enter_run(RunContent::Blobs)?;
                self.cipher.add_frame(&encoded);
                frames::write(&mut self.file, &encoded)
            }
            // The last part is a record, so that no reader completes an archive whose data has changed.
            (None, Some(Content::Archive(archive))) if !has_state && archive.checksum.is_none() => {
                self.enter_run(RunContent::Archive)?;
                self.cipher.add_plain(&archive.data);
                self.file.write_all(&archive.data)
            }
            _ => self.write_record(BackupRecord::Part(part.clone().into())),
        }
    }

    pub(crate) fn finish(mut self) -> io::Result<W> {
        self.write_record(BackupRecord::End(()))?;
        Ok(self.file)
    }

    /// Begins a run, unless the open one has this kind of content.
    fn enter_run(&mut self, content: RunContent) -> io::Result<()> {
        if self.open_run.as_ref().is_some_and(|run| run.content == content) {
            return Ok(());
        }

        let run = OpenRun { content, boundary: os_random().random() };
        self.write_record(match content {
            RunContent::Blobs => BackupRecord::BlobRun(run.boundary.into()),
            RunContent::Archive => BackupRecord::ArchiveRun(run.boundary.into()),
        })?;

        self.open_run = Some(run);
        Ok(())
    }

    fn write_record(&mut self, record: BackupRecord) -> io::Result<()> {
        if let Some(run) = self.open_run.take() {
            self.file.write_all(&run.boundary)?;
        }
        frames::write(&mut self.file, &self.cipher.seal(record)?)
    }
}
