//! Which blobs a manager deletes.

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
    /// Those of the `earlier_images` that `view` lacks count as removed. The view must not be older than `began`.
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

        // A push that is newer than the view relies on the blob.
        if last_used >= self.began {
            return true;
        }

        if self.formerly_needed.contains(digest) {
            return false;
        }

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
