//! The open transfers (moves and exports) of volumes. A transfer writes a *hold* into the store, which keeps the tasks
//! of its volumes from starting, and has a *lease* in the leader's memory. The leader ends a hold that has no lease, so
//! that an abandoned transfer does not block tasks for ever.

use std::{collections::BTreeMap, time::Duration};

use tokio::{sync::watch, time::Instant};

/// How long a transfer may make no progress. The final sync of a slow disk takes minutes.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// How many transfers can be open in a cluster.
const LEASES_MAX: usize = 32;

/// When each lease was last renewed.
pub(super) type Leases = watch::Sender<BTreeMap<String, Instant>>;

/// Keeps the hold of one transfer on its volumes valid. The lease ends when any of its handles is dropped.
pub struct HoldLease {
    pub id: String,
    leases: Leases,
    is_handed_over: bool,
}

impl HoldLease {
    /// Takes a lease. Returns `None` if too many are open, or if the ID is in use.
    pub(super) fn new(leases: &Leases, id: String) -> Option<Self> {
        // The channel serves as a shared map. `send_if_modified` locks the map, and returns the result of the closure.
        let is_added = leases.send_if_modified(|open| {
            if open.contains_key(&id) {
                return false;
            }
            // If leadership ends just after a lease was handed over, no handle is left to end that lease.
            if open.len() >= LEASES_MAX {
                open.retain(|_, renewed_at| renewed_at.elapsed() < STALL_TIMEOUT);
            }
            if open.len() >= LEASES_MAX {
                return false;
            }
            open.insert(id.clone(), Instant::now());
            true
        });

        is_added.then(|| Self { id, leases: leases.clone(), is_handed_over: false })
    }

    /// Returns another handle on a lease, unless the lease has ended.
    pub(super) fn share(leases: &Leases, id: &str) -> Option<Self> {
        let is_open = leases.borrow().contains_key(id);
        is_open.then(|| Self { id: id.to_owned(), leases: leases.clone(), is_handed_over: false })
    }

    /// Gives up this handle without ending the lease, for an owner that takes its own handle.
    pub fn hand_over(mut self) {
        self.is_handed_over = true;
    }

    /// Whether another handle has ended the lease.
    pub fn has_ended(&self) -> bool {
        !self.leases.borrow().contains_key(&self.id)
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
    /// Ends the lease however the transfer ends, also if its call is cancelled, so that the leader can end the
    /// hold.
    fn drop(&mut self) {
        if self.is_handed_over {
            return;
        }
        self.leases.send_modify(|open| {
            open.remove(&self.id);
        });
    }
}
