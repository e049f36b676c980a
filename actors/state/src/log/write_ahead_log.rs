//! The open log: its segments in order, and the position up to which they are durable.

use super::{
    Cursor, Entry, Error, HardState, LogIdentity, SnapshotChunk,
    directory::{LogDirectory, LogFile},
    logic::{
        GROUPS_BEGIN, Position, file_names, group,
        header::{self, DurableMark, FileKind},
        record::{LogRecord, SnapshotRef},
    },
    snapshots::SnapshotFile,
};

/// A log that can be appended to.
pub(super) struct WriteAheadLog {
    pub(super) directory: LogDirectory,
    pub(super) segment_bytes: u64,
    /// Oldest first. Groups are written to the last one.
    pub(super) segments: Vec<Segment>,
    /// Everything before this position is durable, and the next group is written here.
    pub(super) end: Position,
    /// The position in the newest durable mark, if this incarnation has written one.
    pub(super) marked: Option<Position>,
    pub(super) member: LogIdentity,
    pub(super) hard_state: HardState,
    pub(super) snapshot: Option<SnapshotFile>,
    pub(super) last_index: u64,
}

/// A segment with its final name.
pub(super) struct Segment {
    pub(super) file: LogFile,
    pub(super) bytes: u64,
    /// The highest index of an entry in it.
    pub(super) highest: u64,
    /// The count of its newest mark.
    pub(super) mark_count: u64,
}

impl WriteAheadLog {
    /// Starts the log of a new member.
    pub(super) async fn initialize(
        directory: LogDirectory,
        segment_bytes: u64,
        member: LogIdentity,
    ) -> Result<Self, Error> {
        let mut journal = Self {
            directory,
            segment_bytes,
            segments: Vec::new(),
            end: Position::first_in(0),
            marked: None,
            member,
            hard_state: HardState::default(),
            snapshot: None,
            last_index: 0,
        };
        journal.add_segment(0).await?;
        Ok(journal)
    }

    /// Writes the records as one group and makes them durable.
    pub(super) async fn append(&mut self, records: Vec<LogRecord>) -> Result<(), Error> {
        self.check(&records);
        let mut bytes = self.encode(&records);
        if self.end.offset + bytes.len() as u64 > self.active().bytes {
            self.add_segment(bytes.len() as u64).await?;
            bytes = self.encode(&records);
        }
        let active = self.active();
        active.file.write(self.end.offset, &bytes)?;
        active.file.sync().await?;
        self.end.offset += bytes.len() as u64;
        self.update_state(&records);
        Ok(())
    }

    /// Records that a snapshot is durable. Entries that do not continue it become invalid.
    pub(super) async fn record_snapshot(&mut self, snapshot: SnapshotFile) -> Result<(), Error> {
        let (index, term) = (snapshot.info().index, snapshot.info().term);
        if self.snapshot_ref().is_some_and(|covered| covered.index >= index) {
            return Ok(());
        }
        self.append(vec![LogRecord::Snapshot(SnapshotRef { index, term })]).await?;
        self.last_index = self.last_index.max(index);
        self.snapshot = Some(snapshot);
        Ok(())
    }

    /// Removes unneeded segments and snapshots: see [`super::Compact`].
    pub(super) async fn compact(&mut self, to: u64) -> Result<(), Error> {
        let Some(covered) = self.snapshot_ref() else { return Ok(()) };
        let to = to.min(covered.index);
        while self.segments.len() > 1 && self.segments[0].highest <= to {
            let oldest = self.segments.remove(0);
            self.directory.remove(oldest.file.name()).await?;
        }
        for index in self.directory.list()?.snapshots {
            if index < covered.index {
                self.directory.remove(&file_names::snapshot(index)).await?;
            }
        }
        Ok(())
    }

