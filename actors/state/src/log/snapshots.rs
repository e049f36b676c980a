//! Snapshot files: written under a temporary name while appends continue, and read in chunks.

use super::{
    Cursor, Error, Snapshot, SnapshotChunk, SnapshotMeta,
    directory::{LogDirectory, LogFile},
    logic::{
        file_names,
        frame::{self, FRAME_BYTES, FrameError},
        header::{FileKind, HEADER_BYTES},
        record::SnapshotRef,
        recovery::check_header,
        snapshot::{self, RECORDS_BEGIN, SnapshotEncoder, SnapshotRecord},
    },
};

/// How many bytes are written between two syncs, so that no single sync delays appends for long.
const SYNC_BYTES: u64 = 8 * 1024 * 1024;

/// The size at which a chunk of a snapshot is complete.
const PART_BYTES: usize = 1024 * 1024;

/// A complete snapshot file.
pub(super) struct SnapshotFile {
    pub(super) file: LogFile,
    info: SnapshotMeta,
    length: u64,
    first_objects: u64,
}

impl SnapshotFile {
    /// Writes a snapshot that nothing relies on yet. If that fails, the partial file is removed.
    ///
    /// # Errors
    ///
    /// [`Error::SnapshotFailed`], or [`Error::Io`] if the file is complete and the directory cannot
    /// be synced.
    pub(super) async fn save(directory: &LogDirectory, snapshot: Snapshot) -> Result<Self, Error> {
        let name = file_names::temporary(&file_names::snapshot(snapshot.info.index));
        match Self::write(directory, snapshot).await {
            // Every other failure is permanent, because it is unknown whether the file name is durable.
            Err(Error::Io { action, file, source }) if file == name => {
                // A partial file would use space that a full disk needs.
                directory.remove(&name).await.ok();
                Err(Error::SnapshotFailed { action, file, source })
            }
            saved => saved,
        }
    }

    /// Writes a snapshot. When this returns, the file and its name are durable.
    pub(super) async fn write(directory: &LogDirectory, snapshot: Snapshot) -> Result<Self, Error> {
        let info = snapshot.info.clone();
        let name = file_names::snapshot(info.index);
        let file = directory.create(&file_names::temporary(&name), 0)?;
        let mut encoder = SnapshotEncoder::new(snapshot);
        let (mut length, mut unsynced, mut first_objects) = (0, 0, None);
        while let Some(bytes) = encoder.next(directory.cipher()) {
            file.write(length, &bytes)?;
            length += bytes.len() as u64;
            unsynced += bytes.len() as u64;
            first_objects.get_or_insert(length);
            if unsynced >= SYNC_BYTES {
                file.sync().await?;
                unsynced = 0;
            }
            tokio::task::yield_now().await;
        }
        file.sync().await?;
        let file = directory.commit_file(file, &name).await?;
        Ok(Self { file, info, length, first_objects: first_objects.unwrap_or(length) })
    }

    /// Opens a snapshot after reading all of it once to verify that it is complete.
    pub(super) fn open(directory: &LogDirectory, index: u64) -> Result<Self, Error> {
        let file = directory.open(&file_names::snapshot(index))?;
        let length = file.len()?;
        let damaged = |offset| Error::Corrupt { file: file.name().to_owned(), offset };
        if length < HEADER_BYTES as u64 {
            return Err(damaged(0));
        }
        check_header(&file.read(0, HEADER_BYTES)?, FileKind::Snapshot, index, file.name())?;

        let reader = Reader { directory, file: &file, index, length };
        let (first, first_objects) = reader.record(RECORDS_BEGIN)?;
        let info = match first {
            SnapshotRecord::Info(info) if info.index == index => info,
            SnapshotRecord::Info(_) | SnapshotRecord::Objects(_) | SnapshotRecord::End => {
                return Err(damaged(RECORDS_BEGIN));
            }
        };
        let (mut last, mut at) = (RECORDS_BEGIN, first_objects);
        while at < length {
            last = at;
            at += reader.checked(at)?.len() as u64;
        }
        match reader.record(last)? {
            (SnapshotRecord::End, _) => Ok(Self { file, info, length, first_objects }),
            (SnapshotRecord::Info(_) | SnapshotRecord::Objects(_), _) => Err(damaged(at)),
        }
    }

