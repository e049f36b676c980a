//! Remembers which tasks have taken over the container of an earlier task
//! (`docs/internals/design/lasting-containers.md#takeovers`).
//!
//! The labels and the mounted files of a container keep the ID of its *creator*, the task for which it was created. Its
//! *owner* is the task that has taken it over last, or else the creator. Only the owner may look at it or change it.

use std::{cell::RefCell, collections::BTreeMap, fs, io, path::PathBuf};

use node_os::atomic_file::{MODE_PRIVATE, write_durable};
use serde_json::{Value, json};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use crate::observed_container::ObservedContainer;

/// How one task has got its container.
#[derive(Clone, Debug, PartialEq)]
struct Takeover {
    creator: String,
    /// When it happened. A later takeover of the same container always has a later time.
    at: OffsetDateTime,
    /// When the container had last been started, by the clock of the engine.
    earlier_start: Option<OffsetDateTime>,
}

impl Takeover {
    fn to_json(&self) -> Value {
        let text = |time: OffsetDateTime| time.format(&Rfc3339).ok();
        json!({
            "creator": self.creator,
            "at": text(self.at),
            "earlier_start": self.earlier_start.and_then(text),
        })
    }

    fn from_json(stored: &Value) -> Option<Self> {
        let time = |field: &str| OffsetDateTime::parse(stored[field].as_str()?, &Rfc3339).ok();

        Some(Self {
            creator: stored["creator"].as_str()?.to_owned(),
            at: time("at")?,
            earlier_start: time("earlier_start"),
        })
    }
}

/// The time during which a task has owned its container. `since` is `None` for the creator, and `until` for the present owner.
pub(super) struct Ownership {
    pub(super) since: Option<OffsetDateTime>,
    pub(super) until: Option<OffsetDateTime>,
}

/// The takeovers of this node, by the ID of the task. Each is also a file with that name.
pub(super) struct Takeovers {
    folder: PathBuf,
    by_task: RefCell<BTreeMap<String, Takeover>>,
}

impl Takeovers {
    /// Reads the files in a folder. A task whose file is damaged has lost its container, and is replaced.
    pub(super) fn load(folder: PathBuf) -> Self {
        let mut by_task = BTreeMap::new();

        for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
            let content = fs::read(entry.path()).unwrap_or_default();
            let stored = serde_json::from_slice(&content).unwrap_or_default();

            if let Some(takeover) = Takeover::from_json(&stored) {
                by_task.insert(entry.file_name().to_string_lossy().into_owned(), takeover);
            }
        }
        Self { folder, by_task: RefCell::new(by_task) }
    }

    /// Whether a task has taken a container over.
    pub(super) fn contains(&self, task_id: &str) -> bool {
        self.by_task.borrow().contains_key(task_id)
    }

    /// Returns the task for which the container of a task was created. Usually that is the task itself.
    pub(super) fn creator(&self, task_id: &str) -> String {
        let by_task = self.by_task.borrow();
        by_task.get(task_id).map_or(task_id, |takeover| &takeover.creator).to_owned()
    }

    /// Returns the task that now owns the container which was created for a task.
    pub(super) fn owner(&self, creator: &str) -> String {
        let by_task = self.by_task.borrow();
        let takers = by_task.iter().filter(|(_, takeover)| takeover.creator == creator);

        match takers.max_by_key(|(_, takeover)| takeover.at) {
            Some((task_id, _)) => task_id.clone(),
            None => creator.to_owned(),
        }
    }

    /// Whether a later task has taken over the container of a task.
    pub(super) fn has_successor(&self, task_id: &str) -> bool {
        self.ownership(task_id).until.is_some()
    }

    pub(super) fn ownership(&self, task_id: &str) -> Ownership {
        let creator = self.creator(task_id);
        let by_task = self.by_task.borrow();
        let since = by_task.get(task_id).map(|takeover| takeover.at);

        let of_container = by_task.values().filter(|takeover| takeover.creator == creator);
        let until = of_container.map(|takeover| takeover.at).filter(|at| Some(*at) > since).min();
        Ownership { since, until }
    }

    /// Returns the tasks that have had the container of a task before it. Those that are forgotten are missing, apart from the
    /// creator.
    pub(super) fn predecessors(&self, task_id: &str) -> Vec<String> {
        let by_task = self.by_task.borrow();
        let Some(own) = by_task.get(task_id) else { return Vec::new() };

        let is_earlier = |other: &Takeover| other.creator == own.creator && other.at < own.at;
        let takers = by_task.iter().filter(|(_, other)| is_earlier(other)).map(|(id, _)| id);
        takers.chain([&own.creator]).cloned().collect()
    }

    /// Whether a task has taken a container over, and has yet to start it.
    pub(super) fn awaits_start(&self, task_id: &str, container: &ObservedContainer) -> bool {
        let by_task = self.by_task.borrow();
        let Some(takeover) = by_task.get(task_id) else { return false };

        !container.is_running() && container.started == takeover.earlier_start
    }

    /// Makes a task the owner of the stopped container of its predecessor. The record is synced, so that the
    /// predecessor does not remove the container after a crash of the machine.
    pub(super) fn record(
        &self,
        task_id: &str,
        predecessor: &str,
        container: &ObservedContainer,
    ) -> io::Result<()> {
        let creator = self.creator(predecessor);
        let last_takeover = self.last_takeover_time(&creator);

        // The clock may have been set back.
        let now = OffsetDateTime::now_utc();
        let at = last_takeover.map_or(now, |last| now.max(last + time::Duration::NANOSECOND));
        let takeover = Takeover { creator, at, earlier_start: container.started };

        fs::create_dir_all(&self.folder)?;
        write_durable(
            &self.folder,
            task_id,
            takeover.to_json().to_string().as_bytes(),
            MODE_PRIVATE,
        )?;
        self.by_task.borrow_mut().insert(task_id.to_owned(), takeover);
        Ok(())
    }

    /// Returns when the container that was created for a task was last taken over.
    fn last_takeover_time(&self, creator: &str) -> Option<OffsetDateTime> {
        let by_task = self.by_task.borrow();
        let of_container = by_task.values().filter(|takeover| takeover.creator == creator);

        of_container.map(|takeover| takeover.at).max()
    }

    /// Forgets the tasks that `is_known` rejects. Their containers must be removed, or have other owners.
    pub(super) fn retain(&self, is_known: impl Fn(&str) -> bool) {
        let task_ids = Vec::from_iter(self.by_task.borrow().keys().cloned());

        for task_id in task_ids.iter().filter(|task_id| !is_known(task_id)) {
            self.forget(task_id);
        }
    }

    /// Forgets a task. If its file stays, the cleanup of the next daemon deletes it.
    pub(super) fn forget(&self, task_id: &str) {
        if self.by_task.borrow_mut().remove(task_id).is_some() {
            fs::remove_file(self.folder.join(task_id)).ok();
        }
    }
}
