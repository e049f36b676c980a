//! Reads a blob in parts. A read from the beginning also verifies the blob, and deletes it if it is damaged.
//!
//! A blob is a layer or the configuration of an image.

use std::{
    fs::{self, File},
    io::{self, Seek, SeekFrom},
    path::Path,
};

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use protocol::{cluster_image, swarm::BlobPart};
use ring::digest::{Context, SHA256};
use tonic::Status;

use crate::store::{BlobStore, blocking, disk_error, read_part};

/// The parts of one blob.
pub type PartStream = BoxStream<'static, Result<BlobPart, Status>>;

impl BlobStore {
    /// Streams a blob. If it is read from its beginning, it is verified before its last part is sent.
    pub fn read(&self, digest: String, offset: u64) -> PartStream {
        let hash = (offset == 0).then(|| Context::new(&SHA256));
        let reader = BlobReader { store: self.clone(), digest, offset, hash, is_finished: false };

        let parts = stream::try_unfold(reader, async |mut reader| {
            if reader.is_finished {
                return Ok(None);
            }
            blocking(move || {
                let part = reader.next_part()?;
                Ok(Some((part, reader)))
            })
            .await
        });
        parts.boxed()
    }
}

/// A position in a blob. It holds no file open while it waits for a slow client.
struct BlobReader {
    store: BlobStore,
    digest: String,
    offset: u64,
    /// The hash of all data before `offset`; `None` if the reader has skipped some.
    hash: Option<Context>,
    is_finished: bool,
}

impl BlobReader {
    /// Reads the part at the current offset, and advances the offset. The blob is verified before its last part is
    /// returned.
    fn next_part(&mut self) -> Result<BlobPart, Status> {
        let path = self.store.paths(&self.digest)?.complete;
        let offset = self.offset;
        let mut file = File::open(&path).map_err(|error| self.open_error(error))?;
        file.seek(SeekFrom::Start(offset)).map_err(disk_error)?;

        let data = read_part(&file)?;
        self.offset += data.len() as u64;
        if let Some(hash) = &mut self.hash {
            hash.update(&data);
        }

        self.is_finished = self.offset >= file.metadata().map_err(disk_error)?.len();
        if self.is_finished {
            self.verify_or_delete(&path)?;
        }

        Ok(BlobPart {
            digest: self.digest.clone(),
            offset,
            data: data.into(),
            is_last: self.is_finished,
            is_deflated: false,
        })
    }

    /// Converts the failure to open a blob into a status. A missing file is NotFound, not a fault of the disk.
    fn open_error(&self, error: io::Error) -> Status {
        if error.kind() != io::ErrorKind::NotFound {
            return disk_error(error);
        }

        Status::not_found(format!(
            "blob {} is missing: push the image again if no manager has it",
            self.digest
        ))
    }

    /// Compares the data that was read with the digest. A damaged blob is deleted, so that this manager later fetches a
    /// good copy. A read that began at an offset has no hash, and is not checked.
    fn verify_or_delete(&mut self, path: &Path) -> Result<(), Status> {
        let Some(hash) = self.hash.take() else { return Ok(()) };
        let digest = &self.digest;
        if cluster_image::digest(hash.finish().as_ref()) == *digest {
            return Ok(());
        }

        tracing::warn!(digest, "damaged blob deleted");
        fs::remove_file(path).ok();
        Err(Status::data_loss(format!(
            "blob {digest} was damaged on a manager: push the image again if no other has it"
        )))
    }
}
