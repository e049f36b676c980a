//! What can be read of a damaged log: as much as possible, but never entries that did not follow each other.

use std::ops::Range;

use futures_util::future::LocalBoxFuture;
use proptest::prelude::*;

use super::*;
use crate::log::logic::{BLOCK, file_names, group::GROUP_ALIGNMENT};

/// A log in one segment, which knows where each of its writes lies.
struct WrittenLog {
    disk: SimulatedDisk,
    rig: Rig,
}

impl WrittenLog {
    async fn new() -> Self {
        let disk = SimulatedDisk::new(1);
        let rig = Rig::with(&disk, KEY, Options { segment_bytes: 64 * 1024, ..Options::default() });
        rig.recover().await.unwrap();
        rig.ask(Initialize(member())).await.unwrap();

        Self { disk, rig }
    }

    /// Sends a request, and returns the bytes of the segment that it has filled.
    async fn write<M>(&self, request: M) -> Range<usize>
    where
        Writer: Handler<M>,
        M: Message<Result = Result<(), Error>> + Send + 'static,
    {
        let start = self.end();
        self.rig.ask(request).await.unwrap();
        start..self.end()
    }

    fn end(&self) -> usize {
        let bytes = self.disk.bytes(&file_names::segment(1));
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
        used.next_multiple_of(GROUP_ALIGNMENT)
    }

    /// Stops the log once its end is marked, sets some bytes of a file to zero, and reads what is left.
    async fn read_after_damage(self, name: &str, hole: Range<usize>) -> OfflineLog {
        sleep(Duration::from_secs(1)).await;
        self.rig.tree.abort();
        self.disk.crash(Crash::Process);

        let mut bytes = self.disk.bytes(name);
        bytes[hole].fill(0);
        self.disk.put(name, bytes);

        let changes_before = self.disk.changes();
        let log = OfflineLog::read(self.disk.mount(), KEY).unwrap();
        assert_eq!(self.disk.changes(), changes_before, "reading changes no file");
        assert!(log.damage.is_some());
        log
    }

    async fn read_without(self, hole: Range<usize>) -> OfflineLog {
        self.read_after_damage(&file_names::segment(1), hole).await
    }
}

#[test]
fn entries_end_before_the_hole_and_the_later_ones_are_counted() {
    simulate(async || {
        let log = WrittenLog::new().await;
        log.write(append(1..=2, 1)).await;
        let hole = log.write(append(3..=4, 1)).await;
        log.write(append(5..=5, 1)).await;
        log.write(append(6..=6, 1)).await;

        let rest = log.read_without(hole).await;

        assert_eq!(rest.entries, entries(1..=2, 1));
        assert_eq!(rest.damage.unwrap().lost_entry_count, 3);
    });
}

#[test]
fn hole_without_entries_costs_nothing() {
    simulate(async || {
        let log = WrittenLog::new().await;
        log.write(append(1..=2, 1)).await;
        let commit = Append { entries: Vec::new(), hard_state: Some(hard_state(1, 2)) };
        let hole = log.write(commit).await;
        log.write(append(3..=3, 1)).await;

        assert_eq!(log.read_without(hole).await.entries, entries(1..=3, 1));
    });
}

#[test]
fn damaged_header_of_a_segment_costs_nothing() {
    simulate(async || {
        let log = WrittenLog::new().await;
        log.write(append(1..=2, 1)).await;

        assert_eq!(log.read_without(0..BLOCK as usize).await.entries, entries(1..=2, 1));
    });
}

#[test]
fn replaced_entries_are_not_joined_to_those_of_their_successor() {
    simulate(async || {
        let log = WrittenLog::new().await;
        log.write(append(1..=3, 1)).await;
        let hole = log.write(append(3..=3, 2)).await;
        log.write(append(4..=4, 2)).await;

        assert_eq!(log.read_without(hole).await.entries, entries(1..=3, 1));
    });
}

#[test]
fn entries_that_a_later_term_has_visibly_replaced_are_dropped() {
    simulate(async || {
        let log = WrittenLog::new().await;
        log.write(append(1..=5, 1)).await;
        let hole = log.write(append(3..=3, 2)).await;
        log.write(append(4..=4, 2)).await;

        assert_eq!(log.read_without(hole).await.entries, entries(1..=3, 1));
    });
}

