//! Remembers which images this node has pulled from registries, so that only these are removed when space is short
//! (`docs/operate/node-health.md#disk-space`). In any doubt, an image counts as the user's.

mod collector;
mod logic;
#[cfg(test)]
mod tests;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::PathBuf,
    time::Duration,
};

use actors_agent::agent::traits::ExecutorError;
use node_os::{
    atomic_file::{MODE_PRIVATE, write_durable},
    blocking::spawn_blocking,
};
use protocol::{
    cluster_image,
    wire::{self, TaskState},
};
use serde_json::Value;
use tokio::{sync::Mutex, time::Instant};

use self::logic::{ImageNames, ImageUse, PullRecord, PulledImage, names_of};
use crate::{
    engine::answers::{self, text},
    engine::{Engine, EngineError},
    read,
};

pub(crate) use collector::keep_collecting;

const RECORD_FILE: &str = "pulled-images.json";

/// The words of an engine for a full disk. It has no status for that cause.
const NO_SPACE: &str = "no space left on device";

/// How long a pull that has succeeded serves further tasks.
pub(crate) const SUCCESS_VALIDITY: Duration = Duration::from_secs(30);

/// How long an image stays after a pull, and after the end of a task. Further tasks rely on the result of a pull for
/// less than this time, and clients get to read the last output.
const REMOVAL_DELAY: Duration = SUCCESS_VALIDITY.saturating_add(Duration::from_secs(5));

/// A task of this node.
#[derive(Debug)]
struct ImageUser {
    used: ImageUse,
    /// The images that its container mounts.
    mounted: Vec<String>,
    ended_at: Option<Instant>,
}

impl ImageUser {
    fn images(&self) -> impl Iterator<Item = &String> {
        self.mounted.iter().chain([&self.used.image])
    }

    fn needs_image(&self) -> bool {
        self.ended_at.is_none_or(|end| end.elapsed() < REMOVAL_DELAY)
    }
}

/// The images that this node has pulled, and the tasks that need them.
#[derive(Debug, Default)]
pub(crate) struct PulledImages {
    /// The folder of the record's file. Without one, the record is only in memory.
    folder: Option<PathBuf>,
    record: RefCell<PullRecord>,
    /// What the file contains. Locked during a write.
    saved: Mutex<PullRecord>,
    /// The tasks by their IDs.
    users: RefCell<BTreeMap<String, ImageUser>>,
    /// When the latest pulls have ended, by the image of the spec.
    recent_pulls: RefCell<BTreeMap<String, Instant>>,
    /// Locked while an image is removed.
    removal: Mutex<()>,
    /// Whether a pull has run out of space. The engine then deletes its parts, so the disk can look fine.
    has_pull_lacked_space: Cell<bool>,
}

impl PulledImages {
    /// Reads the record in `folder`. If that is missing or damaged, all present images count as the user's.
    pub(crate) fn open(folder: PathBuf) -> Self {
        let bytes = fs::read(folder.join(RECORD_FILE)).unwrap_or_default();
        let saved: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let record = PullRecord::from_json(&saved);

        Self {
            folder: Some(folder),
            saved: Mutex::new(record.clone()),
            record: RefCell::new(record),
            ..Self::default()
        }
    }

    /// Keeps the image of a task until the task has ended.
    pub(crate) fn add_user(&self, task: &wire::Task) {
        let Some(container) = task.container() else { return };
        let used = ImageUse { service_id: task.service_id.clone(), image: container.image.clone() };
        let state = task.status.as_ref().map_or(TaskState::New, wire::TaskStatus::state);

        // After a restart of the daemon, the earlier tasks return in no particular order.
        if state < TaskState::Running && !used.image.starts_with(cluster_image::PREFIX) {
            self.record.borrow_mut().add_use(used.clone());
        }

        // The container of a stopped service starts again.
        let has_ended = state > TaskState::Running && !task.is_stopped_with_service();
        let ended_at = has_ended.then(Instant::now);
        let mounted = container.image_mounts().map(|mount| mount.image.to_owned()).collect();
        self.users.borrow_mut().insert(task.id.clone(), ImageUser { used, mounted, ended_at });
    }

