//! Streams one blob to the leader.

use std::io::{self, Read};

use flate2::{Compression, read::DeflateEncoder};
use protocol::{cluster_image::PART_BYTES_MAX, swarm::BlobPart};
use swarm_client::{Client, Error};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{
    archive::{ArchivedBlob, damaged},
    file_range::decompressed,
    push::blocking,
};

/// How many parts the reading thread can be ahead of the connection.
const QUEUED_PARTS_MAX: usize = 2;

/// The rest of a blob, which the leader lacks.
pub(super) struct BlobUpload {
    pub(super) blob: ArchivedBlob,
    /// How many bytes of the decompressed blob need not be sent any more.
    pub(super) offset: u64,
    /// Whether each part is compressed for its way to the leader.
    pub(super) is_deflated: bool,
}

impl BlobUpload {
    /// Returns a lower bound of the bytes left to send. Only the blob's size in the archive is known, and a
    /// compressed blob grows when it is decompressed for the upload.
    pub(super) fn remaining_bytes_min(&self) -> u64 {
        self.blob.data.bytes.saturating_sub(self.offset)
    }

    /// Sends the blob while another thread reads it. `on_progress` gets the uncompressed size of each part.
    pub(super) async fn send(
        self,
        client: &Client,
        on_progress: impl Fn(u64),
    ) -> Result<(), Error> {
        let (part_sender, parts) = mpsc::channel(QUEUED_PARTS_MAX);
        let (size_sender, mut sizes) = mpsc::channel(QUEUED_PARTS_MAX);

        let read = blocking(move || self.read_parts(&part_sender, &size_sender).map_err(damaged));
        let report = async {
            while let Some(bytes) = sizes.recv().await {
                on_progress(bytes);
            }
            Ok(())
        };
        let send = async { Ok(client.images().upload_blob(ReceiverStream::new(parts)).await?) };

        tokio::try_join!(biased; read, report, send)?;
        Ok(())
    }

    /// Reads the blob from the offset on, and queues each part for the upload and its plain size for the progress
    /// report. A closed queue is no error here: the upload has ended, and reports its own error.
    fn read_parts(
        mut self,
        parts: &mpsc::Sender<BlobPart>,
        sizes: &mpsc::Sender<u64>,
    ) -> io::Result<()> {
        let mut data = decompressed(self.blob.data.clone())?;

        // An empty part goes first, because managers expect a message soon, and skipping to the offset can take
        // long.
        let empty_part = BlobPart { digest: self.blob.digest.clone(), ..Default::default() };
        parts.blocking_send(empty_part).ok();
        io::copy(&mut data.by_ref().take(self.offset), &mut io::sink())?;

        loop {
            let part = self.next_part(&mut data)?;
            let plain_bytes = self.offset - part.offset;
            let is_last = part.is_last;

            let is_queued =
                parts.blocking_send(part).is_ok() && sizes.blocking_send(plain_bytes).is_ok();
            if is_last || !is_queued {
                return Ok(());
            }
        }
    }

    /// Reads the next part of the blob, and advances the offset by its plain size. A part with less than
    /// `PART_BYTES_MAX` of plain data ends the blob.
    fn next_part(&mut self, data: impl Read) -> io::Result<BlobPart> {
        let mut limited = data.take(PART_BYTES_MAX as u64);
        let mut bytes = Vec::with_capacity(PART_BYTES_MAX);
        if self.is_deflated {
            DeflateEncoder::new(&mut limited, Compression::fast()).read_to_end(&mut bytes)?;
        } else {
            limited.read_to_end(&mut bytes)?;
        }

        let unused_bytes = limited.limit();
        let part = BlobPart {
            digest: self.blob.digest.clone(),
            offset: self.offset,
            data: bytes.into(),
            is_deflated: self.is_deflated,
            is_last: unused_bytes > 0,
        };
        self.offset += PART_BYTES_MAX as u64 - unused_bytes;
        Ok(part)
    }
}
