//! Formats and parses the names of the log files.

/// The suffix of incomplete files.
const UNFINISHED: &str = ".new";

/// The files and folders in a raft directory of SwarmKit, in its current and earlier formats.
const SWARMKIT_FILES: &[&str] =
    &["wal-v3-encrypted", "snap-v3-encrypted", "wal-v3", "snap-v3", "wal", "snap"];

/// The content of a raft directory.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::log) struct Listing {
    /// The sequence numbers of the segments, in ascending order.
    pub(in crate::log) segments: Vec<u64>,
    /// The indexes of the snapshots, in ascending order.
    pub(in crate::log) snapshots: Vec<u64>,
    /// The names of incomplete files.
    pub(in crate::log) unfinished: Vec<String>,
    /// A file or folder of SwarmKit.
    pub(in crate::log) foreign: Option<String>,
}

/// Sorts the names in a directory by kind. Unknown names are ignored.
pub(in crate::log) fn classify(names: Vec<String>) -> Listing {
    let mut listing = Listing::default();
    for name in names {
        if let Some(sequence) = number(&name, ".log") {
            listing.segments.push(sequence);
        } else if let Some(index) = number(&name, ".snapshot") {
            listing.snapshots.push(index);
        } else if name.ends_with(UNFINISHED) {
            listing.unfinished.push(name);
        } else if SWARMKIT_FILES.contains(&name.as_str()) {
            listing.foreign = Some(name);
        }
    }
    listing.segments.sort_unstable();
    listing.snapshots.sort_unstable();
    listing.unfinished.sort_unstable();
    listing
}

/// Returns the name of a segment.
pub(in crate::log) fn segment(sequence: u64) -> String {
    format!("{sequence:016x}.log")
}

/// Returns the name of a snapshot.
pub(in crate::log) fn snapshot(index: u64) -> String {
    format!("{index:016x}.snapshot")
}

/// Returns the temporary name of a file, which it has until it is complete.
pub(in crate::log) fn temporary(name: &str) -> String {
    format!("{name}{UNFINISHED}")
}

/// Parses the number in a name. Only the exact format of the functions above is accepted.
fn number(name: &str, ending: &str) -> Option<u64> {
    let digits = name.strip_suffix(ending)?;
    let number = u64::from_str_radix(digits, 16).ok()?;
    (format!("{number:016x}") == digits).then_some(number)
}
