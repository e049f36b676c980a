//! Remembers which state of each entry a mirror has.
//!
//! The index is a file without a name, with one listing for each folder. So the daemon's memory does not grow with the data,
//! and no index outlives its daemon: after a kill or a power cut, nothing about the mirror is believed.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
};

use prost::Message;
use rustix::fs::Stat;

/// Each change of an entry changes its stamp, with the exceptions that `trust` deals with.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(super) struct Stamp {
    #[prost(uint64, tag = "1")]
    device: u64,
    #[prost(uint64, tag = "2")]
    inode: u64,
    #[prost(int64, tag = "3")]
    size: i64,
    #[prost(int64, tag = "4")]
    changed_seconds: i64,
    #[prost(uint32, tag = "5")]
    changed_nanos: u32,
}

impl Stamp {
    pub(super) fn of(status: &Stat) -> Self {
        Self {
            device: status.st_dev,
            inode: status.st_ino,
            size: status.st_size,
            changed_seconds: status.st_ctime,
            changed_nanos: status.st_ctime_nsec as u32,
        }
    }
}

/// Where the listing of a folder is in the index.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(super) struct ListingPlace {
    #[prost(uint64, tag = "1")]
    offset: u64,
    #[prost(uint64, tag = "2")]
    length: u64,
}

/// What is known about one entry of a mirror.
#[derive(Clone, Copy, Message)]
pub(super) struct Record {
    /// That of the source, from before it was read.
    #[prost(message, required, tag = "1")]
    pub(super) stamp: Stamp,
    /// Whether the copy is exact for as long as the source has this stamp.
    #[prost(bool, tag = "2")]
    pub(super) is_trusted: bool,
    /// Only a folder has one.
    #[prost(message, optional, tag = "3")]
    pub(super) listing: Option<ListingPlace>,
}

impl Record {
    pub(super) fn vouches_for(&self, stamp: Stamp) -> bool {
        self.is_trusted && self.stamp == stamp
    }
}

#[derive(Message)]
pub(super) struct NamedRecord {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) name: Vec<u8>,
    #[prost(message, required, tag = "2")]
    pub(super) record: Record,
}

/// All entries of one folder of a mirror, sorted by their names.
#[derive(Message)]
pub(super) struct Listing {
    #[prost(message, repeated, tag = "1")]
    pub(super) entries: Vec<NamedRecord>,
}

impl Listing {
    pub(super) fn find(&self, name: &[u8]) -> Option<Record> {
        let position = self.entries.binary_search_by(|entry| entry.name[..].cmp(name)).ok()?;
        Some(self.entries[position].record)
    }
}

/// The listings of one pass. Several threads can add to it at once.
#[derive(Debug)]
pub(super) struct ListingFile {
    file: File,
    length: AtomicU64,
}

impl ListingFile {
    pub(super) fn create(folder: &Path) -> io::Result<Self> {
        Ok(Self { file: tempfile::tempfile_in(folder)?, length: AtomicU64::new(0) })
    }

    pub(super) fn add(&self, listing: &Listing) -> io::Result<ListingPlace> {
        let bytes = listing.encode_to_vec();
        let length = bytes.len() as u64;
        let offset = self.length.fetch_add(length, Ordering::Relaxed);

        self.file.write_all_at(&bytes, offset)?;
        Ok(ListingPlace { offset, length })
    }

    pub(super) fn read(&self, place: ListingPlace) -> io::Result<Listing> {
        let mut bytes = vec![0; place.length as usize];

        self.file.read_exact_at(&mut bytes, place.offset)?;
        Ok(Listing::decode(&*bytes)?)
    }
}

/// What a complete pass has left in a mirror.
#[derive(Debug)]
pub(super) struct Index {
    pub(super) listings: ListingFile,
    pub(super) top: Record,
    /// The space that the files take.
    pub(super) bytes: u64,
}
