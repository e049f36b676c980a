//! The mirrors of the volumes of one capture, and the threads that update them.

use std::{
    collections::BTreeMap,
    io, mem,
    num::NonZero,
    path::{Path, PathBuf},
    sync::Arc,
    thread::available_parallelism,
};

use actors_agent::agent::traits::StorageError;
use node_os::blocking::spawn_blocking;
use protocol::swarm::LocalVolume;
use rayon::ThreadPoolBuilder;

use super::{
    Afterwards, CaptureError, Obstacle,
    effort::{Effort, Progress},
    entries::delete,
    fault::Fault,
    pass::{Layout, PassReport, prune_links, run_pass},
    room::Reserve,
    store::{Mirror, MirrorStore, name_of_mirror},
    trust::{QuietInstant, Trust},
};
use crate::volumes::archive::disk_bytes;

/// The folder in a mirror to which the journals of a single file are copied from its container.
const JOURNALS: &str = "journals";

/// Even one processor gains from several threads, because they wait for the disk.
const THREADS_MIN: usize = 4;
const THREADS_MAX: usize = 8;

/// Enough for the deepest folders, also while a waiting thread helps another. Only the used part takes memory.
const STACK_BYTES: usize = 64 << 20;

/// Dropping it stops the threads at their next step. They keep the mirrors locked until then.
pub(super) struct MirrorSet {
    pub(super) volumes: Vec<LocalVolume>,
    /// One for each volume. The threads have them during a pass.
    mirrors: Vec<Mirror>,
    effort: Arc<Effort>,
}

impl Drop for MirrorSet {
    fn drop(&mut self) {
        self.effort.cancel();
    }
}

impl MirrorSet {
    /// Waits until no other capture uses the mirrors that are to be kept.
    pub(super) async fn open(
        store: &MirrorStore,
        volumes: Vec<LocalVolume>,
        afterwards: Afterwards,
        progress: &Progress,
    ) -> Result<Self, CaptureError> {
        // All captures lock in the order of the names, so none waits for another that waits for it.
        let positions = BTreeMap::from_iter(volumes.iter().map(name_of_mirror).zip(0..));
        if positions.len() < volumes.len() {
            return Err(StorageError("the request names a volume twice".to_owned()).into());
        }

        let mut mirrors = BTreeMap::<usize, Mirror>::new();
        for (name, position) in positions {
            let opened = match afterwards {
                Afterwards::Keep | Afterwards::KeepIfRoom => store.lasting(&name).await,
                Afterwards::Discard => store.borrowed_or_temporary(&name),
            };
            mirrors.insert(position, opened.map_err(|error| unwritable(&store.folder, &error))?);
        }

        let reserve = match afterwards {
            Afterwards::Keep => Reserve::Fifth,
            Afterwards::KeepIfRoom | Afterwards::Discard => Reserve::ForLog,
        };
        let effort = Effort::new(store.folder.clone(), reserve, progress.clone());
        Ok(Self { volumes, mirrors: mirrors.into_values().collect(), effort: Arc::new(effort) })
    }

    /// Fails unless the volumes that have no copy yet fit on the disk.
    pub(super) async fn check_room(&self) -> Result<(), CaptureError> {
        let mut bytes = 0_u64;
        for (volume, mirror) in self.volumes.iter().zip(&self.mirrors) {
            if !mirror.data().exists() {
                bytes = bytes.saturating_add(disk_bytes(volume.path.as_ref()).await?);
            }
        }

        if self.effort.check_room(bytes).is_err() {
            self.mirrors.iter().for_each(Mirror::discard);
            return Err(self.no_room(Some(bytes).filter(|bytes| *bytes > 0)).into());
        }
        Ok(())
    }

    /// Returns a folder for the journals of one volume, in which an interrupted capture has left none.
    pub(super) fn empty_journal_folder(&self, position: usize) -> Result<PathBuf, Obstacle> {
        let folder = self.mirrors[position].folder.join(JOURNALS);

        delete(&folder).map_err(|error| unwritable(&self.effort.store, &error))?;
        Ok(folder)
    }

