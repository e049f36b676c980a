//! The file format of the log and the rules of recovery: pure functions without files or a clock.

pub(super) mod file_names;
pub(super) mod frame;
pub(super) mod group;
pub(super) mod header;
pub(super) mod record;
pub(super) mod recovery;
pub(super) mod replay;
pub(super) mod salvage;
pub(super) mod snapshot;

/// Headers, marks and the first group begin at multiples of this, so that a torn write of one never
/// damages another.
pub(super) const BLOCK: u64 = 4096;

/// Where the first group of a segment begins: after the header and the two marks.
pub(super) const GROUPS_BEGIN: u64 = 3 * BLOCK;

/// A position in the log. Positions are ordered as they were written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    /// The sequence number of the segment.
    pub(super) segment: u64,
    /// Bytes from the beginning of that segment.
    pub(super) offset: u64,
}

impl Position {
    /// The position of a segment's first group.
    pub(super) fn first_in(segment: u64) -> Self {
        Self { segment, offset: GROUPS_BEGIN }
    }

    /// The position as one number, which the cipher binds a record to.
    pub(super) fn sequence(self) -> u64 {
        self.segment << 32 | self.offset
    }
}
