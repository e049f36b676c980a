//! Limits how often a node opens its assignment stream. Each time, all its tasks and secrets are
//! sent again.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use protocol::id::NodeId;

/// A node may open its stream `OPENINGS_MAX` times in a window of this length.
const WINDOW: Duration = Duration::from_secs(10);
const OPENINGS_MAX: u32 = 20;

/// The openings of each node in the current window.
#[derive(Default)]
pub(crate) struct AssignmentOpenings {
    window_end: Option<Instant>,
    counts: BTreeMap<NodeId, u32>,
}

impl AssignmentOpenings {
    /// Counts an opening, and returns whether it is allowed.
    pub(crate) fn admit(&mut self, node: &NodeId, now: Instant) -> bool {
        let has_window_ended = self.window_end.is_none_or(|end| end <= now);
        if has_window_ended {
            self.window_end = Some(now + WINDOW);
            self.counts.clear();
        }

        let count = self.counts.entry(node.clone()).or_default();
        *count += 1;
        *count <= OPENINGS_MAX
    }
}
