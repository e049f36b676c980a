//! Removes the files that an interrupted upload has left half written.
//!
//! rclone writes to a folder or an SFTP server in place, and a node cannot delete what it has begun. After a full disk or a
//! crash, one cut-off index would stop every backup and restore of its repository. A cut-off file of data does no harm,
//! because no index names it, and `restic prune` deletes it.

use std::{cmp::Reverse, fs};

use backup::Location;
use serde::Deserialize;

use crate::{
    destination::EXIT_NO_FOLDER,
    error::Error,
    process::Launch,
    remote,
    repository::Repository,
    snapshot::{is_id, milliseconds},
};

/// How many of the newest files are verified. No backup succeeds after a damaged index, so that stays among them.
const VERIFIED_FILES_MAX: usize = 8;

const FILE_LIST: &str = "files";

/// An element of `rclone lsjson`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListedFile {
    path: String,
    size: u64,
    mod_time: String,
}

impl Repository {
    /// Deletes a key and a configuration with which `restic init` has not finished, and which would stop the next one.
    pub(crate) async fn remove_unfinished_start(&self) -> Result<(), Error> {
        let files = self.list("{config,keys/*,index/*,snapshots/*}").await?;

        let is_of_start = |file: &ListedFile| {
            file.path.starts_with("keys/") || (file.path == "config" && file.size == 0)
        };
        if files.is_empty() || !files.iter().all(is_of_start) {
            return Ok(());
        }
        self.delete(&Vec::from_iter(files.into_iter().map(|file| file.path))).await
    }

    /// Deletes the cut-off indexes and snapshots, unless a process of restic may still be writing them.
    pub(crate) async fn remove_unfinished_files(&self) -> Result<(), Error> {
        // An object of S3 appears only when it is complete.
        if matches!(self.location, Location::S3(_)) {
            return Ok(());
        }

        let mut files = self.list("{index,snapshots}/*").await?;
        files.sort_by_key(|file| Reverse(milliseconds(&file.mod_time)));
        let newest = files.into_iter().take(VERIFIED_FILES_MAX).map(|file| file.path);

        let suspects = self.damaged_among(&Vec::from_iter(newest)).await?;
        // restic ignores an empty lock, which a full disk can leave.
        if suspects.is_empty() || self.list("locks/*").await?.iter().any(|lock| lock.size > 0) {
            return Ok(());
        }

        // Their writer may have finished just before the locks were listed.
        self.delete(&self.damaged_among(&suspects).await?).await
    }

    async fn list(&self, pattern: &str) -> Result<Vec<ListedFile>, Error> {
        let mut launch = self.destination.rclone()?;
        launch.command.args([
            "lsjson",
            "--recursive",
            "--max-depth=2",
            "--files-only",
            "--no-mimetype",
        ]);
        launch.command.arg(format!("--include=/{pattern}")).arg(remote::name(&self.location));

        let finished = launch.run().await?;
        if finished.status.code() == Some(EXIT_NO_FOLDER) {
            return Ok(Vec::new());
        }
        serde_json::from_slice(&finished.successful()?)
            .map_err(|_| Error::Other("cannot read a listing of rclone".to_owned()))
    }

    /// Returns the files whose content does not have the hash that is their name.
    async fn damaged_among(&self, paths: &[String]) -> Result<Vec<String>, Error> {
        if paths.is_empty() {
            return Ok(Vec::new());
        }

        let launch = self.rclone_on(&["hashsum", "sha256", "--download"], paths)?;
        let output = launch.run().await?.successful()?;

        let mut damaged = Vec::new();
        for line in String::from_utf8_lossy(&output).lines() {
            if let Some((hash, path)) = line.split_once("  ")
                && is_id(hash)
                && !path.ends_with(hash)
            {
                damaged.push(path.to_owned());
            }
        }
        Ok(damaged)
    }

    async fn delete(&self, paths: &[String]) -> Result<(), Error> {
        if paths.is_empty() {
            return Ok(());
        }

        tracing::warn!(location = %self.location, ?paths, "deleting the files of an interrupted upload");
        self.rclone_on(&["delete"], paths)?.run().await?.successful().map(drop)
    }

    /// Prepares a command for some files of the repository.
    fn rclone_on(&self, command: &[&str], paths: &[String]) -> Result<Launch, Error> {
        let mut launch = self.destination.rclone()?;

        let list = launch.workspace.path().join(FILE_LIST);
        fs::write(&list, paths.join("\n")).map_err(|error| Error::of_file(&list, &error))?;
        launch.command.args(command).args([
            "--checkers=1",
            "--transfers=1",
            "--files-from-raw",
            FILE_LIST,
        ]);
        launch.command.arg(remote::name(&self.location));
        Ok(launch)
    }
}
