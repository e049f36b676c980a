//! Stores a pushed image once a majority of the managers has its blobs. Also has the operations that pushes and the
//! image keeper share: asking a manager for copies, answering that call, and deleting unneeded blobs.
//!
//! A *blob* is a layer or the configuration of an image. A push *leases* a blob by renewing its time of last use, so
//! that the blob is not deleted as abandoned.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use actors_runtime::{environment::Clock, injected_bug, supervision::Recipient};
use actors_state::{
    raft::{self, GetStatus, RaftGroup},
    store::{Store, TransactError},
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use protocol::swarm::{Blob, HoldBlobsRequest, StoredImage};
use tokio::time::{Instant, timeout_at};

use super::{
    catalog,
    logic::{
        holders::copies_needed,
        sweep::{Sweep, SweepScope},
    },
    traits::{BlobError, ImagePeers, LocalBlobs, SearchRunner},
};
use crate::control;

/// How long a push waits for copies: less than a follower that forwards it waits for the leader.
const COPY_TIMEOUT: Duration = Duration::from_secs(45);

/// Why a push is not acknowledged.
#[derive(Debug, thiserror::Error)]
pub enum PushError {
    #[error("this manager does not lead")]
    NotLeader,
    /// The client must begin again, and upload the layer.
    #[error("the leader lacks a layer")]
    LayerMissing,
    /// The next attempt of the client continues the copies.
    #[error("other managers are still copying the image")]
    StillCopying,
    #[error("too few managers can store the image; {}", reasons.join("; "))]
    TooFewCopies { reasons: Vec<String> },
    #[error(transparent)]
    Disk(#[from] BlobError),
    #[error("{0}")]
    NotStored(TransactError<control::Error>),
}

/// One manager's access to its own blobs and to those of the other managers.
#[derive(Clone)]
pub struct ImageReplication {
    pub store: Store,
    pub group: RaftGroup,
    pub raft: Recipient<GetStatus>,
    pub clock: Arc<dyn Clock>,
    pub blobs: Arc<dyn LocalBlobs>,
    pub peers: Arc<dyn ImagePeers>,
    pub run_search: SearchRunner,
}

impl ImageReplication {
    /// The wall clock, in the form that the times of blobs have.
    pub fn now(&self) -> SystemTime {
        self.clock.now().try_into().unwrap_or(SystemTime::UNIX_EPOCH)
    }

    /// Stores an image whose blobs were uploaded to the leader. On success, a majority of the voters has the blobs.
    /// They are checked again after the write, because only a stored image protects them from deletion.
    pub async fn commit_push(&self, mut image: StoredImage) -> Result<StoredImage, PushError> {
        let deadline = Instant::now() + COPY_TIMEOUT;
        let request =
            HoldBlobsRequest { blobs: image.blobs.clone(), fetch: true, applied_index: None };
        let copies = timeout_at(deadline, self.copy_to_majority(request));
        image.holders = copies.await.map_err(|_| PushError::StillCopying)??;
        image.pushed_at = Some(self.clock.now());

        let pushed = image.clone();
        let stored = self.store.transact(|tx| catalog::commit(tx, pushed));
        stored.await.map_err(PushError::NotStored)?;

        let confirmation = timeout_at(deadline, self.confirm_copies(&image));
        confirmation.await.map_err(|_| PushError::StillCopying)??;
        Ok(image)
    }

    /// Checks that the leader and a majority of the voters still have the blobs of an image that has just been stored.
    /// A manager that does not know the new image yet may delete a layer which the image shares with a removed image.
    /// Each voter therefore answers only after it has applied the write.
    async fn confirm_copies(&self, image: &StoredImage) -> Result<(), PushError> {
        let missing = self.blobs.lease(image.blobs.clone(), self.now()).await?;
        if !missing.is_empty() {
            return Err(PushError::LayerMissing);
        }
        if injected_bug!(ImageCopiesUnconfirmed) {
            return Ok(());
        }

        let applied_index = Some(self.store.view().index());
        let request = HoldBlobsRequest { blobs: image.blobs.clone(), fetch: true, applied_index };
        match self.copy_to_majority(request).await {
            Ok(_) => Ok(()),
            // The image is stored, so the client must try again and not report a refusal.
            Err(_) => Err(PushError::StillCopying),
        }
    }

    /// Asks all voters to fetch blobs, and returns the first majority that has them. The keepers of the other
    /// voters finish their copies later.
    async fn copy_to_majority(&self, request: HoldBlobsRequest) -> Result<Vec<u64>, PushError> {
        let voters = self.raft_status().await.ok_or(PushError::NotLeader)?.voters;

        let mut answers = FuturesUnordered::new();
        for &voter in &voters {
            let request = request.clone();
            answers.push(async move { (voter, self.hold_on(voter, request).await) });
        }

        let mut holders = Vec::new();
        let mut reasons = Vec::new();
        while let Some((voter, answer)) = answers.next().await {
            match answer {
                Ok(_) => holders.push(voter),
                Err(error) => reasons.push(format!("{}: {error}", self.member_name(voter))),
            }
            if holders.len() >= copies_needed(voters.len()) {
                return Ok(holders);
            }
        }
        Err(PushError::TooFewCopies { reasons })
    }

    /// Answers the leader's call `HoldBlobs` with the blobs that this manager lacks. Without `fetch`, the leader only
    /// counts copies. With `fetch`, a push needs a copy here: present blobs are leased and the others fetched, so none
    /// is lacking.
    pub async fn hold(&self, request: HoldBlobsRequest) -> Result<Vec<Blob>, BlobError> {
        if let Some(index) = request.applied_index {
            // Waits until entry `index` is applied; `changed` returns at any entry after its argument. The wait needs
            // no timeout, because the leader's call has one.
            let previous_index = index.saturating_sub(1);
            self.store.watch_cache().changed(previous_index).await;
        }

        if !request.fetch {
            return self.blobs.missing(request.blobs).await;
        }

        let missing = self.blobs.lease(request.blobs, self.now()).await?;
        for blob in missing {
            self.blobs.fetch(blob).await?;
        }
        Ok(Vec::new())
    }

    /// Asks a member which blobs it lacks, after fetching them if the request says so. This manager answers itself
    /// without a network call.
    pub(super) async fn hold_on(
        &self,
        raft_id: u64,
        request: HoldBlobsRequest,
    ) -> Result<Vec<Blob>, BlobError> {
        if raft_id == self.group.status().raft_id {
            self.hold(request).await
        } else {
            self.peers.hold(raft_id, request).await
        }
    }

    /// Deletes blobs of this manager that no image needs. An image counts as removed if it is in `earlier_images` but
    /// no longer in the store.
    pub async fn sweep(&self, earlier_images: &[StoredImage], scope: SweepScope) {
        // The time is read before the view, so that a blob which a push leases in between counts as in use.
        let began = self.now();
        let sweep = Sweep::new(&self.store.view(), earlier_images, scope, began);
        self.blobs.sweep(sweep).await;
    }

    /// Asks the raft actor for its status. Returns `None` while raft does not run.
    pub(super) async fn raft_status(&self) -> Option<raft::Status> {
        self.raft.send(GetStatus).await.ok().flatten()
    }

    /// The name by which operators know the node of a member.
    fn member_name(&self, raft_id: u64) -> String {
        match self.group.status().member(raft_id) {
            Some(member) => self.store.view().node_name(&member.node_id).to_string(),
            None => "a former manager".to_owned(),
        }
    }
}
