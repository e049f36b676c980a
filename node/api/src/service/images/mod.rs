//! `swarm.v1.ClusterImages`: the leader takes pushes, and lists and removes images. Any manager serves downloads,
//! and copies the blobs that the leader tells it to hold.
//!
//! A *blob* is a layer or the configuration of an image. A push consists of `begin_push`, an `upload_blob` for each
//! missing blob, and `commit_push`. An operator's expensive calls wait for a *turn*, which limits how many run at once.

mod copies;
mod transfer_limit;

use std::{collections::BTreeMap, future::ready, io::Read};

use actors_manager::images::{
    PushError, catalog, logic::sweep::SweepScope, retention, traits::BlobError,
};
use actors_manager::stacks::logic::submit::check_name;
use actors_state::raft::NotLeader;
use flate2::read::DeflateDecoder;
use futures_util::{StreamExt, TryStreamExt, stream};
use node_images::{blocking, digest_of};
use protocol::{
    cluster_image::PART_BYTES_MAX,
    swarm::{
        Blob, BlobList, BlobPart, DeclaredVolumes, FetchBlobRequest, HoldBlobsRequest, ImageList,
        ImageRequest, StoredImage, cluster_images_server::ClusterImages,
    },
};
use tonic::{Request, Response, Status, Streaming};

use self::transfer_limit::TransferLimit;
use super::{
    Control, ShutdownSignal,
    access::{caller, reach},
    advisor::run_blocking,
    control::checked,
    operator_turns::OperatorTurns,
    status::{not_leader, transaction_error},
    streams::{ResponseStream, until_shutdown},
};

pub use self::copies::{ImageCopies, dial_for_images};

type ImageResult<T> = Result<Response<T>, Status>;

/// The gRPC service for the images of the cluster.
#[derive(Clone)]
pub struct ImageCalls {
    control: Control,
    copies: ImageCopies,
    turns: OperatorTurns,
    transfers: TransferLimit,
    end: ShutdownSignal,
}

/// How far a push has come on the leader.
struct PushProgress {
    /// The pushed image. The blobs that the leader has carry their true sizes.
    image: StoredImage,
    /// The blobs that the client has yet to upload, each once.
    missing: Vec<Blob>,
}

impl ImageCalls {
    pub fn new(control: Control, copies: ImageCopies, end: ShutdownSignal) -> Self {
        let turns = OperatorTurns::default();
        Self { control, copies, turns, transfers: TransferLimit::default(), end }
    }

    /// Validates a push, and returns its image with only the fields that a client may set.
    async fn check_push(&self, request: Request<StoredImage>) -> Result<StoredImage, Status> {
        let is_from_admin = catalog::is_admin(&caller(&request)?);
        let StoredImage { name, tags, blobs, platform, volumes, mut projects, .. } =
            request.into_inner();
        let volumes = volumes.map(|declared| DeclaredVolumes::new(&declared.paths));
        // An empty name stands for a push outside projects.
        projects.resize(1, String::new());
        if !projects[0].is_empty() {
            checked(check_name(&projects[0]))?;
        }
        let image = StoredImage {
            projects,
            name,
            tags,
            blobs,
            platform,
            is_from_admin,
            volumes,
            ..Default::default()
        };

        let view = self.control.read().await?;
        checked(catalog::check_push(&view, &image))?;
        Ok(image)
    }

    /// Finds out which blobs of a push the leader has, and which are missing. Each present blob is leased: its time of
    /// last use is renewed, so that it is not deleted as abandoned.
    async fn lease_blobs(&self, mut image: StoredImage) -> Result<PushProgress, Status> {
        let store = self.copies.blobs.clone();
        let now = self.copies.replication.now();

        blocking(move || {
            let mut missing = Vec::new();
            for blob in &mut image.blobs {
                if let Some(bytes) = store.lease(&blob.digest, now) {
                    blob.bytes = bytes;
                } else if !missing.contains(blob) {
                    missing.push(blob.clone());
                }
            }
            Ok(PushProgress { image, missing })
        })
        .await
    }
}

