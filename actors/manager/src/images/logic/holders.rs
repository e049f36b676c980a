//! Which managers hold an image, and how many must.
//!
//! A *blob* is a layer or the configuration of an image. A *holder* is a manager that has all blobs of an image.

use std::collections::{BTreeMap, BTreeSet};

use actors_runtime::injected_bug;
use protocol::swarm::{Blob, StoredImage};

use crate::images::retention::ImageChange;

/// How many voters must hold an image before its push succeeds: a majority, so that every group of managers that
/// can elect a leader has a copy.
pub(crate) fn copies_needed(voters: usize) -> usize {
    if injected_bug!(ImageOnLeaderOnly) {
        return 1;
    }
    voters / 2 + 1
}

/// Returns the blobs of the images. A layer that several images share appears once.
pub(crate) fn distinct_blobs(images: &[StoredImage]) -> Vec<Blob> {
    let blobs = images.iter().flat_map(|image| &image.blobs);
    let by_digest = BTreeMap::from_iter(blobs.map(|blob| (&blob.digest, blob)));
    by_digest.into_values().cloned().collect()
}

/// What the leader has learned about the blobs of the members.
pub(crate) struct BlobSurvey {
    /// The raft IDs of all members.
    pub(crate) members: BTreeSet<u64>,
    /// The digests that each member lacks. A member that has not answered has no entry.
    pub(crate) missing: BTreeMap<u64, BTreeSet<String>>,
}

impl BlobSurvey {
    /// Returns the write that corrects the recorded holders of an image, unless they are right.
    pub(crate) fn correction(&self, image: &StoredImage) -> Option<ImageChange> {
        let holders = self.holders(image);
        let recorded = BTreeSet::from_iter(image.holders.iter().copied());
        if holders == recorded {
            return None;
        }

        let corrected = StoredImage { holders: holders.into_iter().collect(), ..image.clone() };
        Some(ImageChange { before: image.clone(), after: Some(corrected) })
    }

    pub(crate) fn is_on_all_members(&self, image: &StoredImage) -> bool {
        self.holders(image) == self.members
    }

    fn holders(&self, image: &StoredImage) -> BTreeSet<u64> {
        self.members.iter().copied().filter(|member| self.is_holder(*member, image)).collect()
    }

    /// Whether a member has all blobs of an image. For a member that has not answered, the recorded holders decide,
    /// because an outage does not erase its disk.
    fn is_holder(&self, member: u64, image: &StoredImage) -> bool {
        match self.missing.get(&member) {
            Some(missing) => image.blobs.iter().all(|blob| !missing.contains(&blob.digest)),
            None => image.holders.contains(&member),
        }
    }
}
