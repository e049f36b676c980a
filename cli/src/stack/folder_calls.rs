//! Asks the nodes that have the volume of a folder.

use std::iter;

use futures_util::stream;
use prost::bytes::Bytes;
use protocol::{
    local_volume::PART_BYTES_MAX,
    swarm::{
        CompareFolderRequest, FolderComparison, folder_merges_client::FolderMergesClient,
        sent_folders_client::SentFoldersClient,
    },
};
use swarm_client::{Client, Error};
use tonic::Status;

/// The question what a merge with a local folder would do.
pub(super) struct MergeQuestion {
    pub(super) request: CompareFolderRequest,
    /// The encoded listing of the folder.
    pub(super) listing: Bytes,
}

impl MergeQuestion {
    /// Returns the answer of each node. A failed call counts as the answer of a node that cannot tell.
    pub(super) async fn ask(&self, client: &Client) -> Vec<FolderComparison> {
        let part = |piece| CompareFolderRequest {
            listing_part: self.listing.slice_ref(piece),
            ..Default::default()
        };
        let parts = self.listing.chunks(PART_BYTES_MAX).map(part);
        let messages = Vec::from_iter(iter::once(self.request.clone()).chain(parts));

        let mut leader = FolderMergesClient::new(client.channel.clone());
        match leader.preview_merge(stream::iter(messages)).await {
            Ok(answer) => answer.into_inner().copies,
            Err(status) => failed_answer(status),
        }
    }
}

fn failed_answer(status: Status) -> Vec<FolderComparison> {
    vec![FolderComparison { failure: Error::from(status).to_string(), ..Default::default() }]
}

/// Tells the nodes the next image and the rules of a folder. Fails if none has got them.
pub(super) async fn announce(
    client: &Client,
    announcement: &CompareFolderRequest,
) -> Result<(), Error> {
    let mut leader = SentFoldersClient::new(client.channel.clone());
    let answers = match leader.compare_folder(announcement.clone()).await {
        Ok(answer) => answer.into_inner().copies,
        Err(status) => failed_answer(status),
    };
    let has_arrived = answers.iter().any(|answer| answer.failure.is_empty());

    match answers.first() {
        Some(answer) if !has_arrived => Err(Error::Failed(format!(
            "no service was changed, because volume {} cannot be reached: {}; try again",
            announcement.volume, answer.failure
        ))),
        Some(_) | None => Ok(()),
    }
}