/// Decompresses a part of an upload. Output beyond `PART_BYTES_MAX` is dropped to bound the memory; the upload then
/// fails at the check of the next offset or of the digest.
fn inflated(part: BlobPart) -> Result<BlobPart, Status> {
    if !part.is_deflated {
        return Ok(part);
    }

    let mut data = Vec::with_capacity(PART_BYTES_MAX);
    DeflateDecoder::new(&*part.data).take(PART_BYTES_MAX as u64).read_to_end(&mut data)?;
    Ok(BlobPart { data: data.into(), ..part })
}

/// Returns the status of a failed push. Aborted makes the client begin again.
fn push_error(error: PushError) -> Status {
    match error {
        PushError::NotLeader => not_leader(NotLeader),
        PushError::LayerMissing | PushError::StillCopying => Status::aborted(error.to_string()),
        PushError::TooFewCopies { .. } => Status::failed_precondition(error.to_string()),
        PushError::Disk(error) => blob_error(error),
        PushError::NotStored(error) => transaction_error(&error),
    }
}

/// Turns an error of image replication, which does not know gRPC, back into the status that it was made from.
fn blob_error(error: BlobError) -> Status {
    Status::new(error.code.into(), error.message)
}

#[tonic::async_trait]
impl ClusterImages for ImageCalls {
    type FetchBlobStream = ResponseStream<BlobPart>;

    /// Returns the named image, or all images if the name is empty, and how much of the disk quota is used.
    /// `with_users` adds what refers to each image and so keeps it from being removed.
    async fn list_images(&self, request: Request<ImageRequest>) -> ImageResult<ImageList> {
        let turn = self.turns.take(Some(&caller(&request)?)).await?;
        let view = self.control.read().await?;
        let reach = reach(&view, request.extensions().get());
        let ImageRequest { image, with_users } = request.into_inner();
        let used_bytes = self.copies.blobs.used_bytes();
        let quota_bytes = self.copies.blobs.quota_bytes;

        run_blocking(move || {
            // The turn lasts until the work ends, also if the client has left.
            let _turn = turn;

            let images = if image.is_empty() {
                view.all_states().collect()
            } else {
                vec![catalog::find(&view, &image)?]
            };
            let users = if with_users { retention::users(&view) } else { BTreeMap::new() };
            let mut list = ImageList { images, users, used_bytes, quota_bytes };
            if let Some(reach) = reach {
                reach.narrow_images(&mut list);
            }
            Ok(list)
        })
        .await
    }

    /// Tells the client which blobs to upload, and from which offset. Fails before any upload if they do not fit.
    async fn begin_push(&self, request: Request<StoredImage>) -> ImageResult<BlobList> {
        let image = self.check_push(request).await?;
        let missing = self.lease_blobs(image).await?.missing;
        let store = self.copies.blobs.clone();

        blocking(move || {
            let mut needed_bytes = 0_u64;
            let mut uploads = Vec::new();
            for Blob { digest, bytes } in missing {
                let received_bytes = store.received_bytes(&digest);
                needed_bytes = needed_bytes.saturating_add(bytes.saturating_sub(received_bytes));
                store.check_room(needed_bytes)?;

                // In this answer, `bytes` is not the size of the blob, but the offset at which the client continues.
                uploads.push(Blob { digest, bytes: received_bytes });
            }
            Ok(Response::new(BlobList { blobs: uploads }))
        })
        .await
    }

