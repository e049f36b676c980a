//! Recovery of segments: where acknowledged data ends, and whether any of it is corrupt.

use super::{
    BLOCK, Position, file_names,
    group::{self, GROUP_ALIGNMENT, GROUP_HEADER_BYTES, GroupError, GroupHeader, RecordGroup},
    header::{self, DurableMark, FileKind, HeaderError, VERSION},
    record::LogRecord,
    replay::Replay,
};
use crate::log::{Cipher, Error};

/// Reads the segments one after the other, oldest first.
pub(in crate::log) struct Recovery<'cipher> {
    cipher: &'cipher dyn Cipher,
    /// The state after all records so far.
    pub(in crate::log) replay: Replay,
    /// Every segment so far with the highest index of an entry in it.
    pub(in crate::log) segments: Vec<(u64, u64)>,
    last: Option<LastSegment>,
    /// The highest position that any header or mark claims to be durable.
    durable_claim: Option<Position>,
}

/// How the last segment ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::log) struct LastSegment {
    /// The position of the next group. Everything from here on must be set to zero.
    pub(in crate::log) end: Position,
    /// The offset of the last group, the only one that may be in the page cache but not on disk.
    pub(in crate::log) tail: u64,
    /// Whether anything but zeros follows `end`.
    pub(in crate::log) dirty: bool,
    /// The count of the newest mark, or 0 without one.
    pub(in crate::log) mark_count: u64,
    /// The offset of the first invalid record.
    broken_at: u64,
}

impl<'cipher> Recovery<'cipher> {
    /// Creates a recovery before the first segment.
    pub(in crate::log) fn new(cipher: &'cipher dyn Cipher) -> Self {
        let (replay, segments) = (Replay::default(), Vec::new());
        Self { cipher, replay, segments, last: None, durable_claim: None }
    }

    /// Reads the next segment.
    pub(in crate::log) fn read(&mut self, sequence: u64, bytes: &[u8]) -> Result<(), Error> {
        check_header(bytes, FileKind::Segment, sequence, &file_names::segment(sequence))?;
        let scan = SegmentScan::of(self.cipher, sequence, bytes);
        self.check_sequence(sequence, &scan)?;

        let mark = DurableMark::newest(bytes);
        self.durable_claim =
            self.durable_claim.max(scan.durable_claim).max(mark.map(|mark| mark.durable));
        self.last = Some(LastSegment {
            end: scan.end,
            tail: scan.groups.last().map_or(scan.end.offset, |last| last.header.position.offset),
            dirty: scan.dirty,
            mark_count: mark.map_or(0, |mark| mark.count),
            broken_at: scan.broken_at,
        });
        let mut highest = 0;
        for group in scan.groups {
            for record in group.records {
                if let LogRecord::Entry(entry) = &record {
                    highest = highest.max(entry.index);
                }
                let at = group.header.position;
                self.replay.apply(record).map_err(|_| damaged(sequence, at.offset))?;
            }
        }
        self.segments.push((sequence, highest));
        Ok(())
    }

    /// Checks that the segment is the next one, and that the previous one still has all data that
    /// it had when this one was created.
    fn check_sequence(&self, sequence: u64, scan: &SegmentScan) -> Result<(), Error> {
        // A segment gets its name only when its first group is durable.
        let Some(first) = scan.groups.first() else {
            return Err(match scan.stop {
                GroupError::Sealed(_) if self.last.is_none() => {
                    Error::WrongKey { file: file_names::segment(sequence) }
                }
                GroupError::Sealed(offset) | GroupError::Broken(offset) => {
                    damaged(sequence, offset)
                }
            });
        };
        let Some(before) = self.last else { return Ok(()) };
        if sequence != before.end.segment + 1 {
            return Err(Error::Missing { file: file_names::segment(before.end.segment + 1) });
        }
        if first.header.durable != before.end {
            return Err(damaged(before.end.segment, before.broken_at));
        }
        Ok(())
    }

    /// Returns how the last segment ends. Fails if durable data is missing.
    pub(in crate::log) fn end(&self) -> Result<Option<LastSegment>, Error> {
        let Some(last) = self.last else { return Ok(None) };
        match self.durable_claim {
            Some(claim) if claim.segment > last.end.segment => {
                Err(Error::Missing { file: file_names::segment(last.end.segment + 1) })
            }
            Some(claim) if claim > last.end => Err(damaged(last.end.segment, last.broken_at)),
            Some(_) | None => Ok(Some(last)),
        }
    }
}

/// Checks the header of a file.
pub(in crate::log) fn check_header(
    bytes: &[u8],
    kind: FileKind,
    number: u64,
    file: &str,
) -> Result<(), Error> {
    header::check(bytes, kind, number).map_err(|bad| match bad {
        HeaderError::Broken => Error::Corrupt { file: file.to_owned(), offset: 0 },
        HeaderError::Version(version) => {
            Error::UnknownVersion { file: file.to_owned(), version, supported: VERSION }
        }
    })
}

fn damaged(sequence: u64, offset: u64) -> Error {
    Error::Corrupt { file: file_names::segment(sequence), offset }
}

/// The content of one segment up to its first invalid record.
struct SegmentScan {
    groups: Vec<RecordGroup>,
    end: Position,
    stop: GroupError,
    broken_at: u64,
    dirty: bool,
    durable_claim: Option<Position>,
}

impl SegmentScan {
    fn of(cipher: &dyn Cipher, sequence: u64, bytes: &[u8]) -> Self {
        let mut end = Position::first_in(sequence);
        let mut groups = Vec::new();
        let stop = loop {
            match group::decode(cipher, bytes, end) {
                Ok(group) => {
                    end = group.end;
                    groups.push(group);
                }
                Err(stop) => break stop,
            }
        };
        let (GroupError::Broken(broken_at) | GroupError::Sealed(broken_at)) = stop;
        let start = usize::try_from(end.offset).map_or(bytes.len(), |at| at.min(bytes.len()));
        let (dirty, claim) = find_durable_claim(sequence, bytes, start);
        let durable_claim = groups.iter().map(|group| group.header.durable).max().max(claim);
        Self { groups, end, stop, broken_at, dirty, durable_claim }
    }
}

/// Searches everything from `start` on. Returns whether it contains anything but zeros, and the
/// highest position that a group header in it claims to be durable.
fn find_durable_claim(sequence: u64, bytes: &[u8], start: usize) -> (bool, Option<Position>) {
    const ZEROS: [u8; BLOCK as usize] = [0; BLOCK as usize];
    let mut dirty = false;
    let mut claim = None;
    let mut at = start;
    while at < bytes.len() {
        let block = &bytes[at..bytes.len().min(at + ZEROS.len())];
        if block != &ZEROS[..block.len()] {
            dirty = true;
            for step in (0..block.len()).step_by(GROUP_ALIGNMENT) {
                let offset = at + step;
                let head = &bytes[offset..bytes.len().min(offset + GROUP_HEADER_BYTES)];
                let position = Position { segment: sequence, offset: offset as u64 };
                claim = claim.max(GroupHeader::read(head, position).map(|header| header.durable));
            }
        }
        at += ZEROS.len();
    }
    (dirty, claim)
}
