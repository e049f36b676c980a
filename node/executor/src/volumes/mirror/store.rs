//! The folder with the mirrors of a node: who uses each, and when it is deleted.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, SystemTime},
};

use actors_agent::agent::traits::StorageError;
use node_os::blocking::spawn_blocking;
use protocol::swarm::LocalVolume;
use ring::digest::{SHA256, digest};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, utimensat};
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    entries::{create_folder, delete},
    index::Index,
    pass::DATA,
    room::Reserve,
};
use crate::volumes::archive::disk_bytes;

/// A mirror that no capture has used for this long is deleted. A nightly backup keeps its own.
const IDLE_MAX: Duration = Duration::from_hours(48);

const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// How long a question about free space waits for the sizes of the mirrors that no pass of this daemon has measured.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long arriving data waits for a sweep. It is well below the time after which a transfer counts as stalled.
const GIVE_WAY_TIMEOUT: Duration = Duration::from_secs(45);

/// How the names of the folders begin that are for a single use, or are being deleted. No other name has a dot.
const TEMPORARY: &str = ".temporary-";

/// How much of the name of a volume the name of its mirror repeats, for people who look at a snapshot.
const LABEL_CHARS_MAX: usize = 48;

/// The daemon's knowledge about one folder.
#[derive(Debug, Default)]
struct Slot {
    /// Its lock is the right to use the folder.
    index: Arc<Mutex<Option<Index>>>,
    /// Set if the mirror is to be deleted when its present use ends.
    is_unwanted: AtomicBool,
}

/// The exclusive use of one mirror.
#[derive(Debug)]
pub(super) struct Mirror {
    pub(super) folder: PathBuf,
    /// A pass takes it, and puts a new one here only if it has succeeded.
    pub(super) index: OwnedMutexGuard<Option<Index>>,
    slot: Arc<Slot>,
}

impl Mirror {
    pub(super) fn data(&self) -> PathBuf {
        self.folder.join(DATA)
    }

    /// Has the mirror deleted when this is dropped.
    pub(super) fn discard(&self) {
        self.slot.is_unwanted.store(true, Ordering::Relaxed);
    }

    /// Frees the path of the mirror at once. Returns the folder that is left to delete.
    fn retire(&mut self) -> io::Result<PathBuf> {
        *self.index = None;
        if is_temporary(&self.folder) {
            return Ok(self.folder.clone());
        }

        let mut names = tempfile::Builder::new();
        let store = self.folder.parent().unwrap_or(&self.folder);
        let renamed = names
            .prefix(TEMPORARY)
            .disable_cleanup(true)
            .make_in(store, |path| fs::rename(&self.folder, path))?;
        Ok(renamed.path().to_owned())
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        if !self.slot.is_unwanted.swap(false, Ordering::Relaxed) {
            return;
        }

        // After any failure here, a sweep deletes the folder in its time.
        if let Ok(rest) = self.retire() {
            thread::Builder::new()
                .name("mirror-deleter".to_owned())
                .spawn(move || delete(&rest))
                .ok();
        }
    }
}

/// Clones share it.
#[derive(Clone, Debug)]
pub(in crate::volumes) struct MirrorStore {
    pub(super) folder: PathBuf,
    /// By the names of the folders.
    slots: Rc<RefCell<BTreeMap<String, Arc<Slot>>>>,
    /// Sweeps take turns, so that none ends while another is still freeing space.
    sweeping: Rc<Mutex<()>>,
}

impl MirrorStore {
    pub(in crate::volumes) fn new(folder: PathBuf) -> Self {
        Self { folder, slots: Rc::default(), sweeping: Rc::default() }
    }

    /// Waits for the mirror with a name, and creates it if it is missing.
    pub(super) async fn lasting(&self, name: &str) -> io::Result<Mirror> {
        let slot = self.slot(name);
        let index = slot.index.clone().lock_owned().await;
        let mut mirror = Mirror { folder: self.folder.join(name), index, slot };

        if !mirror.data().exists() {
            *mirror.index = None;
        }
        create_folder(&mirror.folder)?;
        note_use(&mirror.folder)?;
        Ok(mirror)
    }

    /// Returns the mirror with a name if it exists and is free, and otherwise a new one for a single use.
    pub(super) fn borrowed_or_temporary(&self, name: &str) -> io::Result<Mirror> {
        if let Some(mirror) = self.try_use(name).filter(|mirror| mirror.data().exists()) {
            return Ok(mirror);
        }

        create_folder(&self.folder)?;
        let folder = tempfile::Builder::new().prefix(TEMPORARY).tempdir_in(&self.folder)?.keep();
        let name = folder.file_name().unwrap_or_default().to_string_lossy();
        let mirror = self.try_use(&name).ok_or(io::ErrorKind::AlreadyExists)?;

        mirror.discard();
        Ok(mirror)
    }

    /// Deletes the mirror of a volume, at once or when its present use ends.
    pub(in crate::volumes) fn forget(&self, volume: &LocalVolume) {
        let name = name_of_mirror(volume);

        self.slot(&name).is_unwanted.store(true, Ordering::Relaxed);
        drop(self.try_use(&name));
    }

    fn slot(&self, name: &str) -> Arc<Slot> {
        self.slots.borrow_mut().entry(name.to_owned()).or_default().clone()
    }

    fn try_use(&self, name: &str) -> Option<Mirror> {
        let slot = self.slot(name);
        let index = slot.index.clone().try_lock_owned().ok()?;

        Some(Mirror { folder: self.folder.join(name), index, slot })
    }

