//! Gets images and blobs from whichever manager has them: as a stream for a node's engine, or as a copy for another
//! manager's store. A blob is a layer or the configuration of an image.

use std::{
    convert::Infallible,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{StreamExt, future::BoxFuture, stream};
use protocol::swarm::{
    BlobPart, FetchBlobRequest, ImageRequest, StoredImage,
    cluster_images_client::ClusterImagesClient,
};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status, Streaming, body::Body};
use tower::util::BoxCloneSyncService;

use crate::{
    reader::PartStream,
    store::{BlobStore, blocking},
    writer::BlobWriter,
};

/// How long a manager may take for an answer or a part, before the next one is asked.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// How often a copy looks whether another transfer of its blob has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The services of a manager.
pub type ManagerCalls = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Infallible>;

/// A connection that is opened when it is awaited. Nothing else uses it, so no heartbeat waits behind a layer.
pub type ManagerDial = BoxFuture<'static, Result<ManagerCalls, Status>>;

/// The managers. Clones share which one has answered last.
#[derive(Clone)]
pub struct ImageSources {
    managers: Arc<dyn Fn() -> Vec<ManagerDial> + Send + Sync>,
    /// The position of the manager that has answered last. It is asked first.
    preferred: Arc<AtomicUsize>,
}

impl fmt::Debug for ImageSources {
    /// Prints only the name of the type, because the function that lists the managers has no `Debug`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ImageSources").finish_non_exhaustive()
    }
}

impl Default for ImageSources {
    /// Returns sources without any manager, for tests that fetch no image. Every request fails.
    fn default() -> Self {
        Self::new(Vec::new)
    }
}

/// Gives up on a manager that hangs, so that the next one can be asked.
async fn in_time<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    timeout(ANSWER_TIMEOUT, call)
        .await
        .map_err(|_| Status::unavailable("a manager does not answer"))?
}

/// A manager that can be asked.
struct Candidate {
    /// Its position in the list of all managers.
    position: usize,
    dial: ManagerDial,
}

impl ImageSources {
    /// Creates the sources from a function that lists the managers. The function is called for every request, because
    /// the managers can change.
    pub fn new(managers: impl Fn() -> Vec<ManagerDial> + Send + Sync + 'static) -> Self {
        Self { managers: Arc::new(managers), preferred: Arc::default() }
    }

    /// Returns all managers, beginning with the one that has answered last, so that a dead manager does not delay
    /// every request.
    fn candidates(&self) -> Vec<Candidate> {
        let managers = (self.managers)().into_iter().enumerate();
        let mut candidates =
            Vec::from_iter(managers.map(|(position, dial)| Candidate { position, dial }));

        let preferred = self.preferred.load(Relaxed).min(candidates.len());
        candidates.rotate_left(preferred);
        candidates
    }

    /// Describes an image. NotFound means that all managers have answered, and none knows it.
    pub async fn get(&self, image: &str) -> Result<StoredImage, Status> {
        let mut not_found = None;
        let mut other_failure = None;

        for Candidate { position, dial } in self.candidates() {
            let request = ImageRequest { image: image.to_owned(), with_users: false };
            let call = async { ClusterImagesClient::new(dial.await?).get_image(request).await };

            match in_time(call).await {
                Ok(found) => {
                    self.preferred.store(position, Relaxed);
                    return Ok(found.into_inner());
                }
                Err(status) if status.code() == Code::NotFound => not_found = Some(status),
                Err(status) => other_failure = other_failure.or(Some(status)),
            }
        }

        Err(other_failure.or(not_found).unwrap_or_else(no_manager))
    }

    /// Streams a blob from `offset` on. If a manager fails, the next one continues. The managers need `image` to
    /// check that a worker may read the blob.
    pub fn fetch(&self, image: &str, digest: &str, offset: u64) -> PartStream {
        self.stream(FetchBlobRequest { image: image.to_owned(), digest: digest.to_owned(), offset })
    }