    /// Receives one blob in parts, and writes it to the disk of this manager.
    async fn upload_blob(&self, request: Request<Streaming<BlobPart>>) -> ImageResult<BlobList> {
        let _transfer = self.transfers.begin(&caller(&request)?).await?;
        let mut incoming = request.into_inner();

        // The first part says which blob this is.
        let first = incoming.message().await?.unwrap_or_default();
        let digest = first.digest.clone();
        let store = self.copies.blobs.clone();
        let writer = blocking(move || store.writer(&digest)).await?;

        // Empty parts are dropped, except for the last. Each part restarts the writer's timeout, so a client could
        // otherwise keep an upload open without sending data.
        let parts = stream::iter([Ok(first)])
            .chain(incoming)
            .map(|part| inflated(part?))
            .try_filter(|part| ready(part.is_last || !part.data.is_empty()));
        writer.receive(parts).await?;

        Ok(Response::new(BlobList::default()))
    }

    /// Ends a push whose blobs are all uploaded: copies them to a majority of the managers, and stores the image.
    async fn commit_push(&self, request: Request<StoredImage>) -> ImageResult<StoredImage> {
        let _transfer = self.transfers.begin(&caller(&request)?).await?;
        let image = self.check_push(request).await?;

        let PushProgress { mut image, missing } = self.lease_blobs(image).await?;
        if !missing.is_empty() {
            return Err(push_error(PushError::LayerMissing));
        }
        image.digest = digest_of(image.manifest().as_bytes());

        let stored = self.copies.replication.commit_push(image).await.map_err(push_error)?;
        Ok(Response::new(stored))
    }

    /// Removes the named versions of an image, or only a tag. Returns the versions that are gone.
    async fn remove_image(&self, request: Request<ImageRequest>) -> ImageResult<ImageList> {
        let caller = caller(&request)?;
        let _turn = self.turns.take(Some(&caller)).await?;
        let view = self.control.read().await?;

        let name = request.into_inner().image;
        let is_admin = catalog::is_admin(&caller);
        let changes = run_blocking(move || retention::remove(&view, &name, is_admin)).await?;

        let mut removed = Vec::new();
        for change in changes.into_inner() {
            if change.is_removal() {
                removed.push(change.before.clone());
            }
            self.control.write(move |tx| change.apply(tx)).await?;
        }

        // The blobs are deleted now instead of in the background, so that the next push can use their space at once.
        self.copies.replication.sweep(&removed, SweepScope::Removed).await;
        Ok(Response::new(ImageList { images: removed, ..Default::default() }))
    }

    /// Describes an image from this manager's own store, if the caller may read the image.
    async fn get_image(&self, request: Request<ImageRequest>) -> ImageResult<StoredImage> {
        // A store that is still being loaded must not answer that the image does not exist.
        let view = self.copies.replication.store.view();
        if view.default_cluster().is_none() {
            return Err(Status::unavailable("the manager is starting"));
        }

        let image = &request.get_ref().image;
        checked(catalog::check_reader(&view, &caller(&request)?, image, None))?;
        checked(catalog::find(&view, image)).map(Response::new)
    }

    /// Streams a blob from this manager's disk, if the caller may read the blob.
    async fn fetch_blob(
        &self,
        request: Request<FetchBlobRequest>,
    ) -> ImageResult<Self::FetchBlobStream> {
        let caller = caller(&request)?;
        let FetchBlobRequest { image, digest, offset } = request.into_inner();
        let view = self.copies.replication.store.view();
        checked(catalog::check_reader(&view, &caller, &image, Some(&digest)))?;

        let transfer = self.transfers.begin(&caller).await?;
        let parts = self.copies.blobs.read(digest, offset).inspect(move |_| {
            // The stream owns the permit, so the transfer counts until the stream is dropped.
            let _transfer = &transfer;
        });
        Ok(until_shutdown(parts, self.end.clone()))
    }

    /// Tells the leader which of the blobs this manager lacks, after fetching them if the request says so.
    async fn hold_blobs(&self, request: Request<HoldBlobsRequest>) -> ImageResult<BlobList> {
        let missing =
            self.copies.replication.hold(request.into_inner()).await.map_err(blob_error)?;
        Ok(Response::new(BlobList { blobs: missing }))
    }
}
