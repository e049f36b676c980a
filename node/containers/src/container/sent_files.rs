//! What a container needs before its start of the files that `swarmctl up` has sent: the present version of writable
//! folders, and the right to read the others.

use std::{
    io::{self, Read},
    os::unix::fs::lchown,
    path::{Path, PathBuf},
};

use actors_agent::agent::traits::ExecutorError;
use bollard::{Docker, query_parameters::DownloadFromContainerOptionsBuilder};
use futures_util::{StreamExt, TryStreamExt};
use node_task_inputs::payloads::{PayloadFile, PayloadReference};
use protocol::project_path::FILE_NAME;
use walkdir::{WalkDir, os::unix::MetadataExt};

use super::TaskContainer;
use crate::{
    CALL_TIMEOUT, OPEN_FOLDERS_MAX,
    mounts::packed_files,
    observed_container::ObservedContainer,
    plan::ContainerPlan,
    sent_folder::{self, TaskWish},
};

/// The permission for all users to read a file.
const READ_BY_ALL: u32 = 0o004;

/// How much of the archive with an image's `/etc/passwd` is read.
const PASSWD_BYTES_MAX: usize = 1 << 20;

impl TaskContainer {
    /// Brings the task's version of each sent folder into its volume.
    pub(super) async fn update_sent_folders(&self) -> Result<(), ExecutorError> {
        // The job of a one-off run belongs to no project.
        let is_of_project = self.task.is_of_project();
        let service = self.task.service_annotations.as_ref().filter(|_| is_of_project);
        let restoration = self.task.facts().folder_restoration.filter(|_| is_of_project);

        let mut remarks = Vec::new();
        for fill in self.task.instructions().volume_fills() {
            // A deployer may name any volume in the instruction, but mount only some.
            let mut mounts = self.task.container().into_iter().flat_map(|spec| &spec.mounts);
            let Some(mount) = mounts.find(|mount| mount.source == fill.volume) else { continue };

            // A single file is data, so it is sent only into a new volume.
            if mount.project_part() == Some(FILE_NAME) {
                continue;
            }

            let wish = TaskWish {
                service: service.map(|service| service.name.clone()),
                image: fill.image.to_owned(),
                restoration: restoration.unwrap_or_default(),
            };
            let confinement = self.confinement().await?;
            remarks.extend(sent_folder::update(&self.node, fill.volume, wish, confinement).await?);
        }
        self.remarks.about_folders.borrow_mut().extend(remarks);
        Ok(())
    }

    /// Gives the sent files that not everyone may read to the user of the container. Their owner is a user of the
    /// machine that has sent them, which means nothing here. Their permissions stay, because some programs refuse a key
    /// that others can read.
    pub(super) async fn hand_over_private_files(
        &self,
        container: &ObservedContainer,
        plan: &ContainerPlan,
    ) -> Result<(), ExecutorError> {
        let folder = self.payload_folder();
        let sent = plan.payloads.iter().filter_map(|file| self.sent_content(&folder, file));
        let private = Vec::from_iter(sent.flat_map(|content| private_entries(&content)));
        if private.is_empty() {
            return Ok(());
        }

        // Root can read all files, and may hand them to the owner that they have.
        let Some(uid @ 1..) = self.user_id(container).await else { return Ok(()) };
        let owner = self.confinement().await?.host_owner(uid.into(), 0);
        for path in private {
            if let Err(error) = lchown(&path, Some(owner.uid), None) {
                tracing::warn!(task_id = self.task.id, %error, "sent file keeps its owner");
            }
        }
        Ok(())
    }

    /// Returns what the container mounts for a secret that carries a sent file or folder.
    fn sent_content(&self, folder: &Path, file: &PayloadFile) -> Option<PathBuf> {
        let path = folder.join(&file.path);
        if self.task.instructions().is_packed(&file.target) {
            return Some(packed_files::content_of(&path));
        }

        let PayloadReference::Secret { id, .. } = &file.reference else { return None };
        let annotations = self.payloads.secret(&self.task.id, id)?.spec?.annotations?;
        annotations.is_sent_file().then_some(path)
    }

    /// Returns the number of the container's user. For a name, it is read from the image.
    pub(super) async fn user_id(&self, container: &ObservedContainer) -> Option<u32> {
        let user = container.user.split(':').next().filter(|user| !user.is_empty())?;
        if let Ok(number) = user.parse() {
            return Some(number);
        }

        let download = async |docker: Docker| {
            let options = DownloadFromContainerOptionsBuilder::new().path("/etc/passwd").build();
            let mut parts = docker
                .download_from_container(&container.status.container_id, Some(options))
                .boxed();

            let mut archive = Vec::new();
            while archive.len() < PASSWD_BYTES_MAX
                && let Some(part) = parts.try_next().await?
            {
                archive.extend_from_slice(&part);
            }
            Ok(archive)
        };
        let archive = self.node.engine.call(CALL_TIMEOUT, download).await.ok()?;
        find_user(&only_text(&archive).ok()?, user)
    }
}

/// Returns the files and folders at and below a path that not all users may read.
fn private_entries(top: &Path) -> Vec<PathBuf> {
    let entries = WalkDir::new(top).max_open(OPEN_FOLDERS_MAX).into_iter().flatten();
    let private =
        entries.filter(|entry| entry.metadata().is_ok_and(|found| found.mode() & READ_BY_ALL == 0));
    private.map(walkdir::DirEntry::into_path).collect()
}

/// Returns the text of the first file in a tar archive.
fn only_text(archive: &[u8]) -> io::Result<String> {
    let mut text = String::new();
    if let Some(entry) = tar::Archive::new(archive).entries()?.next() {
        entry?.read_to_string(&mut text)?;
    }
    Ok(text)
}

/// Returns the number of a user from the text of `/etc/passwd`.
fn find_user(passwd: &str, name: &str) -> Option<u32> {
    let line = passwd.lines().find(|line| line.split(':').next() == Some(name))?;
    line.split(':').nth(2)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn user_is_found_by_its_whole_name() {
        let passwd = "root:x:0:0::/:/bin/sh\napplication:x:7:7\napp:x:1000:1000";

        assert_eq!(["app", "ap"].map(|name| find_user(passwd, name)), [Some(1000), None]);
    }

    proptest! {
        #[test]
        fn no_passwd_file_panics(archive: Vec<u8>, text in "[a:0-9\n]{0,30}") {
            only_text(&archive).ok();
            find_user(&text, "a");
        }
    }
}
