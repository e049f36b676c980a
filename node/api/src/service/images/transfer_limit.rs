//! Limits the transfers of blobs for each caller, so that one cannot use up the files and threads of a manager.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use actors_state::api::Caller;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tonic::Status;

/// How many blobs one node or operator transfers at once.
const TRANSFERS_MAX: usize = 32;

/// The transfers in progress. Clones share them.
#[derive(Clone, Default)]
pub(super) struct TransferLimit {
    /// Only its permits keep a semaphore alive, so callers without a transfer are forgotten.
    by_caller: Arc<Mutex<BTreeMap<String, Weak<Semaphore>>>>,
}

impl TransferLimit {
    /// Counts a transfer until the permit is dropped. Refuses at once if the caller has too many.
    pub(super) async fn begin(&self, caller: &Caller) -> Result<OwnedSemaphorePermit, Status> {
        let mut by_caller = self.by_caller.lock().await;
        // Only permits keep a semaphore alive, so this forgets the callers that have no transfer.
        by_caller.retain(|_, semaphore| semaphore.strong_count() > 0);

        let entry = by_caller.entry(format!("{caller:?}")).or_default();
        let semaphore = entry.upgrade().unwrap_or_else(|| Arc::new(Semaphore::new(TRANSFERS_MAX)));
        *entry = Arc::downgrade(&semaphore);

        semaphore.try_acquire_owned().map_err(|_| {
            Status::aborted(format!("this client already transfers {TRANSFERS_MAX} layers"))
        })
    }
}

#[cfg(test)]
mod tests {
    use protocol::wire::NodeRole;

    use super::*;

    #[tokio::test]
    async fn only_the_caller_at_its_limit_is_refused_until_a_transfer_ends() {
        let worker = |id: &str| Caller::Node { id: id.into(), role: NodeRole::Worker };
        let limit = TransferLimit::default();
        let mut transfers = Vec::new();
        for _ in 0..TRANSFERS_MAX {
            transfers.push(limit.begin(&worker("busy")).await.unwrap());
        }

        assert!(limit.begin(&worker("busy")).await.is_err());
        assert!(limit.begin(&worker("other")).await.is_ok());

        transfers.pop();
        assert!(limit.begin(&worker("busy")).await.is_ok());
    }
}
