//! Finds the files whose journals would be lost with their container.

use std::{collections::BTreeMap, path::Path, time::SystemTime};

use actors_agent::agent::traits::ExecutorError;
use protocol::{
    local_volume::is_system_path,
    project_path::FILE_NAME,
    wire::{ContainerSpec, Mount, mount::Type},
};
use tokio::task::spawn_blocking;

use crate::{
    container::TaskContainer,
    engine::EngineAddress,
    mounts::{journal_folder::JOURNAL_ENDINGS, journals::JournaledFile},
    sent_folder::parts::ReachableVolume,
};

/// A writable file that the container mounts without its folder.
pub(super) struct SingleFile {
    pub(super) file: JournaledFile,
    /// The path in the container.
    pub(super) target: String,
}

impl SingleFile {
    /// Whether the file no longer has the content to which a container's journal belongs. `times` is the record of that container.
    pub(super) fn has_changed_since(&self, times: &BTreeMap<String, SystemTime>) -> bool {
        times.get(&self.target).is_some_and(|time_at_exit| !self.file.has_content_of(*time_at_exit))
    }

    pub(super) fn forget_journals(&self) {
        if let Err(error) = self.file.forget_journals() {
            tracing::warn!(path = self.target, %error, "saved journal not deleted");
        }
    }
}

impl TaskContainer {
    /// Returns the single files to which the mounts of the task lead now.
    pub(super) async fn single_files(&self) -> Result<Vec<SingleFile>, ExecutorError> {
        let mut files = Vec::new();

        // A run is no service of its project, but works on the same files.
        let is_run_of_project =
            self.task.container().is_some_and(ContainerSpec::is_labelled_as_compose);
        let has_project_files = self.task.is_of_project() || is_run_of_project;
        let Some(spec) = self.task.spec.as_ref().filter(|_| has_project_files) else {
            return Ok(files);
        };

        for mount in spec.container().into_iter().flat_map(|container| &container.mounts) {
            // A journal lies in a mount if the folder is mounted, or the journal itself.
            let mut journals =
                JOURNAL_ENDINGS.iter().map(|ending| format!("{}{ending}", mount.target));
            let has_mounted_journal = journals.any(|journal| spec.mount_around(&journal).is_some());
            if mount.readonly || has_mounted_journal || mount.is_named_like_configuration() {
                continue;
            }

            if let Some(file) = self.journaled_file(mount).await? {
                files.push(SingleFile { file, target: mount.target.clone() });
            }
        }
        Ok(files)
    }

    /// Returns the source of a mount if it is a single file that this daemon can reach.
    async fn journaled_file(&self, mount: &Mount) -> Result<Option<JournaledFile>, ExecutorError> {
        if mount.project_part() == Some(FILE_NAME) {
            let volume = ReachableVolume::find(&self.node, &mount.source).await?;
            return Ok(volume.map(|volume| JournaledFile::in_folder(&volume.data_path())));
        }

        let is_local = matches!(self.node.config.engine, EngineAddress::Unix(_));
        if !is_local || mount.r#type() != Type::Bind || is_system_path(&mount.source) {
            return Ok(None);
        }

        let source = mount.source.clone();
        let store = self.node.journal_store();
        let found = spawn_blocking(move || JournaledFile::on_node(Path::new(&source), &store));
        Ok(found.await.unwrap_or_default())
    }
}
