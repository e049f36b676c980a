//! Reads a log while no writer runs on it, even a damaged one, and changes no file.

use std::rc::Rc;

use super::{
    Cipher, Cursor, Disk, Entry, Error, SnapshotChunk, SnapshotMeta,
    directory::{LogDirectory, LogFile},
    logic::{
        BLOCK, file_names,
        record::SnapshotRef,
        salvage::{Salvage, recency},
    },
    recover,
    snapshots::SnapshotFile,
};

/// What a log without a snapshot begins with.
const EMPTY_STATE: SnapshotRef = SnapshotRef { index: 0, term: 0 };

/// The newest state that a log can still give.
pub struct OfflineLog {
    directory: LogDirectory,
    snapshot: Option<SnapshotFile>,
    /// The entries after the snapshot, without a gap.
    pub entries: Vec<Entry>,
    /// `None` if the log is intact.
    pub damage: Option<LogDamage>,
}

/// Why a log cannot be opened, and what that costs.
#[derive(Clone, Debug)]
pub struct LogDamage {
    /// The error with which a manager refuses the log.
    pub error: Error,
    /// How many committed entries are known to be lost. If the end of the log is damaged, more can be.
    pub lost_entry_count: u64,
}

impl OfflineLog {
    /// Reads a directory. Damage is no error here.
    pub fn read(disk: impl Disk, cipher: impl Cipher) -> Result<Self, Error> {
        let directory = LogDirectory::new(Rc::new(disk), Rc::new(cipher));

        let (snapshot, entries) = match recover::check(&directory) {
            Ok(Some(checked)) => (checked.snapshot, checked.entries),
            Ok(None) => (None, Vec::new()),
            Err(error) if error.is_damage() => return Self::salvage(directory, error),
            Err(error) => return Err(error),
        };
        Ok(Self { directory, snapshot, entries, damage: None })
    }

    /// Chooses the intact snapshot, or none, after which the intact entries reach furthest.
    fn salvage(directory: LogDirectory, error: Error) -> Result<Self, Error> {
        let listing = directory.list()?;

        let mut salvage = Salvage::default();
        for sequence in listing.segments {
            let bytes = readable_bytes(&directory.open(&file_names::segment(sequence))?)?;
            salvage.read(directory.cipher(), sequence, &bytes);
        }

        let reach = |base| recency(base, salvage.entries_after(base));
        let mut snapshot = None;
        for index in listing.snapshots {
            let candidate = match SnapshotFile::open(&directory, index) {
                Ok(candidate) => candidate,
                Err(error) if error.is_damage() => continue,
                Err(error) => return Err(error),
            };

            // A newer snapshot with the same reach leaves fewer entries to apply.
            if reach(candidate.reference()) >= reach(base_of(snapshot.as_ref())) {
                snapshot = Some(candidate);
            }
        }

        let base = base_of(snapshot.as_ref());
        let entries = salvage.entries_after(base).to_vec();
        let last_index = entries.last().map_or(base.index, |last| last.index);
        let lost_entry_count = salvage.committed_index.saturating_sub(last_index);

        Ok(Self {
            directory,
            snapshot,
            entries,
            damage: Some(LogDamage { error, lost_entry_count }),
        })
    }

    /// Returns the metadata of the snapshot, if the state begins with one.
    pub fn snapshot(&self) -> Option<&SnapshotMeta> {
        self.snapshot.as_ref().map(SnapshotFile::info)
    }

    /// Reads a chunk of the snapshot's objects.
    pub fn read_snapshot(&self, from: Cursor) -> Result<SnapshotChunk, Error> {
        match &self.snapshot {
            Some(snapshot) => snapshot.read(&self.directory, from),
            None => Ok(SnapshotChunk { objects: Vec::new(), next: None }),
        }
    }
}

/// Reads a segment, with zeros in the place of the blocks that the disk cannot read.
fn readable_bytes(file: &LogFile) -> Result<Vec<u8>, Error> {
    let length = file.len()?;
    let mut bytes = Vec::new();

    for offset in (0..length).step_by(BLOCK as usize) {
        let count = BLOCK.min(length - offset) as usize;
        bytes.extend(file.read(offset, count).unwrap_or_else(|_| vec![0; count]));
    }
    Ok(bytes)
}

fn base_of(snapshot: Option<&SnapshotFile>) -> SnapshotRef {
    snapshot.map_or(EMPTY_STATE, SnapshotFile::reference)
}
