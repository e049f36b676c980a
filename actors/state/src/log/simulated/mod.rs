//! A simulated disk that loses, tears and reorders unsynced writes, and a cipher that detects a
//! wrong key or position. For tests and the simulated cluster.

mod cipher;
mod mount;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    io,
    ops::Range,
    rc::Rc,
    time::Duration,
};

use rand::{RngExt, SeedableRng, rngs::StdRng};

pub use self::{cipher::TestCipher, mount::Mount};

/// A power failure keeps or loses a write in pieces of this size.
const SECTOR: usize = 512;

/// A disk in memory that survives crashes of its member. Clones share the disk.
#[derive(Clone)]
pub struct SimulatedDisk(Rc<RefCell<DiskState>>);

/// How a member crashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Crash {
    /// The process ends. Its writes stay in the page cache, synced or not.
    Process,
    /// The machine loses power. Any part of the unsynced writes may be lost.
    Power,
}

/// An operation of the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskOperation {
    /// Read from a file.
    Read,
    /// Write to a file.
    Write,
    /// Make a file or the directory durable.
    Sync,
}

/// The delays and faults of the disk.
#[derive(Debug, Clone, Default)]
pub struct DiskBehavior {
    /// The range from which the duration of each sync is drawn.
    pub sync_time: Range<Duration>,
    /// How many more syncs succeed; all later ones fail.
    pub syncs_until_failure: Option<u64>,
    /// The operation that always fails.
    pub broken: Option<DiskOperation>,
    /// The size of the disk in bytes.
    pub capacity: Option<u64>,
    /// How many more changes succeed; all later ones fail, as after a power failure.
    pub changes_until_off: Option<u64>,
}

/// Counts what power failures have done to unsynced writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UnsyncedLoss {
    /// Writes that were lost completely.
    pub lost: u64,
    /// Writes of which only some sectors were kept.
    pub torn: u64,
    /// Writes that were kept, in part or completely, while an earlier one was lost or torn.
    pub reordered: u64,
    /// Creations, renames and removals of files that were undone.
    pub names: u64,
}

struct DiskState {
    /// The incarnation of the member. It increases with every crash, and handles of earlier ones fail.
    incarnation: u64,
    random: StdRng,
    behavior: DiskBehavior,
    damage: UnsyncedLoss,
    changes: u64,
    files: BTreeMap<u64, FileState>,
    names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    unsynced_names: Vec<DirectoryChange>,
}

#[derive(Default)]
struct FileState {
    bytes: Vec<u8>,
    durable: Vec<u8>,
    unsynced: Vec<UnsyncedWrite>,
    written: u64,
}

struct UnsyncedWrite {
    number: u64,
    offset: usize,
    bytes: Vec<u8>,
}

enum DirectoryChange {
    Link { name: String, file: u64 },
    Unlink { name: String },
    Move { from: String, to: String, file: u64 },
}

impl SimulatedDisk {
    /// Returns an empty disk whose faults are drawn from `seed`.
    pub fn new(seed: u64) -> Self {
        Self(Rc::new(RefCell::new(DiskState {
            incarnation: 0,
            random: StdRng::seed_from_u64(seed),
            behavior: DiskBehavior::default(),
            damage: UnsyncedLoss::default(),
            changes: 0,
            files: BTreeMap::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            unsynced_names: Vec::new(),
        })))
    }

    /// Mounts the disk for one incarnation of a member, until the next crash.
    pub fn mount(&self) -> Mount {
        Mount { disk: self.0.clone(), incarnation: self.0.borrow().incarnation }
    }

    /// Changes how the disk behaves from now on.
    pub fn set_behavior(&self, behavior: DiskBehavior) {
        self.0.borrow_mut().behavior = behavior;
    }

    /// Invalidates every mount. A power failure also loses unsynced data.
    pub fn crash(&self, crash: Crash) {
        let mut state = self.0.borrow_mut();
        state.incarnation += 1;
        if crash == Crash::Power {
            state.lose_power();
        }
    }

    /// Returns the effects of all power failures so far.
    pub fn unsynced_loss(&self) -> UnsyncedLoss {
        self.0.borrow().damage
    }

    /// Returns the number of writes, syncs, creations, renames and removals.
    pub fn changes(&self) -> u64 {
        self.0.borrow().changes
    }

    /// Returns the names on the disk, in order.
    pub fn names(&self) -> Vec<String> {
        self.0.borrow().names.keys().cloned().collect()
    }

    /// Returns the bytes of a file, empty if the file does not exist.
    pub fn bytes(&self, name: &str) -> Vec<u8> {
        let state = self.0.borrow();
        let file = state.names.get(name).and_then(|file| state.files.get(file));
        file.map_or_else(Vec::new, |file| file.bytes.clone())
    }

    /// Creates or replaces a file, durable immediately.
    pub fn put(&self, name: &str, bytes: Vec<u8>) {
        let state = &mut *self.0.borrow_mut();
        let file = state.next_file();
        let contents = FileState { durable: bytes.clone(), bytes, ..FileState::default() };
        state.files.insert(file, contents);
        state.names.insert(name.to_owned(), file);
        state.durable_names.insert(name.to_owned(), file);
    }

    /// Returns the total size of all files in bytes.
    pub fn used(&self) -> u64 {
        self.0.borrow().used()
    }