    /// Returns the space of the mirrors that nothing uses, if they are on the file system that has or will have a path.
    pub(in crate::volumes) async fn idle_bytes_beside(&self, path: &Path) -> u64 {
        let (store, path) = (self.folder.clone(), path.to_owned());
        let is_beside = spawn_blocking(move || device_of(&store) == device_of(&path)).await;
        if !is_beside.unwrap_or(false) {
            return 0;
        }

        let deadline = Instant::now() + MEASURE_TIMEOUT;
        let mut bytes = 0;
        for name in self.names().await {
            let Some(mirror) = self.try_use(&name) else { continue };
            let known = mirror.index.as_ref().map(|index| index.bytes);
            drop(mirror);

            let folder = self.folder.join(name);
            bytes += match known {
                Some(known) => known,
                None => timeout_at(deadline, disk_bytes(&folder))
                    .await
                    .map_or(0, |measured| measured.unwrap_or(0)),
            };
        }
        bytes
    }

    /// Sweeps at once if the disk needs that, because arriving data can fill it between two regular sweeps. Returns whether a
    /// mirror has gone.
    pub(in crate::volumes) async fn give_way(&self) -> bool {
        if Reserve::Fifth.allows(&self.folder, 0) {
            return false;
        }

        let count_before = self.names().await.len();
        timeout(GIVE_WAY_TIMEOUT, self.sweep()).await.ok();
        self.names().await.len() < count_before
    }

    async fn names(&self) -> Vec<String> {
        let store = self.folder.clone();
        spawn_blocking(move || names_in_order_of_deletion(&store)).await.unwrap_or_default()
    }

    pub(in crate::volumes) async fn keep_sweeping(self) {
        loop {
            self.sweep().await;
            sleep(SWEEP_INTERVAL).await;
        }
    }

    /// Deletes the mirrors that are left over or idle, and then as many as the disk needs. Those in use stay.
    pub(super) async fn sweep(&self) {
        let _turn = self.sweeping.lock().await;

        for name in self.names().await {
            let Some(mirror) = self.try_use(&name) else { continue };
            spawn_blocking(move || delete_if_due(mirror)).await.ok();
        }

        let knows_something = |slot: &Arc<Slot>| {
            Arc::strong_count(slot) > 1 || slot.index.try_lock().is_ok_and(|index| index.is_some())
        };
        self.slots.borrow_mut().retain(|_, slot| knows_something(slot));
    }
}

/// Waits until the disk of some mirrors lacks the reserve for the log, and has them deleted after their use.
pub(super) async fn await_full_disk(mirrors: &[Mirror]) -> StorageError {
    loop {
        sleep(SWEEP_INTERVAL).await;

        if let Some(mirror) =
            mirrors.iter().find(|mirror| !Reserve::ForLog.allows(&mirror.folder, 0))
        {
            mirrors.iter().for_each(Mirror::discard);

            let store = mirror.folder.parent().unwrap_or(&mirror.folder).display();
            return StorageError(format!(
                "the disk of {store} is nearly full, so the copy of the data was deleted: free some space there"
            ));
        }
    }
}

/// Returns a name that stays the same for a volume, and that no other volume has.
pub(super) fn name_of_mirror(volume: &LocalVolume) -> String {
    let LocalVolume { executor, name, path, .. } = volume;
    let hash = digest(&SHA256, format!("{executor}\0{name}\0{path}").as_bytes());
    let hash = String::from_iter(hash.as_ref()[..12].iter().map(|byte| format!("{byte:02x}")));

    let last_part = name.rsplit('/').next().unwrap_or_default();
    let plain = last_part.chars().filter(|char| char.is_ascii_alphanumeric() || *char == '_');
    format!("{}-{hash}", String::from_iter(plain.take(LABEL_CHARS_MAX)))
}

fn device_of(path: &Path) -> Option<u64> {
    path.ancestors().find_map(|outer| outer.metadata().ok()).map(|found| found.dev())
}

fn is_temporary(folder: &Path) -> bool {
    folder.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(TEMPORARY.as_bytes()))
}

fn note_use(folder: &Path) -> io::Result<()> {
    let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
    let times = Timestamps { last_access: now, last_modification: now };

    Ok(utimensat(CWD, folder, &times, AtFlags::empty())?)
}

fn last_use(folder: &Path) -> Option<SystemTime> {
    folder.metadata().and_then(|metadata| metadata.modified()).ok()
}

/// Temporary folders come first, and then the mirror that has been idle longest.
fn names_in_order_of_deletion(store: &Path) -> Vec<String> {
    let entries = fs::read_dir(store).into_iter().flatten().flatten();
    let mut names =
        Vec::from_iter(entries.filter_map(|entry| entry.file_name().into_string().ok()));

    names.sort_by_cached_key(|name| (!name.starts_with(TEMPORARY), last_use(&store.join(name))));
    names
}

fn delete_if_due(mut mirror: Mirror) {
    let Some(last_use) = last_use(&mirror.folder) else { return };

    if !is_temporary(&mirror.folder) {
        let reason = if last_use.elapsed().is_ok_and(|idle| idle > IDLE_MAX) {
            "no backup has used it for two days"
        } else if !Reserve::Fifth.allows(&mirror.folder, 0) {
            "less than a fifth of its disk is free"
        } else {
            return;
        };
        tracing::info!(mirror = %mirror.folder.display(), reason, "deleting the mirror of a volume");
    }

    *mirror.index = None;
    if let Err(error) = delete(&mirror.folder) {
        tracing::warn!(mirror = %mirror.folder.display(), %error, "mirror not deleted");
    }
}
