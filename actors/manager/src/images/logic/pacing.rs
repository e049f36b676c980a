//! When the image keeper needs its next pass.
//!
//! In a *pass*, a manager fetches and deletes blobs until its disk matches the images in the store.

use std::time::Duration;

use actors_state::store::{StoreEvent, state_key};
use protocol::swarm::StoredImage;

/// The time between two passes while nothing changes. No event reports a damaged blob or a failed push.
pub(crate) const PASS_INTERVAL: Duration = Duration::from_secs(60);

/// The delay after the first incomplete pass.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Whether a pass has left work for the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PassOutcome {
    Complete,
    /// A copy is still missing, or the store was not ready.
    Incomplete,
}

/// The delays between the passes since the last change.
pub(crate) struct PassPacing {
    retry_delay: Duration,
}

impl Default for PassPacing {
    /// Begins with the shortest delay, so that an incomplete pass right after a change is repeated soon.
    fn default() -> Self {
        Self { retry_delay: FIRST_RETRY_DELAY }
    }
}

impl PassPacing {
    /// Returns the delay before the next pass. The retry delay grows by only a quarter each time: the demotion of a
    /// manager is refused until a pass of the leader has recorded enough copies, so long delays would hold it up.
    pub(crate) fn delay_after(&mut self, outcome: PassOutcome) -> Duration {
        let delay = match outcome {
            PassOutcome::Complete => PASS_INTERVAL,
            PassOutcome::Incomplete => self.retry_delay,
        };

        self.retry_delay = PASS_INTERVAL.min(self.retry_delay * 5 / 4);
        delay
    }
}

/// Whether an image may have been stored, changed or removed.
pub(crate) fn affects_images(event: &StoreEvent) -> bool {
    match event {
        StoreEvent::Resync { .. } => true,
        StoreEvent::Committed { changes, .. } => {
            changes.resources.keys().any(|id| state_key::<StoredImage>(id).is_some())
        }
    }
}
