//! A destination of backups: its marker, and the way of rclone to it.

use std::{process::Stdio, time::Duration};

use backup::Location;
use protocol::swarm::{BackupKeys, BackupMarker};
use serde::{Deserialize, Serialize};
use tokio::{io::AsyncWriteExt, time::timeout};

use crate::{
    error::{Cause, Error},
    process::Launch,
    programs::Programs,
    remote::{self, NO_BUCKET_CREATION},
    transcript::Program,
};

const MARKER_FILE: &str = "swarm-backups.json";

/// How long the reading or writing of a small file may take, with the connection and the login.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(18);

/// The exit code of rclone for a folder or a bucket that does not exist.
pub(crate) const EXIT_NO_FOLDER: i32 = 3;

#[derive(Serialize, Deserialize)]
struct MarkerFile {
    cluster_id: String,
    writer_id: String,
    key_check: String,
}

/// The folder with the marker and the repositories.
#[derive(Clone)]
pub struct Destination {
    pub(crate) programs: Programs,
    pub(crate) location: Location,
    pub(crate) keys: BackupKeys,
}

impl Destination {
    pub fn new(programs: Programs, keys: BackupKeys) -> Result<Self, Error> {
        let location = keys.destination.parse::<Location>();
        let location = location.map_err(|error| Error::Other(error.to_string()))?;

        Ok(Self { programs, location, keys })
    }

    /// Returns `None` if the destination answers, and has no marker.
    pub async fn read_marker(&self) -> Result<Option<BackupMarker>, Error> {
        let Some(content) = self.read_small_file(&self.location, MARKER_FILE).await? else {
            return Ok(None);
        };

        let MarkerFile { cluster_id, writer_id, key_check } = serde_json::from_slice(&content)
            .map_err(|_| {
                Error::Other(format!(
                    "{MARKER_FILE} at the destination is damaged: delete it, and run `swarmctl \
                     backup init` again"
                ))
            })?;
        Ok(Some(BackupMarker { cluster_id, writer_id, key_check }))
    }

    /// Creates the folder or the bucket if necessary.
    pub async fn write_marker(&self, marker: &BackupMarker) -> Result<(), Error> {
        let BackupMarker { cluster_id, writer_id, key_check } = marker.clone();
        let file = MarkerFile { cluster_id, writer_id, key_check };
        let content = serde_json::to_vec_pretty(&file).expect("texts can be written as JSON");

        in_time(async {
            match self.upload_marker(&content, BucketCreation::Skip).await {
                Err(Error::Known(Cause::NoBucket)) => {
                    self.upload_marker(&content, BucketCreation::Try).await
                }
                uploaded => uploaded,
            }
        })
        .await
    }

    async fn upload_marker(&self, content: &[u8], creation: BucketCreation) -> Result<(), Error> {
        let mut launch = self.rclone()?;
        launch.command.arg("rcat").arg(remote::name(&self.location.join(MARKER_FILE)));
        if creation == BucketCreation::Try {
            launch.command.env_remove(NO_BUCKET_CREATION);
        }
        launch.command.stdin(Stdio::piped());

        // The pipe has room for a marker. If rclone has ended already, its message says why.
        let mut process = launch.start()?;
        process.input.as_mut().expect("it is piped").write_all(content).await.ok();
        process.finish().await?.successful().map(drop)
    }

    /// Returns `None` if the file is missing or empty. It is found through a listing, because rclone takes any failure of a
    /// direct request to S3 for its absence.
    pub(crate) async fn read_small_file(
        &self,
        folder: &Location,
        name: &str,
    ) -> Result<Option<Vec<u8>>, Error> {
        let mut launch = self.rclone()?;
        launch.command.args(["cat", "--max-depth=1", "--max-size=64K"]);
        launch.command.arg(format!("--include=/{name}")).arg(remote::name(folder));

        Ok(Some(read_folder(launch).await?).filter(|content| !content.is_empty()))
    }

    /// Lists the files in a folder, which need not exist. It fails as quickly as [`Self::read_marker`].
    pub(crate) async fn file_names(&self, folder: &Location) -> Result<Vec<String>, Error> {
        let mut launch = self.rclone()?;
        launch.command.args(["lsf", "--files-only"]).arg(remote::name(folder));

        let listing = read_folder(launch).await?;
        Ok(String::from_utf8_lossy(&listing).lines().map(str::to_owned).collect())
    }

    pub(crate) fn rclone(&self) -> Result<Launch, Error> {
        let mut launch = self.programs.launch(Program::Rclone, &self.programs.workspace()?);

        self.configure(&mut launch)?;
        Ok(launch)
    }

    pub(crate) fn configure(&self, launch: &mut Launch) -> Result<(), Error> {
        remote::configure(&mut launch.command, &launch.workspace, &self.location, &self.keys)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum BucketCreation {
    Skip,
    Try,
}

/// Runs a command of rclone on a folder, and returns its output. That is empty if the folder or its bucket does not exist.
async fn read_folder(launch: Launch) -> Result<Vec<u8>, Error> {
    match in_time(launch.run()).await {
        Ok(finished) if finished.status.code() == Some(EXIT_NO_FOLDER) => Ok(Vec::new()),
        Ok(finished) => finished.successful(),
        Err(Error::Known(Cause::NoBucket)) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

async fn in_time<T>(call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    timeout(ANSWER_TIMEOUT, Box::pin(call)).await.map_err(|_| Cause::Timeout)?
}
