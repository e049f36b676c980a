//! The file beside a volume's data with the record of what was sent. No task sees it, and the engine deletes it with the
//! volume.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt,
    path::Path,
};

use bytes::Bytes;
use node_os::atomic_file::{MODE_PRIVATE, write_durable};
use prost::Message;
use protocol::swarm::SentFolderRecord;
use rustix::fs::{FlockOperation, flock};

use super::image_note::ImageNote;

const RECORD_FILE: &str = "swarm-sent";
const LOCK_FILE: &str = "swarm-sent.lock";

/// A record that no other thread reads or changes meanwhile.
pub(super) struct LockedRecord<'f> {
    pub(super) record: SentFolderRecord,
    /// The record as it is on the disk.
    stored: SentFolderRecord,
    folder: &'f Path,
    _lock: File,
}

impl<'f> LockedRecord<'f> {
    pub(super) fn exists(folder: &Path) -> bool {
        folder.join(RECORD_FILE).exists()
    }

    /// Waits for the record in `folder`. One that is damaged, or describes another directory than `data`, counts as
    /// empty.
    pub(super) fn open(folder: &'f Path, data: &Path) -> io::Result<Self> {
        let lock = File::create(folder.join(LOCK_FILE))?;
        flock(&lock, FlockOperation::LockExclusive)?;

        let bytes = match fs::read(folder.join(RECORD_FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            bytes => bytes?,
        };
        let data_inode = data.metadata()?.ino();
        let decoded = SentFolderRecord::decode(Bytes::from(bytes)).ok();
        let valid = decoded.filter(|record| record.data_inode == data_inode);

        let mut record = valid.unwrap_or(SentFolderRecord { data_inode, ..Default::default() });

        // Release 0.4 has listed the files of tasks as sent if a version brought the same.
        let of_tasks = BTreeSet::from_iter(record.kept_paths.drain(..));
        for version in &mut record.versions {
            version.entries.retain(|entry| !of_tasks.contains(&entry.path));
        }

        Ok(Self { stored: record.clone(), record, folder, _lock: lock })
    }

    /// Writes the record durably, if it has changed.
    pub(super) fn save(&mut self) -> io::Result<()> {
        if self.record != self.stored {
            write_durable(self.folder, RECORD_FILE, &self.record.encode_to_vec(), MODE_PRIVATE)?;
            self.stored.clone_from(&self.record);
        }

        // A folder that began empty must count as data on the next node too, so it passes on no image.
        let note = ImageNote::of(&self.record);
        let has_source = !note.image.is_empty() && !self.record.began_empty;
        if has_source && ImageNote::read(self.folder).as_ref() != Some(&note) {
            note.write(self.folder)?;
        }
        Ok(())
    }
}
