//! `swarm.v1.Backups`: streams all objects of one view, and on request the blobs of images. Only the leader answers
//! that service. `swarm.v1.LocalManager` uses the same code to back up any manager's own store.

use std::{collections::BTreeSet, iter, sync::Arc, time::Duration};

use actors_runtime::environment::Clock;
use actors_state::store::View;
use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use node_images::{BlobStore, PartStream, blocking};
use node_os::blocking::spawn_blocking;
use node_transport::identity::Identity;
use prost_types::Timestamp;
use protocol::{
    objects::Kind,
    swarm::{BackupHeader, BackupPart, ExportRequest, StoredImage, backups_server::Backups},
};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::{
    RaftReader, ShutdownSignal,
    status::not_leader,
    streams::{ResponseStream, until_shutdown},
};

/// The size from which a part is sent. One object can add 1.5 MiB.
const PART_BYTES: usize = 256 << 10;

/// How many backups may be in progress. Each keeps the objects of its view in memory.
const BACKUPS_MAX: usize = 2;

/// How long a client may take for one part.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Reads the identity of this node from its files. It blocks.
pub type ReadIdentity = Arc<dyn Fn() -> anyhow::Result<Identity> + Send + Sync>;

/// Serves backups.
#[derive(Clone)]
pub struct BackupService {
    leadership: RaftReader,
    identity: ReadIdentity,
    clock: Arc<dyn Clock>,
    running: Arc<Semaphore>,
    blobs: Option<BlobStore>,
    end: ShutdownSignal,
}

impl BackupService {
    /// All streams end with `end`.
    pub fn new(
        leadership: RaftReader,
        identity: ReadIdentity,
        clock: Arc<dyn Clock>,
        end: ShutdownSignal,
    ) -> Self {
        Self {
            leadership,
            identity,
            clock,
            running: Semaphore::new(BACKUPS_MAX).into(),
            blobs: None,
            end,
        }
    }

    /// Lets backups include the blobs of the cluster's images.
    pub fn with_blobs(self, blobs: BlobStore) -> Self {
        Self { blobs: Some(blobs), ..self }
    }
}

#[tonic::async_trait]
impl Backups for BackupService {
    type ExportStream = ResponseStream<BackupPart>;

    async fn export(
        &self,
        request: Request<ExportRequest>,
    ) -> Result<Response<Self::ExportStream>, Status> {
        let view = self.leadership.linearizable_view().await.map_err(not_leader)?;
        self.stream(view, ViewSource::Leader, request.into_inner()).await
    }
}

/// Where the view of a backup comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ViewSource {
    /// The view has every committed write.
    Leader,
    /// The view is that of any manager, and may lack the last writes.
    LocalStore,
}

/// The blobs of images that go into a backup.
struct BackupBlobs {
    readers: Vec<PartStream>,
    /// How many blobs of the view's images are left out.
    missing_count: usize,
}

impl BackupService {
    /// Reads this manager's certificate and key from its disk.
    pub(super) async fn identity(&self) -> Result<Identity, Status> {
        let read = self.identity.clone();
        let identity =
            spawn_blocking(move || read()).await.unwrap_or_else(|error| Err(error.into()));
        identity.map_err(|error| Status::internal(format!("{error:#}")))
    }

