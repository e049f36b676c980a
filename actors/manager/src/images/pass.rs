//! The steps of one pass of the image keeper. On the leader, a pass also records which managers hold each image,
//! and removes unused images.
//!
//! A *pass* makes the blobs on this manager's disk match the images in the store. A *blob* is a layer or the
//! configuration of an image.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use actors_runtime::injected_bug;
use actors_state::raft;
use protocol::swarm::{Blob, HoldBlobsRequest, StoredImage};
use tokio::time::{Instant, timeout};

use super::{
    ImageReplication,
    logic::{
        holders::{BlobSurvey, distinct_blobs},
        pacing::{PASS_INTERVAL, PassOutcome},
        sweep::{LEASE, SweepScope},
    },
    retention::{self, ImageChange},
    traits::BlobError,
};

/// How long one pass fetches. The next one continues.
const FETCH_TIMEOUT: Duration = Duration::from_secs(600);

/// How often the leader looks for unused images.
const COLLECT_INTERVAL: Duration = Duration::from_secs(3600);

/// How many blobs one call to another manager names.
const BLOBS_PER_CALL_MAX: usize = 10_000;

/// Runs passes, and keeps what one pass leaves for the next.
pub(super) struct PassRunner {
    replication: ImageReplication,
    /// The images of the latest pass. They tell the blobs of a removed image from those of a push in progress.
    images: Vec<StoredImage>,
    started_at: Instant,
    next_collection_at: Instant,
}

impl PassRunner {
    pub(super) fn new(replication: ImageReplication) -> Self {
        let started_at = Instant::now();
        let next_collection_at = started_at + PASS_INTERVAL;
        Self { replication, images: Vec::new(), started_at, next_collection_at }
    }

    /// Deletes and fetches blobs until they match the store. The leader then records which managers have each image,
    /// and removes unused images. Returns `Incomplete`, which brings the next pass forward, while a copy is missing.
    pub(super) async fn run(&mut self) -> PassOutcome {
        let has_images = self.replication.store.view().states::<StoredImage>("").next().is_some();
        if !has_images && self.replication.blobs.is_empty() {
            // The images of the last pass are forgotten. Otherwise the next pass would see them as just removed, and
            // delete any of their layers that a new push has uploaded meanwhile.
            self.images.clear();
            return PassOutcome::Complete;
        }
        let Some(status) = self.status_if_loaded().await else {
            return PassOutcome::Incomplete;
        };

        let images = Vec::from_iter(self.replication.store.view().all_states());
        self.replication.sweep(&self.images, self.sweep_scope()).await;
        self.images = images;

        let fetched = timeout(FETCH_TIMEOUT, self.fetch_missing()).await;
        let own_outcome = fetched.unwrap_or(PassOutcome::Incomplete);
        if status.leader != Some(status.raft_id) {
            return own_outcome;
        }

        let survey = self.survey_members(&status).await;
        for correction in self.images.iter().filter_map(|image| survey.correction(image)) {
            self.write(correction).await;
        }
        self.collect_if_due().await;

        let is_replicated = self.images.iter().all(|image| survey.is_on_all_members(image));
        if is_replicated { own_outcome } else { PassOutcome::Incomplete }
    }

    /// Returns the status of raft, unless the store is still being loaded and may lack images.
    async fn status_if_loaded(&self) -> Option<raft::Status> {
        let status = self.replication.raft_status().await?;
        let has_cluster = self.replication.store.view().default_cluster().is_some();
        (status.leader.is_some() && has_cluster).then_some(status)
    }

    /// Returns which blobs this pass may delete. For the time `LEASE` after a start, blobs of unknown images are
    /// spared: the store may still be catching up, so they only seem abandoned.
    fn sweep_scope(&self) -> SweepScope {
        if self.started_at.elapsed() > LEASE {
            SweepScope::RemovedAndAbandoned
        } else {
            SweepScope::Removed
        }
    }

    /// Fetches the blobs that this manager lacks. A blob that fails does not hold up the others, and only the last
    /// error is logged.
    async fn fetch_missing(&self) -> PassOutcome {
        // The simulation switches this bug on, to prove that its checks notice a missing copy.
        if injected_bug!(LostImageNotFetched) {
            return PassOutcome::Complete;
        }

        let blobs = &self.replication.blobs;
        let Ok(missing) = blobs.missing(distinct_blobs(&self.images)).await else {
            return PassOutcome::Incomplete;
        };

        let mut last_error = None;
        for blob in missing {
            if let Err(error) = blobs.fetch(blob).await {
                last_error = Some(error);
            }
        }

        let Some(error) = last_error else { return PassOutcome::Complete };
        tracing::warn!(error = error.message, "copy of an image failed, retrying");
        PassOutcome::Incomplete
    }

    /// Asks this manager and all reachable members which blobs they lack.
    async fn survey_members(&self, status: &raft::Status) -> BlobSurvey {
        let blobs = distinct_blobs(&self.images);
        let mut reachable = BTreeSet::from_iter(status.reachable.iter().copied());
        reachable.insert(status.raft_id);

        let mut missing = BTreeMap::new();
        for member in reachable {
            if let Ok(digests) = self.missing_on(member, &blobs).await {
                missing.insert(member, digests);
            }
        }

        let members = status.members.iter().map(|member| member.raft_id).collect();
        BlobSurvey { members, missing }
    }

    /// Returns the digests of those blobs that a member lacks.
    async fn missing_on(&self, member: u64, blobs: &[Blob]) -> Result<BTreeSet<String>, BlobError> {
        let mut digests = BTreeSet::new();
        for chunk in blobs.chunks(BLOBS_PER_CALL_MAX) {
            // The member only reports what it lacks: it fetches nothing, and waits for no log entry.
            let request =
                HoldBlobsRequest { blobs: chunk.to_vec(), fetch: false, applied_index: None };
            let missing = self.replication.hold_on(member, request).await?;
            digests.extend(missing.into_iter().map(|blob| blob.digest));
        }
        Ok(digests)
    }

    /// Marks and removes unused images, once in every `COLLECT_INTERVAL`.
    async fn collect_if_due(&mut self) {
        if Instant::now() < self.next_collection_at {
            return;
        }

        let view = self.replication.store.view();
        let now = self.replication.clock.now();
        let search = Box::new(move || retention::collect(&view, now));
        for change in (self.replication.run_search)(search).await {
            self.write(change).await;
        }

        self.next_collection_at = Instant::now() + COLLECT_INTERVAL;
    }

    /// Tries a write once. If it fails, a later pass decides again.
    async fn write(&self, change: ImageChange) {
        let image = change.before.key();
        let is_removal = change.is_removal();

        let written = self.replication.store.transact(move |tx| change.apply(tx)).await;
        if written.is_ok() && is_removal {
            tracing::info!(image, "unused image removed");
        }
    }
}
