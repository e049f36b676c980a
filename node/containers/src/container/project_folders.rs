//! Checks before each start that the directly mounted folders of a project still have their data.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    future::pending,
    path::{Path, PathBuf},
    time::Duration,
};

use actors_agent::agent::traits::ExecutorError;
use node_os::blocking::spawn_blocking;
use protocol::{
    remedy,
    swarm::FolderState,
    wire::{self, ContainerSpec, mount::Type},
};
use tokio::time::{sleep, timeout};

use super::TaskContainer;
use crate::{
    EngineAddress,
    mounts::folder_places::{FolderFacts, FolderPlaces, FolderStart},
};

/// The pauses between two looks at a folder that has no files yet. They grow, because most tasks write at their start.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// How long a disk that hangs may delay the report that a task has ended.
const LAST_LOOK_TIMEOUT: Duration = Duration::from_secs(5);

/// The writable sources of a task that lie in its project folder.
#[derive(Default)]
pub(super) struct ProjectFolders {
    /// The name that each path has in `volume use`.
    names: RefCell<BTreeMap<String, String>>,
    /// What the status of the task says about folders and files that were replaced.
    remarks: RefCell<Vec<String>>,
}

impl ProjectFolders {
    pub(super) fn new(task: &wire::Task) -> Self {
        let folders = Self::default();
        folders.update(task);
        folders
    }

    /// Follows a new assignment of the task.
    pub(super) fn update(&self, task: &wire::Task) {
        if let Some(permit) = &task.restart_permit {
            self.names.replace(permit.project_folders.clone());
        }
    }

    pub(super) fn contains(&self, source: &str) -> bool {
        self.names.borrow().contains_key(source)
    }

    pub(super) fn add_remark(&self, remark: String) {
        self.remarks.borrow_mut().push(remark);
    }

    pub(super) fn remarks(&self) -> Vec<String> {
        self.remarks.borrow().clone()
    }
}

impl TaskContainer {
    /// Returns a temporary error while a folder lacks the data that an earlier task has had there.
    pub(super) async fn check_project_folders(&self) -> Result<(), ExecutorError> {
        for source in self.written_sources() {
            // A job or a run has no permit, but must not fill the empty folder of a server either.
            let records_new_folder = self.project_folders.contains(source);
            if records_new_folder
                || FolderPlaces::load(self.node.state_folder()).contains(Path::new(source))
            {
                self.check_project_folder(source, records_new_folder).await?;
            }
        }
        Ok(())
    }

    async fn check_project_folder(
        &self,
        source: &str,
        records_new_folder: bool,
    ) -> Result<(), ExecutorError> {
        let unchecked = |error| ExecutorError::Temporary(format!("cannot check {source}: {error}"));

        let found = look_at(source).await.map_err(unchecked)?;
        let start = FolderStart {
            path: Path::new(source),
            found,
            permission: self.task.fresh_start_time(source),
            records_new_folder,
        };

        let recorded =
            FolderPlaces::update(self.node.state_folder(), |places| places.begin_start(start));

        // Only a start that has passed the check writes the record, so a full disk holds no task.
        let verdict = recorded.unwrap_or_else(|error| {
            tracing::warn!(task_id = self.task.id, %error, "folder not recorded");
            Ok(FolderState::Intact)
        });
        let state =
            verdict.map_err(|state| ExecutorError::Temporary(self.describe_wait(source, state)))?;

        if state == FolderState::Replaced && is_folder(source).await {
            let remark = format!("{source} is another folder than at the last start");
            tracing::warn!(task_id = self.task.id, source, "task starts on a replaced folder");
            self.project_folders.add_remark(remark);
        }
        Ok(())
    }

    fn describe_wait(&self, source: &str, state: FolderState) -> String {
        let problem = if state == FolderState::Emptied {
            "which was replaced by an empty one: put it back"
        } else {
            "which was moved or deleted: put it back, or run `swarmctl up` in the new project folder"
        };
        let acceptance = match self.project_folders.names.borrow().get(source) {
            Some(name) => remedy::use_volume(name, &self.node.config.node_id).to_string(),
            None => "`swarmctl up`".to_owned(),
        };

        format!("waiting for {source}, {problem}; to start without its data, run {acceptance}")
    }

    /// Runs an operation on the started container, and meanwhile records when its empty folders get their first files.
    pub(crate) async fn watching_folders<T>(&self, operation: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            result = operation => result,
            () = Box::pin(self.watch_empty_folders()), if !self.written_sources().is_empty() => {
                unreachable!("the watch does not end")
            }
        }
    }

    async fn watch_empty_folders(&self) {
        let mut pause = FIRST_PAUSE;

        loop {
            sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);

            let has_started = *self.observation.has_started.borrow();
            if has_started && self.observe_project_folders().await {
                return pending().await;
            }
        }
    }

    /// Records the files that the container has written since the last look, or during its stop.
    pub(crate) async fn observe_folders_after_run(&self) {
        let has_started = *self.observation.has_started.borrow();
        if has_started {
            timeout(LAST_LOOK_TIMEOUT, Box::pin(self.observe_project_folders())).await.ok();
        }
    }

    /// Records which folders have files, and returns whether the watch can end. It goes on for a task without folders, because after
    /// an upgrade only a later assignment names them.
    async fn observe_project_folders(&self) -> bool {
        let sources = Vec::from_iter(self.project_folders.names.borrow().keys().cloned());
        let mut are_filled = !sources.is_empty();

        for source in sources {
            let found = look_at(&source).await.unwrap_or_default();
            let permission = self.task.fresh_start_time(&source);

            let observe =
                |places: &mut FolderPlaces| places.observe(Path::new(&source), found, permission);
            are_filled &= FolderPlaces::update(self.node.state_folder(), observe).unwrap_or(false);
        }
        are_filled
    }

    /// Returns the paths of this machine to which a container of a project can write.
    fn written_sources(&self) -> Vec<&str> {
        let is_local = matches!(self.node.config.engine, EngineAddress::Unix(_));
        let is_compose = self.task.is_of_project()
            || self.task.container().is_some_and(ContainerSpec::is_labelled_as_compose);
        let Some(container) = self.task.container().filter(|_| is_local && is_compose) else {
            return Vec::new();
        };

        let binds = container.mounts.iter().filter(|mount| mount.r#type() == Type::Bind);
        binds.filter(|mount| !mount.readonly).map(|mount| mount.source.as_str()).collect()
    }
}

async fn look_at(source: &str) -> std::io::Result<Option<FolderFacts>> {
    let path = PathBuf::from(source);
    spawn_blocking(move || FolderFacts::of(&path)).await?
}

async fn is_folder(source: &str) -> bool {
    tokio::fs::metadata(source).await.is_ok_and(|found| found.is_dir())
}