    /// Streams a backup of a view: the header, the objects, and then the blobs of images.
    pub(super) async fn stream(
        &self,
        view: View,
        source: ViewSource,
        request: ExportRequest,
    ) -> Result<Response<ResponseStream<BackupPart>>, Status> {
        let permit = self.running.clone().try_acquire_owned().map_err(|_| {
            Status::resource_exhausted(format!(
                "{BACKUPS_MAX} backups are in progress: try again later"
            ))
        })?;
        // The identity is read after the view, because a certificate that is newer than the view
        // still verifies against the view's root.
        let identity = self.identity().await?;
        if view.default_cluster().is_none() {
            return Err(Status::unavailable("the cluster is not created yet: try again"));
        }

        let blobs = self.find_blobs(&view, &request).await?;
        let header = BackupHeader {
            blob_count: blobs.readers.len() as u64,
            missing_blob_count: blobs.missing_count as u64,
            may_be_behind: source == ViewSource::LocalStore,
            ..backup_header(&identity, &view, self.clock.now())
        };
        let mut all = backup_parts(header, view, blobs.readers);

        let (sender, parts) = mpsc::channel(1);
        // A separate task sends the parts and gives up if the client stops reading, so that the client cannot
        // keep the permit for ever. The counts in the header tell the client that its backup is incomplete.
        #[expect(clippy::disallowed_methods, reason = "it ends with its call")]
        tokio::spawn(async move {
            let _held = permit;
            while let Some(part) = all.next().await {
                if sender.send_timeout(part, READ_TIMEOUT).await.is_err() {
                    break;
                }
            }
        });
        Ok(until_shutdown(ReceiverStream::new(parts), self.end.clone()))
    }

    /// Returns a reader for each image blob that goes into a backup. A blob counts as missing if
    /// this manager lacks it, or if the request does not ask for images.
    async fn find_blobs(
        &self,
        view: &View,
        request: &ExportRequest,
    ) -> Result<BackupBlobs, Status> {
        let digests = image_digests(view);
        let count = digests.len();

        let store = match &self.blobs {
            Some(store) if request.with_images => store.clone(),
            Some(_) | None => return Ok(BackupBlobs { readers: Vec::new(), missing_count: count }),
        };

        blocking(move || {
            let present = digests.into_iter().filter(|digest| store.size(digest).is_some());
            let readers = Vec::from_iter(present.map(|digest| store.read(digest, 0)));
            Ok(BackupBlobs { missing_count: count - readers.len(), readers })
        })
        .await
    }
}

/// Returns the digests of the blobs that the images of a view consist of.
pub fn image_digests(view: &View) -> BTreeSet<String> {
    let blobs = view.all_states::<StoredImage>().flat_map(|image| image.blobs);
    blobs.map(|blob| blob.digest).collect()
}

/// Returns the header of the leader's backup of a view, without images.
pub fn backup_header(identity: &Identity, view: &View, now: Timestamp) -> BackupHeader {
    BackupHeader {
        blob_count: 0,
        missing_blob_count: image_digests(view).len() as u64,
        cluster_id: identity.cluster_id().to_string(),
        index: view.index(),
        may_be_behind: false,
        created_at: Some(now),
        object_count: Kind::ALL.iter().map(|kind| view.count(*kind) as u64).sum(),
        certificate: identity.chain.pem().into(),
        private_key: identity.key_file.key.secret_pkcs8_der().to_vec().into(),
    }
}

/// Returns the parts with the header and the objects. Each is encoded only when it is needed. Objects are gathered up to
/// about `PART_BYTES`, so that a small object does not cost a message of its own.
pub fn object_parts(header: BackupHeader, view: View) -> impl Iterator<Item = BackupPart> + Send {
    let first = BackupPart { header: Some(header), ..BackupPart::default() };

    let mut fields = view.encode_fields();
    let objects = iter::from_fn(move || {
        let mut objects = fields.next()?;
        while objects.len() < PART_BYTES
            && let Some(field) = fields.next()
        {
            objects.extend(field);
        }
        Some(BackupPart { objects: objects.into(), ..BackupPart::default() })
    });

    iter::once(first).chain(objects)
}

/// Returns all parts of a backup in order. A blob is read only when it is needed.
fn backup_parts(
    header: BackupHeader,
    view: View,
    blobs: Vec<PartStream>,
) -> BoxStream<'static, Result<BackupPart, Status>> {
    let blobs = stream::iter(blobs)
        .flatten()
        .map_ok(|part| BackupPart { blob: Some(part), ..BackupPart::default() });

    stream::iter(object_parts(header, view).map(Ok)).chain(blobs).boxed()
}
