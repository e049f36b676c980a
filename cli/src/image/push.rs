//! Stores an image in the cluster: checks that a node has its platform, sends the blobs that the leader lacks, and
//! resumes after interruptions.

use std::{cell::Cell, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::{
    swarm::{ImageRequest, StoredImage},
    wire::{Node, Platform},
};
use swarm_client::{Client, Error};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};
use tonic::Code;

use super::{
    archive::{ArchivedBlob, ImageArchive, damaged},
    upload::BlobUpload,
};
use crate::text::{self, human};

/// How many blobs are sent at once.
const UPLOADS_MAX: usize = 4;

/// The minimum time between two lines about the progress of a push.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// How often a push begins again, and after what time. Another client may be sending the same layer.
const RESTARTS_MAX: u32 = 600;
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// How many restarts pass between two lines about their reason.
const RESTARTS_PER_REPORT: u32 = 10;

/// How long a command waits for the first node of a new cluster to describe itself, and how often it asks.
const DESCRIPTION_TIMEOUT: Duration = Duration::from_secs(15);
const DESCRIPTION_INTERVAL: Duration = Duration::from_millis(100);

/// Runs slow work on another thread, so that the connection to the manager can still answer pings.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    spawn_blocking(work).await.map_err(|error| Error::Failed(error.to_string()))?
}

/// Returns a platform as builders and users write it, such as `linux/amd64`.
pub(crate) fn platform_name(platform: &Platform) -> String {
    format!("{}/{}", platform.os, platform.architecture)
}

/// Returns the platform of a node as images name it. Nodes report the kernel's name of their architecture.
pub(crate) fn platform_of(node: &Node) -> Option<Platform> {
    let reported = node.description.as_ref()?.platform.as_ref()?;
    let architecture = match reported.architecture.as_str() {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "armv6l" | "armv7l" => "arm",
        other => other,
    };
    Some(Platform { os: reported.os.clone(), architecture: architecture.to_owned() })
}

/// Returns all nodes once one of them has a platform, or the wait is over. A new cluster answers a moment before its
/// first node has described itself.
async fn described_nodes(client: &mut Client) -> Result<Vec<Node>, Error> {
    let deadline = Instant::now() + DESCRIPTION_TIMEOUT;
    loop {
        let nodes = client.all_nodes().await?;
        if nodes.iter().any(|node| platform_of(node).is_some()) || Instant::now() >= deadline {
            return Ok(nodes);
        }
        sleep(DESCRIPTION_INTERVAL).await;
    }
}

/// What pushes need to know about the cluster.
pub(crate) struct Pusher {
    pub(crate) nodes: Vec<Node>,
    pub(crate) stored: Vec<StoredImage>,
    /// The default platform of images. It is that of the oldest node, so that it does not change when others join.
    pub(crate) platform: Platform,
    pub(crate) is_quiet: bool,
    /// The project for which the images are pushed, if there is one.
    pub(crate) projects: Vec<String>,
}

impl Pusher {
    /// Reads the images and nodes of the cluster, once for all pushes of a command. The default platform of images
    /// is that of the oldest node, so that it does not change when other nodes join.
    pub(crate) async fn new(
        client: &mut Client,
        project: &str,
        is_quiet: bool,
    ) -> Result<Self, Error> {
        let stored = client.stored_images(ImageRequest::default()).await?.images;
        let mut nodes = described_nodes(client).await?;

        nodes.sort_by_key(|node| {
            let created = node.meta?.created_at?;
            Some((created.seconds, created.nanos))
        });
        let platform = nodes.iter().find_map(platform_of).ok_or_else(|| {
            Error::Failed("no node has reported its platform yet: try again".to_owned())
        })?;
        let projects = if project.is_empty() { Vec::new() } else { vec![project.to_owned()] };
        Ok(Self { nodes, stored, platform, is_quiet, projects })
    }

    /// Stores an image in the cluster, and reports how much of it had to be sent.
    pub(crate) async fn push(
        &self,
        client: &mut Client,
        name: &str,
        tag: Option<&str>,
        archive: &ImageArchive,
    ) -> Result<StoredImage, Error> {
        self.check_platform(name, &archive.platform)?;

        let image = StoredImage {
            name: name.to_owned(),
            tags: Vec::from_iter(tag.map(str::to_owned)),
            blobs: archive.blobs.iter().map(ArchivedBlob::description).collect(),
            platform: Some(archive.platform.clone()),
            volumes: Some(archive.volumes.clone()),
            projects: self.projects.clone(),
            ..Default::default()
        };
        let push = ImagePush { pusher: self, image, archive, sent_bytes: Cell::new(0) };
        let stored = push.run(client).await?;

        let sent = size(push.sent_bytes.get());
        self.report(format!("Pushed {name}: sent {sent} of {}", size(stored.bytes())));
        Ok(stored)
    }

