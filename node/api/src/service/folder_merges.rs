//! `swarm.v1.FolderMerges`: passes the listing of a client's folder to the nodes that have its volume.

use std::time::Duration;

use bytes::Bytes;
use protocol::{
    sent_folder::LISTING_BYTES_MAX,
    swarm::{CompareFolderRequest, CompareFolderResponse, folder_merges_server::FolderMerges},
};
use tokio::{sync::Semaphore, time::timeout};
use tonic::{Request, Response, Status, Streaming};

use super::{
    access::caller, control::checked, local_volumes::LocalVolumeService,
    operator_turns::OperatorTurns,
};

/// How many calls of one listener hold a listing at once. Further ones wait.
const CALLS_MAX: usize = 4;

/// How long a listing may take to arrive.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// Serves the previews on one listener.
pub(super) struct MergePreviews {
    volumes: LocalVolumeService,
    turns: OperatorTurns,
    permits: Semaphore,
}

impl MergePreviews {
    pub(super) fn new(volumes: LocalVolumeService) -> Self {
        Self { volumes, turns: OperatorTurns::default(), permits: Semaphore::new(CALLS_MAX) }
    }
}

#[tonic::async_trait]
impl FolderMerges for MergePreviews {
    async fn preview_merge(
        &self,
        request: Request<Streaming<CompareFolderRequest>>,
    ) -> Result<Response<CompareFolderResponse>, Status> {
        let caller = caller(&request)?;
        let _turn = self.turns.take(Some(&caller)).await?;
        let _permit = self.permits.acquire().await.expect("it is never closed");

        let late = |_| Status::deadline_exceeded("the request was not sent in time");
        let (question, listing) =
            timeout(READ_TIMEOUT, collect(request.into_inner())).await.map_err(late)??;

        let answer = self.volumes.calls().await?.preview_merge(question, listing).await;
        Ok(Response::new(checked(answer)?))
    }
}

/// Returns the first message of a call, and the listing in the others.
async fn collect(
    mut stream: Streaming<CompareFolderRequest>,
) -> Result<(CompareFolderRequest, Bytes), Status> {
    let question = stream.message().await?.unwrap_or_default();

    let mut listing = Vec::new();
    while let Some(next) = stream.message().await? {
        listing.extend_from_slice(&next.listing_part);
        if listing.len() > LISTING_BYTES_MAX {
            return Err(Status::invalid_argument(
                "the folder has too many files: copy them into the image",
            ));
        }
    }

    Ok((question, listing.into()))
}
