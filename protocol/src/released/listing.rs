//! Listings of volumes from leaders before 0.6.0, which name a missing node only in a warning.

use crate::swarm::ListLocalVolumesResponse;

impl ListLocalVolumesResponse {
    /// Whether every node that was asked has listed all its volumes.
    pub fn has_all_answers(&self) -> bool {
        match &self.unanswered {
            Some(nodes) => nodes.ids.is_empty(),
            None => self.warnings.is_empty(),
        }
    }
}