    /// Runs one pass over each volume. After a failure, the set has no mirrors.
    pub(super) async fn update(
        &mut self,
        layouts: Vec<Layout>,
        quiet: Option<QuietInstant>,
    ) -> Result<Vec<PassReport>, CaptureError> {
        let mut mirrors = mem::take(&mut self.mirrors);
        let effort = self.effort.clone();
        let passes = spawn_blocking(move || {
            let outcomes = run_passes(&mut mirrors, &layouts, quiet, &effort);
            (mirrors, outcomes)
        });
        let (mirrors, outcomes) = passes.await.map_err(|panic| StorageError(panic.to_string()))?;

        let mut reports = Vec::new();
        for (volume, outcome) in self.volumes.iter().zip(outcomes) {
            match outcome {
                Ok(report) => reports.push(report),
                Err(fault) => {
                    // Incomplete mirrors that cannot be completed would only take space.
                    if matches!(fault, Fault::NoRoom | Fault::Unwritable(_)) {
                        mirrors.iter().for_each(Mirror::discard);
                    }
                    return Err(self.explain(volume, fault));
                }
            }
        }

        self.mirrors = mirrors;
        Ok(reports)
    }

    /// Deletes what only the passes have needed, and hands over the mirrors.
    pub(super) async fn finish(&mut self) -> Result<Vec<Mirror>, StorageError> {
        let mirrors = mem::take(&mut self.mirrors);
        let tidied = spawn_blocking(move || {
            for Mirror { folder, .. } in &mirrors {
                if let Err(error) = delete(&folder.join(JOURNALS)).and(prune_links(folder)) {
                    tracing::warn!(mirror = %folder.display(), %error, "mirror keeps needless files");
                }
            }
            mirrors
        });
        tidied.await.map_err(|panic| StorageError(panic.to_string()))
    }

    fn explain(&self, volume: &LocalVolume, fault: Fault) -> CaptureError {
        match fault {
            Fault::Unreadable { path, error } => {
                let path = PathBuf::from_iter(&Path::new(&volume.path).join(path));
                StorageError(format!("cannot read {path:?}: {error}")).into()
            }
            Fault::Unwritable(error) => unwritable(&self.effort.store, &error).into(),
            Fault::NoRoom => self.no_room(None).into(),
            Fault::Cancelled => StorageError("the capture was cancelled".to_owned()).into(),
        }
    }

    fn no_room(&self, bytes: Option<u64>) -> Obstacle {
        let folder = self.effort.store.display();
        let copy = match bytes {
            Some(bytes) => format!("a copy of {} MiB", bytes.div_ceil(1 << 20)),
            None => "a copy of the data".to_owned(),
        };

        Obstacle::lasting(match self.effort.reserve {
            Reserve::ForLog => format!("{copy} does not fit on the disk of {folder}"),
            Reserve::Fifth => {
                format!("{copy} would leave less than a fifth of the disk of {folder} free")
            }
        })
    }
}

fn unwritable(store: &Path, error: &io::Error) -> Obstacle {
    Obstacle::lasting(format!("cannot copy the data to {}: {error}", store.display()))
}

/// Returns the outcome for each mirror, up to the first failure.
fn run_passes(
    mirrors: &mut [Mirror],
    layouts: &[Layout],
    quiet: Option<QuietInstant>,
    effort: &Effort,
) -> Vec<Result<PassReport, Fault>> {
    // With threads of its own, a pause never waits for the first copy of other data.
    let processors = available_parallelism().map_or(1, NonZero::get);
    let threads = ThreadPoolBuilder::new()
        .num_threads(processors.clamp(THREADS_MIN, THREADS_MAX))
        .stack_size(STACK_BYTES)
        .thread_name(|_| "mirror".to_owned());
    let threads = match threads.build() {
        Ok(threads) => threads,
        Err(error) => return vec![Err(Fault::of_source(io::Error::other(error)))],
    };

    let trust = Trust::new(quiet);
    let mut outcomes = Vec::new();
    for (mirror, layout) in mirrors.iter_mut().zip(layouts) {
        let earlier = mirror.index.take();
        let pass = || run_pass(layout, &mirror.folder, earlier.as_ref(), &trust, effort);

        match threads.install(pass) {
            Ok((index, report)) => {
                *mirror.index = Some(index);
                outcomes.push(Ok(report));
            }
            Err(fault) => {
                outcomes.push(Err(fault));
                break;
            }
        }
    }
    outcomes
}