/// A disk on which each read that covers one byte of a file fails.
struct BadSector<T> {
    sound: T,
    bad_offset: u64,
}

impl<D: Disk> Disk for BadSector<D> {
    fn list(&self) -> io::Result<Vec<String>> {
        self.sound.list()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        Ok(Box::new(BadSector { sound: self.sound.open(name)?, bad_offset: self.bad_offset }))
    }

    fn create(&self, _: &str, _: u64) -> io::Result<Box<dyn File>> {
        panic!("nothing is written")
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        panic!("nothing is written")
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        panic!("nothing is written")
    }

    fn sync_directory(&self) -> LocalBoxFuture<'static, io::Result<()>> {
        panic!("nothing is written")
    }
}

impl File for BadSector<Box<dyn File>> {
    fn len(&self) -> io::Result<u64> {
        self.sound.len()
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        if (offset..offset + buffer.len() as u64).contains(&self.bad_offset) {
            return Err(io::Error::other("bad sector"));
        }
        self.sound.read_at(offset, buffer)
    }

    fn write_at(&self, _: u64, _: &[u8]) -> io::Result<()> {
        panic!("nothing is written")
    }

    fn sync(&self) -> LocalBoxFuture<'static, io::Result<()>> {
        panic!("nothing is written")
    }
}

#[test]
fn unreadable_block_is_a_hole() {
    simulate(async || {
        let log = WrittenLog::new().await;
        log.write(append(1..=2, 1)).await;
        let large = log.write(append(3..=30, 1)).await;

        let disk = BadSector { sound: log.disk.mount(), bad_offset: large.end as u64 - 100 };
        let rest = OfflineLog::read(disk, KEY).unwrap();

        assert!(rest.damage.is_some());
        assert_eq!(rest.entries, entries(1..=2, 1));
    });
}

#[test]
fn hole_before_the_snapshot_costs_nothing() {
    simulate(async || {
        let log = WrittenLog::new().await;
        let hole = log.write(append(1..=2, 1)).await;
        log.write(append(3..=5, 1)).await;
        log.write(SaveSnapshot(snapshot(4, 1, 3))).await;

        let rest = log.read_without(hole).await;

        assert_eq!(rest.read_snapshot(Cursor::default()).unwrap().objects, objects(3));
        assert_eq!(rest.entries, entries(5..=5, 1));
    });
}

#[test]
fn entries_stand_in_for_a_damaged_snapshot() {
    simulate(async || {
        let log = WrittenLog::new().await;
        log.write(append(1..=5, 1)).await;
        log.write(SaveSnapshot(snapshot(4, 1, 3))).await;

        let rest = log.read_after_damage(&file_names::snapshot(4), 100..200).await;

        assert_eq!(rest.snapshot(), None);
        assert_eq!(rest.entries, entries(1..=5, 1));
    });
}

#[test]
fn entries_after_a_damaged_snapshot_of_a_leader_do_not_continue_those_before_it() {
    simulate(async || {
        let log = WrittenLog::new().await;
        log.write(append(1..=5, 1)).await;
        log.write(InstallSnapshot(snapshot(4, 2, 3))).await;
        log.write(append(5..=6, 2)).await;

        let rest = log.read_after_damage(&file_names::snapshot(4), 100..200).await;

        assert_eq!(rest.entries, entries(1..=3, 1));
    });
}

proptest! {
    #[test]
    fn any_hole_leaves_the_entries_before_it(start in 0..6_000_usize, length in 1..5_000_usize) {
        let (entries_left, count_before_hole) = simulate(async || {
            let log = WrittenLog::new().await;
            let mut writes = Vec::new();
            for index in 1..=12 {
                writes.push(log.write(append(index..=index, 1)).await);
            }
            let first = &writes[0];

            // The hole begins with the header of a group, so that it changes something.
            let hole_start = first.start + start % (log.end() - first.start);
            let groups = log.disk.bytes(&file_names::segment(1));
            let header = groups[..hole_start + 4].windows(4).rposition(|bytes| bytes == b"GRP1").unwrap();
            let count_before_hole = writes.iter().filter(|write| write.start < header).count();

            (log.read_without(header..header + length).await.entries, count_before_hole)
        });

        prop_assert_eq!(&entries_left, &entries(1..=count_before_hole as u64, 1));
    }
}