    /// Refuses an image that no node could run. WebAssembly runs on any platform.
    fn check_platform(&self, name: &str, platform: &Platform) -> Result<(), Error> {
        let mut of_nodes = self.nodes.iter().filter_map(platform_of);
        if platform.os == "wasi" || of_nodes.any(|of_node| of_node == *platform) {
            return Ok(());
        }

        let own = platform_name(platform);
        let wanted = platform_name(&self.platform);
        Err(Error::Failed(format!(
            "image {name} is for {own}, which no node has: build or pull it for {wanted}"
        )))
    }

    /// Shows a line of progress, unless the user has given `--quiet`.
    pub(crate) fn report(&self, line: String) {
        if !self.is_quiet {
            text::report_line(line);
        }
    }
}

/// The push of one image.
struct ImagePush<'p> {
    pusher: &'p Pusher,
    image: StoredImage,
    archive: &'p ImageArchive,
    /// The uncompressed bytes that all uploads of all attempts have sent.
    sent_bytes: Cell<u64>,
}

impl ImagePush<'_> {
    /// Pushes the image. It resumes after a lost connection or leader, and after the leader has aborted an
    /// attempt, for example because another client is sending the same layer.
    async fn run(&self, client: &mut Client) -> Result<StoredImage, Error> {
        let mut restarts = 0;
        loop {
            match client.until_answered(async |client| self.attempt(client).await).await {
                Err(error) if error.has_code(Code::Aborted) && restarts < RESTARTS_MAX => {
                    // Reports begin with the second restart, so that a brief conflict stays silent.
                    if restarts % RESTARTS_PER_REPORT == 1 {
                        self.pusher.report(format!("Pushing {}: {error}", self.image.name));
                    }
                    restarts += 1;
                    sleep(RESTART_DELAY).await;
                }
                // The data of a blob does not match the digest that the archive gives for it.
                Err(error) if error.has_code(Code::DataLoss) => return Err(damaged(error)),
                outcome => return outcome,
            }
        }
    }

    /// Sends the blobs that the leader lacks, several at once, and then asks the leader to store the image. The
    /// reported total includes what earlier attempts have sent. It is a lower bound, because compressed layers grow
    /// when they are unpacked.
    async fn attempt(&self, client: &Client) -> Result<StoredImage, Error> {
        let uploads = self.begin(client).await?;
        let remaining_bytes: u64 = uploads.iter().map(BlobUpload::remaining_bytes_min).sum();
        let total_min = self.sent_bytes.get() + remaining_bytes;

        let name = &self.image.name;
        let reported_at = Cell::new(Instant::now());
        let on_progress = |bytes| {
            self.sent_bytes.update(|sent| sent + bytes);
            if reported_at.get().elapsed() >= PROGRESS_INTERVAL {
                reported_at.set(Instant::now());
                let progress = describe_progress(self.sent_bytes.get(), total_min);
                self.pusher.report(format!("Pushing {name}: {progress}"));
            }
        };

        let sending = stream::iter(uploads).map(|upload| upload.send(client, on_progress));
        sending.buffer_unordered(UPLOADS_MAX).try_collect::<()>().await?;
        Ok(client.images().commit_push(self.image.clone()).await?.into_inner())
    }

    /// Announces the image to the leader, and returns an upload for each blob that the leader lacks. Each upload
    /// resumes after the bytes that the leader already has.
    async fn begin(&self, client: &Client) -> Result<Vec<BlobUpload>, Error> {
        let missing = client.images().begin_push(self.image.clone()).await?.into_inner().blobs;
        // Compression pays only over a network.
        let is_deflated = !client.is_local();

        let uploads = missing.iter().filter_map(|partial| {
            let blob = self.archive.blobs.iter().find(|blob| blob.digest == partial.digest)?;
            Some(BlobUpload { blob: blob.clone(), offset: partial.bytes, is_deflated })
        });
        Ok(uploads.collect())
    }
}

/// Formats a number of bytes for people.
pub(super) fn size(bytes: u64) -> String {
    human::bytes(bytes as i64)
}

/// Says how much is sent. The total is left out once it has turned out too low.
fn describe_progress(sent_bytes: u64, total_min: u64) -> String {
    let sent = size(sent_bytes);

    if sent_bytes < total_min {
        format!("{sent} of at least {}", size(total_min))
    } else {
        format!("{sent} so far")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_never_exceeds_its_total() {
        assert_eq!(describe_progress(10 << 20, 31 << 20), "10 MiB of at least 31 MiB");
        assert_eq!(describe_progress(66 << 20, 31 << 20), "66 MiB so far");
    }
}
