//! Receives a blob in parts, and continues interrupted transfers.

use std::{
    fs::{self, File},
    io::Write,
    time::Duration,
};

use futures_util::{Stream, StreamExt};
use node_os::atomic_file::sync_folder;
use protocol::{cluster_image, swarm::BlobPart};
use ring::digest::{Context, SHA256};
use tokio::time::timeout;
use tonic::Status;

use crate::store::{BlobPaths, BlobStore, FILE_BYTES, blocking, disk_error, read_part};

/// How much is written between two syncs. A sync of the log may have to wait for that much.
const UNSYNCED_BYTES_MAX: u64 = 8 << 20;

/// How long the next part may take. Before its first part, a client has to read all the data that it skips.
const PART_TIMEOUT: Duration = Duration::from_secs(120);

/// The only writer of a blob. It holds the lock of the file.
pub struct BlobWriter {
    store: BlobStore,
    digest: String,
    file: File,
    /// The hash of all data in the file.
    hash: Context,
    pub(crate) offset: u64,
    /// Whether the file has data from an earlier transfer.
    is_resumed: bool,
}

impl BlobStore {
    /// Begins a blob, or continues it where an earlier transfer has stopped. Aborted means that another transfer
    /// is writing the blob or has completed it.
    pub fn writer(&self, digest: &str) -> Result<BlobWriter, Status> {
        let paths = self.paths(digest)?;
        self.create_folder().map_err(disk_error)?;

        let mut writer = BlobWriter {
            store: self.clone(),
            digest: digest.to_owned(),
            file: self.lock_partial_file(&paths)?,
            hash: Context::new(&SHA256),
            offset: 0,
            is_resumed: false,
        };
        writer.read_earlier_data()?;
        Ok(writer)
    }

    /// Opens or creates the file of an incomplete blob, and locks it against other transfers.
    fn lock_partial_file(&self, paths: &BlobPaths) -> Result<File, Status> {
        let taken = || Status::aborted("another transfer of the same layer is in progress");
        if paths.complete.exists() {
            return Err(taken());
        }

        if !paths.partial.exists() {
            // Even an empty file counts against the quota, which so limits the number of files.
            self.reserve(FILE_BYTES)?;
        }
        let opened = File::options().read(true).append(true).create(true).open(&paths.partial);
        let file = opened.map_err(disk_error)?;

        // The last holder of the lock may have completed and renamed the file meanwhile.
        if file.try_lock().is_err() || paths.complete.exists() {
            return Err(taken());
        }
        Ok(file)
    }
}

impl BlobWriter {
    /// Hashes what an interrupted transfer has left, since the digest covers the whole blob.
    fn read_earlier_data(&mut self) -> Result<(), Status> {
        loop {
            let data = read_part(&self.file)?;
            if data.is_empty() {
                return Ok(());
            }

            self.hash.update(&data);
            self.offset += data.len() as u64;
            self.is_resumed = true;
        }
    }

    /// Appends a part; the last one completes the blob. After an error of the disk or of the data, nothing of
    /// the blob stays.
    pub fn write(&mut self, part: &BlobPart) -> Result<(), Status> {
        if part.digest != self.digest || part.offset != self.offset {
            return Err(Status::aborted("the manager expects another part of the layer"));
        }

        let paths = self.store.paths(&self.digest)?;
        if let Err(status) = self.append(part) {
            fs::remove_file(paths.partial).ok();
            self.store.release(self.offset + FILE_BYTES);
            return Err(status);
        }

        if part.is_last {
            fs::rename(paths.partial, paths.complete).map_err(disk_error)?;
            sync_folder(&self.store.folder).map_err(disk_error)?;
        }
        Ok(())
    }

    /// Writes a part to the file. It syncs after the last part, and also every `UNSYNCED_BYTES_MAX`, because a sync
    /// of the raft log on the same disk may have to wait for all unsynced data.
    fn append(&mut self, part: &BlobPart) -> Result<(), Status> {
        let bytes = part.data.len() as u64;
        self.store.reserve(bytes)?;
        self.offset += bytes;

        self.file.write_all(&part.data).map_err(disk_error)?;
        self.hash.update(&part.data);
        if part.is_last {
            self.verify()?;
        }

        let is_sync_due = part.offset / UNSYNCED_BYTES_MAX != self.offset / UNSYNCED_BYTES_MAX;
        if part.is_last || is_sync_due {
            self.file.sync_data().map_err(disk_error)?;
        }
        Ok(())
    }

    /// Compares the received data with its digest.
    fn verify(&self) -> Result<(), Status> {
        let received = cluster_image::digest(self.hash.clone().finish().as_ref());
        if received == self.digest {
            return Ok(());
        }

        let message = format!("the data does not have the digest {}", self.digest);
        if self.is_resumed {
            // The damage may be in the data of an earlier transfer. Aborted tells the sender to begin again.
            return Err(Status::aborted(message));
        }
        Err(Status::data_loss(message))
    }

    /// Writes parts until the blob is complete. Fails if the stream ends before the last part, or pauses for
    /// `PART_TIMEOUT`.
    pub async fn receive(
        mut self,
        mut parts: impl Stream<Item = Result<BlobPart, Status>> + Unpin,
    ) -> Result<(), Status> {
        loop {
            let Ok(Some(part)) = timeout(PART_TIMEOUT, parts.next()).await else {
                return Err(Status::aborted("the transfer of a layer has stopped"));
            };
            let part = part?;
            let is_last = part.is_last;

            // The writer moves to the blocking thread and back.
            self = blocking(move || self.write(&part).map(|()| self)).await?;
            if is_last {
                return Ok(());
            }
        }
    }
}
