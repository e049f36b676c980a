//! Recovery: reads the raft directory, removes incomplete writes that were never acknowledged, and
//! opens the log.

use super::{
    Entry, Error, HardState, LogIdentity, Recovered,
    directory::{LogDirectory, LogFile},
    logic::{
        file_names,
        record::{LogRecord, SnapshotRef},
        recovery::{LastSegment, Recovery},
    },
    snapshots::SnapshotFile,
    write_ahead_log::{Segment, WriteAheadLog},
};

/// How many bytes are set to zero with one write.
const ZERO_BYTES: usize = 1024 * 1024;

/// What a directory holds, once all of its acknowledged data has been read.
pub(super) struct CheckedLog {
    pub(super) member: LogIdentity,
    pub(super) snapshot: Option<SnapshotFile>,
    pub(super) entries: Vec<Entry>,
    hard_state: HardState,
    /// The newest snapshot that the records refer to. `snapshot` can be newer.
    acknowledged: Option<SnapshotRef>,
    segments: Vec<Segment>,
    last: LastSegment,
}

/// Reads a directory without changing it. Returns `None` for a new directory.
pub(super) fn check(directory: &LogDirectory) -> Result<Option<CheckedLog>, Error> {
    let listing = directory.list()?;
    if let Some(name) = listing.foreign {
        return Err(Error::SwarmKitLog { name });
    }
    if listing.segments.is_empty() && !listing.snapshots.is_empty() {
        return Err(Error::Missing { file: file_names::segment(1) });
    }

    let mut recovery = Recovery::new(directory.cipher());
    let mut files = Vec::new();
    for sequence in listing.segments {
        let file = directory.open(&file_names::segment(sequence))?;
        recovery.read(sequence, &file.read_all()?)?;
        files.push(file);
    }
    let Some(last) = recovery.end()? else { return Ok(None) };
    let Recovery { mut replay, segments, .. } = recovery;

    let acknowledged = replay.covered;
    let snapshot = newest(directory, &listing.snapshots, acknowledged)?;
    if let Some(snapshot) = &snapshot {
        replay.apply_snapshot(snapshot.reference());
    }

    let member = replay.member.take().expect("the first group of a segment names the member");
    let oldest = segments.first().map_or(1, |(sequence, _)| *sequence);
    let (hard_state, entries) = replay.finish().map_err(|_| match oldest {
        1 => {
            Error::Corrupt { file: file_names::segment(last.end.segment), offset: last.end.offset }
        }
        _ => Error::Missing { file: file_names::segment(oldest - 1) },
    })?;

    let highest_indexes = segments.into_iter().map(|(_sequence, highest)| highest);
    let mut segments = Vec::new();
    for (file, highest) in files.into_iter().zip(highest_indexes) {
        segments.push(Segment { bytes: file.len()?, file, highest, mark_count: last.mark_count });
    }

    Ok(Some(CheckedLog { member, snapshot, entries, hard_state, acknowledged, segments, last }))
}

/// Opens the log of a directory. Returns `None` for a new directory.
pub(super) async fn recover(
    directory: &LogDirectory,
    segment_bytes: u64,
) -> Result<Option<(WriteAheadLog, Recovered)>, Error> {
    let checked = check(directory)?;
    for name in directory.list()?.unfinished {
        directory.remove(&name).await?;
    }

    let Some(checked) = checked else { return Ok(None) };
    let CheckedLog { member, snapshot, entries, hard_state, acknowledged, segments, last } =
        checked;
    let info = snapshot.as_ref().map(|snapshot| snapshot.info().clone());
    let used = snapshot.as_ref().map(SnapshotFile::reference);
    let base = used.map_or(0, |covered| covered.index);

    let file = &segments.last().expect("a log has a segment").file;
    truncate_tail(directory, file, last).await?;

    let mut journal = WriteAheadLog {
        directory: directory.clone(),
        segment_bytes,
        segments,
        end: last.end,
        marked: None,
        member: member.clone(),
        hard_state,
        snapshot,
        last_index: entries.last().map_or(base, |entry| entry.index),
    };
    // The log does not refer to this complete snapshot yet. It must, because the next entries may
    // follow the snapshot.
    if let Some(covered) = used.filter(|used| Some(*used) != acknowledged) {
        journal.append(vec![LogRecord::Snapshot(covered)]).await?;
    }
    Ok(Some((journal, Recovered { member: Some(member), hard_state, snapshot: info, entries })))
}

/// Opens the newest complete snapshot, which is at or after the one that the log refers to.
fn newest(
    directory: &LogDirectory,
    indices: &[u64],
    covered: Option<SnapshotRef>,
) -> Result<Option<SnapshotFile>, Error> {
    let acknowledged = covered.map_or(0, |covered| covered.index);
    for index in indices.iter().rev().filter(|index| **index >= acknowledged) {
        match SnapshotFile::open(directory, *index) {
            // This snapshot was never acknowledged, so an earlier one is sufficient.
            Err(Error::Corrupt { .. }) if *index > acknowledged => {}
            opened => return opened.map(Some),
        }
    }
    match covered {
        None => Ok(None),
        Some(covered) => Err(Error::Missing { file: file_names::snapshot(covered.index) }),
    }
}

/// Makes the recovered data durable and sets everything after it to zero.
async fn truncate_tail(
    directory: &LogDirectory,
    file: &LogFile,
    last: LastSegment,
) -> Result<(), Error> {
    // After a failed sync, pages in the page cache count as clean but are not on disk. Another sync
    // would not write them, so the last group is written again.
    let bytes = usize::try_from(last.end.offset - last.tail).expect("a segment fits in memory");
    file.write(last.tail, &file.read(last.tail, bytes)?)?;
    if last.dirty {
        tracing::warn!(
            file = file.name(),
            offset = last.end.offset,
            "dropped the unreadable end of the raft log. After a power cut, that is a write which was \
             never confirmed. Otherwise the disk has damaged the last change: check the disk, and \
             repeat that change"
        );
        let zeros = vec![0; ZERO_BYTES];
        let (mut at, end) = (last.end.offset, file.len()?);
        while at < end {
            let bytes = usize::try_from(end - at).map_or(ZERO_BYTES, |rest| rest.min(ZERO_BYTES));
            file.write(at, &zeros[..bytes])?;
            at += bytes as u64;
        }
    }
    file.sync().await?;
    directory.sync().await
}