    /// Notes that a task will never run again.
    pub(crate) fn end_user(&self, task_id: &str) {
        if let Some(user) = self.users.borrow_mut().get_mut(task_id) {
            user.ended_at.get_or_insert_with(Instant::now);
        }
    }

    pub(crate) fn remove_user(&self, task_id: &str) {
        self.users.borrow_mut().remove(task_id);
    }

    /// Waits for a removal in progress, so that a new task does not find an image that is about to disappear.
    pub(crate) async fn await_removal(&self) {
        drop(self.removal.lock().await);
    }

    /// Runs the request that pulls `image`, and records what that adds to the engine.
    pub(crate) async fn record_pull(
        &self,
        engine: &Engine,
        image: &str,
        request: impl Future<Output = Result<(), ExecutorError>>,
    ) -> Result<(), ExecutorError> {
        let before = self.list_images(engine).await.map(|listed| names_by_id(&listed));
        request.await?;

        match (before, inspect(engine, image).await) {
            (Ok(before), Ok(after)) => self.record.borrow_mut().add_pull(image, &before, &after),
            (Err(error), _) | (_, Err(error)) => {
                tracing::warn!(image, %error, "pull not recorded, its image will be kept");
            }
        }
        self.save().await;

        let mut recent_pulls = self.recent_pulls.borrow_mut();
        recent_pulls.retain(|_, end| end.elapsed() < REMOVAL_DELAY);
        recent_pulls.insert(image.to_owned(), Instant::now());
        Ok(())
    }

    /// Has images removed if a pull has failed for lack of space.
    pub(crate) fn note_failed_pull(&self, error: &ExecutorError) {
        if error.to_string().contains(NO_SPACE) {
            self.has_pull_lacked_space.set(true);
        }
    }

    /// Forgets the images that the user has removed from the engine. If the user pulls one again, it is the user's.
    async fn forget_removed_images(&self, engine: &Engine) {
        if self.record.borrow().is_empty() {
            return;
        }

        if let Err(error) = self.list_images(engine).await {
            tracing::debug!(%error, "listing of images failed, retrying");
        }
    }

    /// Returns the images of the engine, and forgets the recorded ones that it no longer has.
    async fn list_images(&self, engine: &Engine) -> Result<Vec<Value>, EngineError> {
        // The answer may lack an image that is recorded in the meantime.
        let recorded = self.record.borrow().ids();
        let listed = read(engine, |docker| answers::list(docker, "/images/json?all=true")).await?;
        let present: BTreeSet<_> = listed.iter().map(|image| text(&image["Id"])).collect();

        for id in recorded {
            if !present.contains(id.as_str()) {
                self.record.borrow_mut().forget(&id);
            }
        }
        Ok(listed)
    }

    /// Whether a task needs the image, even if it has no container yet.
    fn is_needed(&self, image: &PulledImage) -> bool {
        let users = self.users.borrow();
        let has_user = users
            .values()
            .any(|user| user.needs_image() && user.images().any(|name| image.is_named_by(name)));

        let pulls = self.recent_pulls.borrow();
        let is_new = pulls
            .iter()
            .any(|(name, end)| end.elapsed() < REMOVAL_DELAY && image.is_named_by(name));
        has_user || is_new
    }

    /// Writes the record if it has changed. The collector repeats a write that fails, as on a full disk.
    async fn save(&self) {
        let Some(folder) = self.folder.clone() else { return };
        let mut saved = self.saved.lock().await;
        let record = self.record.borrow().clone();
        let has_no_images = record.is_empty() && saved.is_empty();
        if has_no_images || record == *saved {
            return;
        }

        let content = record.to_json().to_string();
        let write = move || write_durable(&folder, RECORD_FILE, content.as_bytes(), MODE_PRIVATE);
        match spawn_blocking(write).await.unwrap_or_else(|error| Err(io::Error::other(error))) {
            Ok(()) => *saved = record,
            Err(error) => tracing::debug!(%error, "record of pulled images not saved, retrying"),
        }
    }
}

fn names_by_id(listed: &[Value]) -> ImageNames {
    listed.iter().map(|image| (text(&image["Id"]).to_owned(), names_of(image))).collect()
}

async fn inspect(engine: &Engine, image: &str) -> Result<Value, EngineError> {
    let target = format!("/images/{image}/json");
    read(engine, |docker| answers::get(docker, &target)).await
}