    /// Removes a file, durable immediately.
    pub fn take(&self, name: &str) {
        let state = &mut *self.0.borrow_mut();
        state.names.remove(name);
        state.durable_names.remove(name);
    }
}

impl DiskState {
    fn next_file(&self) -> u64 {
        self.files.last_key_value().map_or(0, |(file, _)| file + 1)
    }

    fn used(&self) -> u64 {
        self.names.values().map(|file| self.files[file].bytes.len() as u64).sum()
    }

    fn room_for(&self, bytes: u64) -> io::Result<()> {
        let full = self.behavior.capacity.is_some_and(|capacity| self.used() + bytes > capacity);
        if full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn check(&self, operation: DiskOperation) -> io::Result<()> {
        match self.behavior.broken == Some(operation) {
            true => Err(io::Error::other("the simulated disk is broken")),
            false => Ok(()),
        }
    }

    fn sync_fails(&mut self) -> bool {
        if self.behavior.broken == Some(DiskOperation::Sync) {
            return true;
        }
        match &mut self.behavior.syncs_until_failure {
            None => false,
            Some(0) => true,
            Some(left) => {
                *left -= 1;
                false
            }
        }
    }

    fn sync_file(&mut self, file: u64, number: u64) -> io::Result<()> {
        let fails = self.sync_fails();
        let contents = self.files.get_mut(&file).expect("files are never dropped");
        let later = contents.unsynced.iter().position(|write| write.number > number);
        let synced = contents.unsynced.drain(..later.unwrap_or(contents.unsynced.len()));
        if fails {
            // As on Linux, the pages count as clean, but are not on disk.
            drop(synced);
            return Err(io::Error::other("the simulated disk failed"));
        }
        for write in synced {
            put(&mut contents.durable, write.offset, &write.bytes);
        }
        Ok(())
    }

    fn sync_names(&mut self) -> io::Result<()> {
        if self.sync_fails() {
            return Err(io::Error::other("the simulated disk failed"));
        }
        for change in std::mem::take(&mut self.unsynced_names) {
            change.apply(&mut self.durable_names);
        }
        Ok(())
    }

    fn lose_power(&mut self) {
        let style = PowerLossOutcome::draw(&mut self.random);
        for change in std::mem::take(&mut self.unsynced_names) {
            if style.keeps(&mut self.random) {
                change.apply(&mut self.durable_names);
            } else {
                self.damage.names += 1;
            }
        }
        self.names = self.durable_names.clone();
        for contents in self.files.values_mut() {
            contents.lose_power(style, &mut self.random, &mut self.damage);
        }
        let named: BTreeSet<_> = self.names.values().copied().collect();
        self.files.retain(|file, _| named.contains(file));
    }
}

impl FileState {
    fn write(&mut self, offset: usize, bytes: &[u8]) {
        put(&mut self.bytes, offset, bytes);
        self.written += 1;
        self.unsynced.push(UnsyncedWrite { number: self.written, offset, bytes: bytes.to_vec() });
    }

    fn lose_power(
        &mut self,
        style: PowerLossOutcome,
        random: &mut StdRng,
        damage: &mut UnsyncedLoss,
    ) {
        let mut earlier_hurt = false;
        for write in self.unsynced.drain(..) {
            let whole = style != PowerLossOutcome::Sectors;
            let keeps_whole = style.keeps(random);
            let (mut kept, mut total) = (0, 0);
            // Sectors are aligned to the file, not to the write.
            let mut at = 0;
            while at < write.bytes.len() {
                let end = (at + SECTOR - (write.offset + at) % SECTOR).min(write.bytes.len());
                total += 1;
                if if whole { keeps_whole } else { style.keeps(random) } {
                    kept += 1;
                    put(&mut self.durable, write.offset + at, &write.bytes[at..end]);
                }
                at = end;
            }
            damage.lost += u64::from(kept == 0);
            damage.torn += u64::from(kept > 0 && kept < total);
            damage.reordered += u64::from(kept > 0 && earlier_hurt);
            earlier_hurt |= kept < total;
        }
        self.bytes = self.durable.clone();
    }
}

/// What a power failure keeps of unsynced writes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PowerLossOutcome {
    Nothing,
    Writes,
    Sectors,
}

impl PowerLossOutcome {
    fn draw(random: &mut StdRng) -> Self {
        match random.random_range(0..4) {
            0 => Self::Nothing,
            1 => Self::Writes,
            _ => Self::Sectors,
        }
    }

    fn keeps(self, random: &mut StdRng) -> bool {
        self != Self::Nothing && random.random_bool(0.5)
    }
}

impl DirectoryChange {
    fn apply(self, names: &mut BTreeMap<String, u64>) {
        match self {
            Self::Link { name, file } => drop(names.insert(name, file)),
            Self::Unlink { name } => drop(names.remove(&name)),
            Self::Move { from, to, file } => {
                names.remove(&from);
                names.insert(to, file);
            }
        }
    }
}

fn put(bytes: &mut Vec<u8>, offset: usize, new: &[u8]) {
    let end = offset + new.len();
    if bytes.len() < end {
        bytes.resize(end, 0);
    }
    bytes[offset..end].copy_from_slice(new);
}
