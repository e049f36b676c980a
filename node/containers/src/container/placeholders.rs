//! Lets the engine reach the files of a container whose task has ended.
//!
//! The engine mounts all sources of a container before it copies a file. The end of a task deletes some of them: its
//! secrets, its `hosts` and its socket. Empty *placeholders* stand in for these while a copy lasts.

use std::{
    cell::Cell,
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use actors_agent::agent::traits::ExecutorError;

use super::TaskContainer;
use crate::{
    engine::answers::{self, items, text},
    mounts::packed_files,
    read,
};

/// The mode of the folders around placeholders, which is that of the folders around secrets.
const FOLDER_MODE: u32 = 0o700;

/// How many copies need the placeholders of one container.
#[derive(Default)]
pub(super) struct PlaceholderUsers {
    count: Cell<usize>,
}

/// Keeps the placeholders of a container until it is dropped.
pub(super) struct PlaceholderGuard<'c> {
    container: &'c TaskContainer,
}

impl Drop for PlaceholderGuard<'_> {
    fn drop(&mut self) {
        let container = self.container;
        let users = &container.placeholder_users.count;
        users.set(users.get() - 1);

        // A successor has deleted the placeholders, and has written the real files.
        if users.get() == 0 && !container.has_successor() {
            container.delete_own_files(&container.creator());
        }
    }
}

impl TaskContainer {
    /// Creates the placeholders if the task has ended. The container of any other task has its real files.
    pub(super) async fn provide_placeholders(
        &self,
        container_id: &str,
    ) -> Result<Option<PlaceholderGuard<'_>>, ExecutorError> {
        if !self.runs.has_task_ended() {
            return Ok(None);
        }

        let target = format!("/containers/{container_id}/json");
        let inspected = read(&self.node.engine, |docker| answers::get(docker, &target)).await?;

        // Nothing is awaited from here on, so no takeover can come between this check and the files.
        if self.has_successor() {
            return Err(ExecutorError::not_running());
        }
        let users = &self.placeholder_users.count;
        users.set(users.get() + 1);
        let guard = PlaceholderGuard { container: self };

        let sources = items(&inspected["Mounts"]).map(|mount| Path::new(text(&mount["Source"])));
        for source in sources.filter(|source| self.is_own_file(source) && !source.exists()) {
            self.create_placeholder(source).map_err(|error| {
                ExecutorError::Failed(format!("cannot create {}: {error}", source.display()))
            })?;
        }
        Ok(Some(guard))
    }

    /// Whether the end of the task deletes the source of a mount.
    fn is_own_file(&self, source: &Path) -> bool {
        let hosts = self.node.records.hosts_path(&self.creator());

        source.starts_with(self.payload_folder())
            || source.file_name() == hosts.file_name()
            || self.api_socket().path().as_deref() == Some(source)
    }

    /// Creates an empty folder if the original was recorded as a folder, and otherwise an empty file.
    fn create_placeholder(&self, source: &Path) -> io::Result<()> {
        let create_folder =
            |path: &Path| DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(path);

        let listed = fs::read_to_string(self.folder_list_path()).unwrap_or_default();
        if listed.lines().any(|folder| Path::new(folder) == source) {
            return create_folder(source);
        }

        create_folder(source.parent().ok_or(io::ErrorKind::InvalidInput)?)?;
        File::create(source).map(drop)
    }

    /// Records which secrets of the container are folders, because a placeholder must have the type of its original.
    pub(super) fn record_payload_folders(&self) {
        let payloads = fs::read_dir(self.payload_folder()).into_iter().flatten().flatten();
        let mut list = String::new();

        for payload in payloads.filter(|entry| entry.path().is_file()) {
            let content = packed_files::content_of(&payload.path());
            if content.is_dir() {
                list += &format!("{}\n", content.display());
            }
        }

        if !list.is_empty()
            && let Err(error) = fs::write(self.folder_list_path(), list)
        {
            tracing::warn!(task_id = self.task.id, %error, "folders of a container not recorded");
        }
    }

    fn folder_list_path(&self) -> PathBuf {
        self.node.records.payload_folders_path(&self.creator())
    }
}