    pub(super) fn info(&self) -> &SnapshotMeta {
        &self.info
    }

    /// Returns the last entry that the snapshot covers.
    pub(super) fn reference(&self) -> SnapshotRef {
        SnapshotRef { index: self.info.index, term: self.info.term }
    }

    /// Copies the snapshot with its records encrypted by the current key.
    pub(super) fn reseal_into(
        &self,
        directory: &LogDirectory,
        copy: &LogFile,
    ) -> Result<(), Error> {
        let (index, length) = (self.info.index, self.length);
        let reader = Reader { directory, file: &self.file, index, length };
        let mut at = RECORDS_BEGIN;
        copy.write(0, &self.file.read(0, HEADER_BYTES)?)?;
        while at < length {
            let sequence = snapshot::sequence(index, at);
            let frame = frame::reseal(directory.cipher(), sequence, &reader.checked(at)?);
            let frame = frame.ok_or_else(|| reader.damaged(at))?;
            copy.write(at, &frame)?;
            at += frame.len() as u64;
        }
        Ok(())
    }

    /// Reads one chunk of objects.
    pub(super) fn read(
        &self,
        directory: &LogDirectory,
        from: Cursor,
    ) -> Result<SnapshotChunk, Error> {
        let (index, length) = (self.info.index, self.length);
        let reader = Reader { directory, file: &self.file, index, length };
        let mut at = from.0.max(self.first_objects);
        let (mut objects, mut bytes) = (Vec::new(), 0);
        while bytes < PART_BYTES {
            let (record, next) = reader.record(at)?;
            match record {
                SnapshotRecord::Objects(more) => {
                    bytes += more.iter().map(|object| object.len()).sum::<usize>();
                    objects.extend(more);
                }
                SnapshotRecord::End => return Ok(SnapshotChunk { objects, next: None }),
                SnapshotRecord::Info(_) => return Err(reader.damaged(at)),
            }
            at = next;
        }
        Ok(SnapshotChunk { objects, next: Some(Cursor(at)) })
    }
}

struct Reader<'a> {
    directory: &'a LogDirectory,
    file: &'a LogFile,
    index: u64,
    length: u64,
}

impl Reader<'_> {
    /// Reads the record at `at`. Returns it and the offset of the next one.
    fn record(&self, at: u64) -> Result<(SnapshotRecord, u64), Error> {
        let framed = self.checked(at)?;
        match snapshot::decode(self.directory.cipher(), self.index, at, &framed) {
            Ok(record) => Ok((record, at + framed.len() as u64)),
            Err(FrameError::Undecryptable) if at == RECORDS_BEGIN => {
                Err(Error::WrongKey { file: self.file.name().to_owned() })
            }
            Err(FrameError::Undecryptable | FrameError::Corrupt) => Err(self.damaged(at)),
        }
    }

    /// Reads the encrypted frame at `at` and verifies its checksum.
    fn checked(&self, at: u64) -> Result<Vec<u8>, Error> {
        let rest = self.length.saturating_sub(at);
        if rest < FRAME_BYTES as u64 {
            return Err(self.damaged(at));
        }
        let head = self.file.read(at, FRAME_BYTES)?;
        let bytes = frame::length(head.try_into().expect("as many bytes as were asked for"));
        if bytes > rest {
            return Err(self.damaged(at));
        }
        let bytes = usize::try_from(bytes).map_err(|_| self.damaged(at))?;
        let framed = self.file.read(at, bytes)?;
        frame::check(&framed).ok_or_else(|| self.damaged(at))?;
        Ok(framed)
    }

    fn damaged(&self, offset: u64) -> Error {
        Error::Corrupt { file: self.file.name().to_owned(), offset }
    }
}
