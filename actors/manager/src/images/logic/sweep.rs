//! Which blobs a manager deletes.
//!
//! A *blob* is a layer or the configuration of an image. A push *leases* a blob by renewing its time of last use, so
//! that the blob is not deleted as abandoned.

use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime},
};

use actors_state::store::View;
use protocol::swarm::StoredImage;

/// How long a blob without an image stays after its last use by a push.
pub const LEASE: Duration = Duration::from_secs(3600);

/// Which of the blobs that no image needs are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SweepScope {
    /// Only the blobs of removed images.
    Removed,
    /// Also the blobs of failed pushes, once their lease has ended.
    RemovedAndAbandoned,
}

/// The rule for one round of deletions.
#[derive(Debug)]
pub struct Sweep {
    /// The digests of the images in the store.
    needed: BTreeSet<String>,
    /// The digests of the images that were in the store earlier.
    formerly_needed: BTreeSet<String>,
    scope: SweepScope,
    began: SystemTime,
}

impl Sweep {
    /// Creates the rule for a sweep that starts at `began`. An image counts as removed if it is in `earlier_images` but
    /// not in `view`. The view must be taken after `began`, or it could lack an image whose blobs were leased just
    /// before.
    pub(crate) fn new(
        view: &View,
        earlier_images: &[StoredImage],
        scope: SweepScope,
        began: SystemTime,
    ) -> Self {
        let images = Vec::from_iter(view.all_states());
        Self { needed: digests(&images), formerly_needed: digests(earlier_images), scope, began }
    }

    /// Whether a blob stays, given the time when it was last written or leased.
    pub fn keeps(&self, digest: &str, last_used: SystemTime) -> bool {
        if self.needed.contains(digest) {
            return true;
        }

        // A push has used the blob since the sweep began, so the view may not have its image yet.
        if last_used >= self.began {
            return true;
        }

        // Only removed images had the blob.
        if self.formerly_needed.contains(digest) {
            return false;
        }

        // No known image has had the blob, so it belongs to a push that is in progress or has failed.
        match self.scope {
            SweepScope::Removed => true,
            SweepScope::RemovedAndAbandoned => last_used + LEASE >= self.began,
        }
    }
}

fn digests(images: &[StoredImage]) -> BTreeSet<String> {
    let blobs = images.iter().flat_map(|image| &image.blobs);
    blobs.map(|blob| blob.digest.clone()).collect()
}