    /// Reads a chunk of the newest snapshot.
    pub(super) fn read(&self, from: Cursor) -> Result<SnapshotChunk, Error> {
        match &self.snapshot {
            Some(snapshot) => snapshot.read(&self.directory, from),
            None => Ok(SnapshotChunk { objects: Vec::new(), next: None }),
        }
    }

    /// Whether the log has durable groups after the newest durable mark.
    pub(super) fn needs_durable_mark(&self) -> bool {
        self.marked != Some(self.end)
    }

    /// Writes the durable mark: all groups so far are durable.
    pub(super) async fn write_durable_mark(&mut self) -> Result<(), Error> {
        let end = self.end;
        let active = self.segments.last_mut().expect("a log has a segment");
        active.write_durable_mark(end).await?;
        self.marked = Some(end);
        Ok(())
    }

    /// Starts a segment that has room for a group of `bytes`.
    async fn add_segment(&mut self, bytes: u64) -> Result<(), Error> {
        let start = Position::first_in(self.end.segment + 1);
        let mut records =
            vec![LogRecord::Member(self.member.clone()), LogRecord::HardState(self.hard_state)];
        records.extend(self.snapshot_ref().map(LogRecord::Snapshot));
        let first = group::encode(self.directory.cipher(), start, self.end, &records);
        let end = Position { offset: start.offset + first.len() as u64, ..start };

        let name = file_names::segment(start.segment);
        let bytes = self.segment_bytes.max(end.offset + bytes);
        let file = self.directory.create(&file_names::temporary(&name), bytes)?;
        file.write(0, &header::encode(FileKind::Segment, start.segment))?;
        file.write(GROUPS_BEGIN, &first)?;
        file.sync().await?;
        let file = self.directory.commit_file(file, &name).await?;

        // If the new file is ever missing, this mark in the previous segment reveals it.
        if let Some(before) = self.segments.last_mut() {
            before.write_durable_mark(end).await?;
        }
        self.segments.push(Segment { file, bytes, highest: 0, mark_count: 0 });
        self.end = end;
        Ok(())
    }

    /// Panics unless the records can follow those in the log.
    fn check(&self, records: &[LogRecord]) {
        let base = self.snapshot_ref().map_or(0, |covered| covered.index);
        let mut last = self.last_index;
        for record in records {
            match record {
                LogRecord::Entry(Entry { index, .. }) => {
                    assert!(*index > base, "entry {index} is in the snapshot up to {base}");
                    assert!(*index <= last + 1, "entry {index} leaves a gap after {last}");
                    last = *index;
                }
                LogRecord::HardState(HardState { commit, .. }) => {
                    assert!(*commit <= last, "commit {commit} is beyond the last entry {last}");
                }
                LogRecord::Member(_) | LogRecord::Snapshot(_) => {}
            }
        }
    }

    /// Updates the state with records that are now durable.
    fn update_state(&mut self, records: &[LogRecord]) {
        let active = self.segments.last_mut().expect("a log has a segment");
        for record in records {
            match record {
                LogRecord::Entry(entry) => {
                    self.last_index = entry.index;
                    active.highest = active.highest.max(entry.index);
                }
                LogRecord::HardState(state) => self.hard_state = *state,
                LogRecord::Member(_) | LogRecord::Snapshot(_) => {}
            }
        }
    }

    fn snapshot_ref(&self) -> Option<SnapshotRef> {
        let info = self.snapshot.as_ref()?.info();
        Some(SnapshotRef { index: info.index, term: info.term })
    }

    fn encode(&self, records: &[LogRecord]) -> Vec<u8> {
        group::encode(self.directory.cipher(), self.end, self.end, records)
    }

    fn active(&self) -> &Segment {
        self.segments.last().expect("a log has a segment")
    }
}

impl Segment {
    async fn write_durable_mark(&mut self, durable: Position) -> Result<(), Error> {
        self.mark_count += 1;
        let mark = DurableMark { count: self.mark_count, durable };
        self.file.write(mark.offset(), &mark.encode())?;
        self.file.sync().await
    }
}
