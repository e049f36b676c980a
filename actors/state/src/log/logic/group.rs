//! A group: the records that are written with one write and made durable with one sync.

use bytes::{Buf, BufMut};

use super::{
    BLOCK, GROUPS_BEGIN, Position,
    frame::{self, FrameError},
    header,
    record::LogRecord,
};
use crate::log::Cipher;

/// Bytes of a group's header.
pub(in crate::log) const GROUP_HEADER_BYTES: usize = 56;

/// Groups begin at multiples of this.
pub(in crate::log) const GROUP_ALIGNMENT: usize = 8;

const MAGIC: &[u8; 4] = b"GRP1";

/// The header before the records of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::log) struct GroupHeader {
    /// Bytes of the records.
    pub(in crate::log) bytes: u32,
    /// Number of records.
    pub(in crate::log) count: u32,
    /// The index of the first entry, 0 when there is none.
    pub(in crate::log) first_index: u64,
    /// Where the group was written.
    pub(in crate::log) position: Position,
    /// Everything before this was durable when the group was written.
    pub(in crate::log) durable: Position,
}

impl GroupHeader {
    /// Reads the header of a group that was written at `position`.
    pub(in crate::log) fn read(bytes: &[u8], position: Position) -> Option<Self> {
        let mut rest = header::verify_checksum(bytes, GROUP_HEADER_BYTES, MAGIC)?;
        let found = Self {
            bytes: rest.get_u32_le(),
            count: rest.get_u32_le(),
            first_index: rest.get_u64_le(),
            position: Position { segment: rest.get_u64_le(), offset: rest.get_u64_le() },
            durable: Position { segment: rest.get_u64_le(), offset: rest.get_u64_le() },
        };
        // A copy of a group at another position, such as in the data of an entry, is not a group.
        (found.position == position).then_some(found)
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(GROUP_HEADER_BYTES);
        out.put_slice(MAGIC);
        out.put_u32_le(self.bytes);
        out.put_u32_le(self.count);
        out.put_u64_le(self.first_index);
        for position in [self.position, self.durable] {
            out.put_u64_le(position.segment);
            out.put_u64_le(position.offset);
        }
        header::append_checksum(out)
    }
}

/// A complete group.
#[derive(Debug)]
pub(in crate::log) struct RecordGroup {
    pub(in crate::log) header: GroupHeader,
    pub(in crate::log) records: Vec<LogRecord>,
    /// Where the next group begins.
    pub(in crate::log) end: Position,
}

/// Why there is no complete group at a position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::log) enum GroupError {
    /// Torn, corrupt or never written. The first invalid byte is in the header or record at this offset.
    Broken(u64),
    /// The record at this offset is intact, but was encrypted with another key.
    Sealed(u64),
}

/// Returns the bytes of a group that will be written at `position`.
pub(in crate::log) fn encode(
    cipher: &dyn Cipher,
    position: Position,
    durable: Position,
    records: &[LogRecord],
) -> Vec<u8> {
    let mut out = vec![0; GROUP_HEADER_BYTES];
    for record in records {
        let place = Position { offset: position.offset + out.len() as u64, ..position };
        frame::write(cipher, place.sequence(), &record.encode(), &mut out);
    }
    let first_index = records.iter().find_map(|record| match record {
        LogRecord::Entry(entry) => Some(entry.index),
        LogRecord::HardState(_) | LogRecord::Member(_) | LogRecord::Snapshot(_) => None,
    });
    let header = GroupHeader {
        bytes: u32::try_from(out.len() - GROUP_HEADER_BYTES).expect("a group is below 4 GiB"),
        count: u32::try_from(records.len()).expect("a record has at least one byte"),
        first_index: first_index.unwrap_or(0),
        position,
        durable,
    };
    out[..GROUP_HEADER_BYTES].copy_from_slice(&header.encode());
    out.resize(out.len().next_multiple_of(GROUP_ALIGNMENT), 0);
    out
}

/// Encrypts all records of a segment with the current key, and returns where they end. Fails with the offset
/// of what cannot be read.
pub(in crate::log) fn reseal_all(
    cipher: &dyn Cipher,
    number: u64,
    segment: &mut [u8],
) -> Result<usize, u64> {
    let place = |at: usize| Position { segment: number, offset: at as u64 };
    let mut at = usize::try_from(GROUPS_BEGIN).expect("a small number");
    while let Some(header) = segment.get(at..).and_then(|it| GroupHeader::read(it, place(at))) {
        at += GROUP_HEADER_BYTES;
        let end = at + header.bytes as usize;
        while at < end {
            let frame = segment.get(at..end);
            let frame = frame.and_then(|it| frame::reseal(cipher, place(at).sequence(), it));
            let frame = frame.ok_or(at as u64)?;
            segment[at..at + frame.len()].copy_from_slice(&frame);
            at += frame.len();
        }
        at = at.next_multiple_of(GROUP_ALIGNMENT);
    }
    let (at, zeros) = (at.min(segment.len()), [0; BLOCK as usize]);
    let is_unused = segment[at..].chunks(zeros.len()).all(|block| *block == zeros[..block.len()]);
    if is_unused { Ok(at) } else { Err(at as u64) }
}

/// Reads the group that begins at `position` in its segment.
pub(in crate::log) fn decode(
    cipher: &dyn Cipher,
    segment: &[u8],
    position: Position,
) -> Result<RecordGroup, GroupError> {
    let start = usize::try_from(position.offset).expect("an offset in memory");
    let header = segment
        .get(start..)
        .and_then(|bytes| GroupHeader::read(bytes, position))
        .ok_or(GroupError::Broken(position.offset))?;
    let mut at = start + GROUP_HEADER_BYTES;
    let end = at + header.bytes as usize;
    let mut records = Vec::new();
    while at < end {
        let broken = GroupError::Broken(at as u64);
        let bytes = segment.get(at..end).ok_or(broken)?;
        let place = Position { offset: at as u64, ..position };
        let (plain, length) = frame::read(cipher, place.sequence(), bytes).map_err(
            |unreadable| match unreadable {
                FrameError::Corrupt => broken,
                FrameError::Undecryptable => GroupError::Sealed(at as u64),
            },
        )?;
        records.push(LogRecord::decode(plain).ok_or(broken)?);
        at += length;
    }
    if records.len() != header.count as usize {
        return Err(GroupError::Broken(position.offset));
    }
    let end = at.next_multiple_of(GROUP_ALIGNMENT) as u64;
    Ok(RecordGroup { header, records, end: Position { offset: end, ..position } })
}