    /// Streams the requested blob up to its last part, and changes to the next manager whenever a manager fails.
    fn stream(&self, request: FetchBlobRequest) -> PartStream {
        let fetch = BlobFetch {
            request,
            candidates: self.candidates().into_iter(),
            preferred: self.preferred.clone(),
            parts: None,
            is_finished: false,
        };

        let parts = stream::try_unfold(fetch, async |mut fetch| {
            if fetch.is_finished {
                return Ok(None);
            }
            let part = fetch.next_part().await?;
            Ok(Some((part, fetch)))
        });
        parts.boxed()
    }

    /// Copies a blob into the store of a manager, unless the store has it.
    pub async fn copy(&self, digest: &str, store: &BlobStore) -> Result<(), Status> {
        let Some(writer) = await_writer(store, digest).await? else { return Ok(()) };

        // The request names no image: that name only authorizes workers, and a manager may read every blob.
        let request = FetchBlobRequest {
            digest: digest.to_owned(),
            offset: writer.offset,
            ..Default::default()
        };
        writer.receive(self.stream(request)).await
    }
}

/// Returns the writer for a blob, after waiting until no other transfer writes the blob. Returns `None` if the blob is
/// complete, so that nothing is left to write.
async fn await_writer(store: &BlobStore, digest: &str) -> Result<Option<BlobWriter>, Status> {
    loop {
        let store = store.clone();
        let digest = digest.to_owned();
        let attempt = blocking(move || match store.size(&digest) {
            Some(_) => Ok(None),
            None => store.writer(&digest).map(Some),
        });

        match attempt.await {
            // Aborted means that another transfer is writing the blob, or has just completed it.
            Err(status) if status.code() == Code::Aborted => sleep(POLL_INTERVAL).await,
            outcome => return outcome,
        }
    }
}

fn no_manager() -> Status {
    Status::unavailable("there is no other manager to get it from")
}

/// The download of one blob.
struct BlobFetch {
    /// The request for the rest of the blob.
    request: FetchBlobRequest,
    /// The managers that have not been asked yet.
    candidates: std::vec::IntoIter<Candidate>,
    preferred: Arc<AtomicUsize>,
    /// The stream from the current manager.
    parts: Option<Streaming<BlobPart>>,
    is_finished: bool,
}

impl BlobFetch {
    /// Returns the next part from the current manager, or else from the next manager that has the blob.
    async fn next_part(&mut self) -> Result<BlobPart, Status> {
        let mut last_failure = None;

        loop {
            let mut parts = match self.parts.take() {
                Some(parts) => parts,
                None => self.call_next_manager(last_failure.take()).await?,
            };

            match in_time(parts.message()).await {
                Ok(Some(part)) => {
                    self.parts = Some(parts);
                    self.request.offset += part.data.len() as u64;
                    self.is_finished = part.is_last;
                    return Ok(part);
                }
                // The manager has ended its stream before the last part, so the loop asks the next manager.
                Ok(None) => {}
                // The manager has found its copy damaged. Another manager cannot continue, because the damage may be in
                // the parts that the caller already has.
                Err(status) if status.code() == Code::DataLoss && self.request.offset > 0 => {
                    return Err(status);
                }
                Err(status) => last_failure = Some(status),
            }
        }
    }

    /// Asks one manager after the other for the rest of the blob. If none is left, returns the last failure.
    async fn call_next_manager(
        &mut self,
        mut last_failure: Option<Status>,
    ) -> Result<Streaming<BlobPart>, Status> {
        for Candidate { position, dial } in &mut self.candidates {
            let request = self.request.clone();
            let call = async { ClusterImagesClient::new(dial.await?).fetch_blob(request).await };

            match in_time(call).await {
                Ok(parts) => {
                    self.preferred.store(position, Relaxed);
                    return Ok(parts.into_inner());
                }
                Err(status) => last_failure = Some(status),
            }
        }

        Err(last_failure.unwrap_or_else(no_manager))
    }
}
