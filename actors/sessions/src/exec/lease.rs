//! The open transfers of volumes. A hold in the store lasts only as long as its lease in the
//! leader's memory.

use std::{collections::BTreeMap, time::Duration};

use tokio::{sync::watch, time::Instant};

/// How long a transfer may make no progress. The final sync of a slow disk takes minutes.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// How many transfers can be open in a cluster.
const LEASES_MAX: usize = 32;

/// When each lease was last renewed.
pub(super) type Leases = watch::Sender<BTreeMap<String, Instant>>;

/// Keeps the hold of one transfer on its volumes valid. The lease ends when it is dropped.
pub struct HoldLease {
    pub id: String,
    leases: Leases,
}

impl HoldLease {
    /// Takes a lease. Returns `None` if too many are open, or if the ID is in use.
    pub(super) fn new(leases: &Leases, id: String) -> Option<Self> {
        let is_added = leases.send_if_modified(|open| {
            if open.len() >= LEASES_MAX {
                return false;
            }
            let previous = open.insert(id.clone(), Instant::now());
            previous.is_none()
        });

        is_added.then(|| Self { id, leases: leases.clone() })
    }

    /// Records progress, so that the transfer does not count as stalled.
    pub fn renew(&self) {
        self.leases.send_modify(|open| {
            if let Some(renewed_at) = open.get_mut(&self.id) {
                *renewed_at = Instant::now();
            }
        });
    }
}

impl Drop for HoldLease {
    fn drop(&mut self) {
        self.leases.send_modify(|open| {
            open.remove(&self.id);
        });
    }
}
