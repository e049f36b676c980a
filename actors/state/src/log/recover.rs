//! Recovery: reads the raft directory, removes incomplete writes that were never acknowledged, and
//! opens the log.

use super::{
    Error, Recovered,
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

/// Opens the log of a directory. Returns `None` for a new directory.
pub(super) async fn recover(
    directory: &LogDirectory,
    segment_bytes: u64,
) -> Result<Option<(WriteAheadLog, Recovered)>, Error> {
    let listing = directory.list()?;
    if let Some(name) = listing.foreign {
        return Err(Error::SwarmKitLog { name });
    }
    for name in listing.unfinished {
        directory.remove(&name).await?;
    }
    if listing.segments.is_empty() && !listing.snapshots.is_empty() {
        return Err(Error::Missing { file: file_names::segment(1) });
    }
    let mut recovery = Recovery::new(directory.cipher());
    let mut files = Vec::new();
    for sequence in listing.segments {
        let file = directory.open(&file_names::segment(sequence))?;
        let bytes = file.len()?;
        let length = usize::try_from(bytes).expect("a segment fits in memory");
        recovery.read(sequence, &file.read(0, length)?)?;
        files.push((file, bytes));
    }
    let Some(last) = recovery.end()? else { return Ok(None) };
    let Recovery { mut replay, segments, .. } = recovery;

    let acknowledged = replay.covered;
    let snapshot = newest(directory, &listing.snapshots, acknowledged)?;
    let info = snapshot.as_ref().map(|snapshot| snapshot.info().clone());
    let used = info.as_ref().map(|info| SnapshotRef { index: info.index, term: info.term });
    if let Some(covered) = used {
        replay.apply_snapshot(covered);
    }
    let member = replay.member.take().expect("the first group of a segment names the member");
    let base = used.map_or(0, |covered| covered.index);
    let oldest = segments.first().map_or(1, |(sequence, _)| *sequence);
    let (hard_state, entries) = replay.finish().map_err(|_| match oldest {
        1 => {
            Error::Corrupt { file: file_names::segment(last.end.segment), offset: last.end.offset }
        }
        _ => Error::Missing { file: file_names::segment(oldest - 1) },
    })?;

    let file = &files.last().expect("a log has a segment").0;
    truncate_tail(directory, file, last).await?;

    let segments: Vec<_> = segments
        .into_iter()
        .zip(files)
        .map(|((_, highest), (file, bytes))| Segment {
            file,
            bytes,
            highest,
            mark_count: last.mark_count,
        })
        .collect();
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
