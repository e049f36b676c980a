//! The adapters through which image replication does its I/O and its blocking work: blobs as files, other managers
//! over gRPC, and a thread for the search for unused images.
//!
//! A *blob* is a layer or the configuration of an image.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use actors_manager::images::{
    ImageReplication,
    logic::sweep::Sweep,
    retention::ImageChange,
    traits::{BlobError, BlobFuture, ImagePeers, LocalBlobs, UnusedImageSearch},
};
use actors_runtime::environment::Clock;
use futures_util::{FutureExt, TryFutureExt, future::BoxFuture};
use node_images::{BlobStore, ImageSources, ManagerCalls, ManagerDial, blocking};
use node_transport::remote::{MemberAddresses, dial_bulk, error_chain};
use protocol::swarm::{Blob, HoldBlobsRequest, cluster_images_client::ClusterImagesClient};
use rustls::ClientConfig;
use tokio::time::timeout;
use tonic::Status;
use tower::ServiceExt;

use crate::service::RaftReader;

/// How long another manager may take to answer. It is longer than a push waits for copies.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a new connection to a manager. Failures of the connection reach callers as the status Unavailable.
pub fn dial_for_images(address: String, tls: Arc<ClientConfig>) -> ManagerDial {
    Box::pin(async move {
        let connection = dial_bulk(&address, tls).await;
        let channel = connection.map_err(|error| Status::unavailable(error_chain(&error)))?.channel;

        let calls = tower::service_fn(move |request| {
            channel.clone().oneshot(request).map(|answer| match answer {
                Ok(response) => Ok(response),
                // `ManagerCalls` has no error type, so the failure becomes a gRPC response.
                Err(error) => Ok(Status::unavailable(error_chain(&error)).into_http()),
            })
        });
        Ok(ManagerCalls::new(calls))
    })
}

/// The blobs of this manager.
#[derive(Clone)]
pub struct ImageCopies {
    /// The files, for the calls that stream their content.
    pub blobs: BlobStore,
    /// Decides which blobs are copied and deleted.
    pub replication: ImageReplication,
}

impl ImageCopies {
    /// Connects image replication to a folder of blobs and to the managers in `directory`.
    pub fn new(
        blobs: BlobStore,
        raft: RaftReader,
        directory: MemberAddresses,
        tls: Arc<ClientConfig>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let group = directory.group().clone();
        let peers = Arc::new(OtherManagers { directory, tls });
        let sources = ImageSources::new({
            let peers = peers.clone();
            move || peers.dial_all()
        });

        let replication = ImageReplication {
            store: raft.store,
            group,
            raft: raft.status,
            clock,
            blobs: Arc::new(BlobFiles { store: blobs.clone(), sources }),
            peers,
            run_search,
        };
        Self { blobs, replication }
    }
}

/// Runs the search for unused images on the blocking pool. If the search panics, the result is an empty list of
/// changes.
fn run_search(search: UnusedImageSearch) -> BoxFuture<'static, Vec<ImageChange>> {
    blocking(|| Ok(search())).map(Result::unwrap_or_default).boxed()
}

/// Converts the gRPC status of a failed operation to the error of `actors`, which do not know gRPC.
fn blob_future<'a, T>(
    operation: impl Future<Output = Result<T, Status>> + Send + 'a,
) -> BlobFuture<'a, T> {
    let convert = |status: Status| BlobError {
        code: status.code().into(),
        message: status.message().to_owned(),
    };
    operation.map_err(convert).boxed()
}

/// The folder of blobs, and the managers from which it is filled.
struct BlobFiles {
    store: BlobStore,
    sources: ImageSources,
}

impl LocalBlobs for BlobFiles {
    /// Reads the store's count of used bytes, so it does not block. Partial and empty files count too.
    fn is_empty(&self) -> bool {
        self.store.used_bytes() == 0
    }

    /// Returns the blobs that have no complete file. The store knows a size only for a complete blob.
    fn missing(&self, mut blobs: Vec<Blob>) -> BlobFuture<'_, Vec<Blob>> {
        let store = self.store.clone();
        blob_future(blocking(move || {
            blobs.retain(|blob| store.size(&blob.digest).is_none());
            Ok(blobs)
        }))
    }

    /// Records `now` as the last use of each present blob, so that it is not deleted as abandoned. Returns the missing
    /// blobs.
    fn lease(&self, blobs: Vec<Blob>, now: SystemTime) -> BlobFuture<'_, Vec<Blob>> {
        let store = self.store.clone();
        blob_future(blocking(move || {
            let mut missing = Vec::new();
            for blob in blobs {
                let is_present = store.lease(&blob.digest, now).is_some();
                if !is_present {
                    missing.push(blob);
                }
            }
            Ok(missing)
        }))
    }

    /// Copies a blob from another manager. The space is checked first, so that a blob that cannot fit is not
    /// transferred again with every retry.
    fn fetch(&self, blob: Blob) -> BlobFuture<'_, ()> {
        let store = self.store.clone();
        let digest = blob.digest.clone();
        let check_room = move || {
            let remaining_bytes = blob.bytes.saturating_sub(store.received_bytes(&blob.digest));
            store.check_room(remaining_bytes)
        };

        blob_future(async move {
            blocking(check_room).await?;
            self.sources.copy(&digest, &self.store).await
        })
    }

    /// Deletes the files of the blobs that `sweep` does not keep. No failure is reported: the next sweep finds them
    /// again.
    fn sweep(&self, sweep: Sweep) -> BoxFuture<'_, ()> {
        let store = self.store.clone();
        let deletion = blocking(move || {
            store.retain(|digest, last_used| sweep.keeps(digest, last_used));
            Ok(())
        });
        deletion.map(drop).boxed()
    }
}

/// The other members of the raft group. Every call opens a connection of its own.
struct OtherManagers {
    directory: MemberAddresses,
    tls: Arc<ClientConfig>,
}

impl OtherManagers {
    /// Returns a future for each other manager, which connects only when it is awaited.
    fn dial_all(&self) -> Vec<ManagerDial> {
        let addresses = self.directory.other_addresses().into_iter();
        addresses.map(|address| dial_for_images(address, self.tls.clone())).collect()
    }
}

impl ImagePeers for OtherManagers {
    /// Calls `HoldBlobs` on another manager, and returns the blobs that are missing there. The caller puts the name of
    /// the manager before the text of an error.
    fn hold(&self, raft_id: u64, request: HoldBlobsRequest) -> BlobFuture<'_, Vec<Blob>> {
        blob_future(async move {
            let Some(address) = self.directory.address(raft_id) else {
                return Err(Status::unavailable("its address is unknown"));
            };
            let connection = dial_for_images(address, self.tls.clone()).await?;
            let mut client = ClusterImagesClient::new(connection);

            let Ok(answer) = timeout(ANSWER_TIMEOUT, client.hold_blobs(request)).await else {
                return Err(Status::unavailable("it does not answer"));
            };
            Ok(answer?.into_inner().blobs)
        })
    }
}
