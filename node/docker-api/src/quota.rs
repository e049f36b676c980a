//! The limits of one socket, and those of all sockets of tasks together.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// All tasks together get this many times the limit of one socket.
const SHARED_FACTOR: usize = 2;

/// This fraction of its limit is reserved for each socket, so that other tasks cannot lock it out.
const RESERVED_DIVISOR: usize = 128;

/// An amount that the clients of a socket may use. Clones share it.
#[derive(Clone)]
pub(crate) struct Quota {
    max: usize,
    /// What is left of this socket's limit.
    own: Arc<Semaphore>,
    /// What is left of the total of this socket and its siblings.
    shared: Arc<Semaphore>,
}

/// An amount that counts against a quota until the permit is dropped.
pub(crate) struct QuotaPermit {
    _own: OwnedSemaphorePermit,
    _shared: OwnedSemaphorePermit,
}

impl Quota {
    pub(crate) fn new(max: usize) -> Self {
        Self {
            max,
            own: Semaphore::new(max).into(),
            shared: Semaphore::new(SHARED_FACTOR * max).into(),
        }
    }

    /// Returns the quota of another socket, which shares the total with this socket.
    pub(crate) fn sibling(&self) -> Self {
        Self { own: Semaphore::new(self.max).into(), ..self.clone() }
    }

    /// Takes an amount if both the socket and the total have room for it. An amount above the
    /// limit takes the whole limit, so that it can still succeed on an idle socket.
    pub(crate) fn try_take(&self, amount: usize) -> Option<QuotaPermit> {
        let amount = amount.min(self.max) as u32;
        let own = self.own.clone().try_acquire_many_owned(amount).ok()?;

        // A small part of each socket's limit does not count against the total, so that other tasks
        // cannot lock the socket out.
        let is_within_reserve = self.used() <= self.max / RESERVED_DIVISOR;
        let shared_amount = if is_within_reserve { 0 } else { amount };
        let shared = self.shared.clone().try_acquire_many_owned(shared_amount).ok()?;

        Some(QuotaPermit { _own: own, _shared: shared })
    }

    /// Returns how much of its own limit the socket uses.
    fn used(&self) -> usize {
        self.max - self.own.available_permits()
    }

    /// Waits for one unit. The first unit of a socket does not count against the total, so that
    /// other tasks cannot lock the socket out.
    pub(crate) async fn take(&self) -> QuotaPermit {
        let own = self.own.clone().acquire_owned().await.expect("it is never closed");

        let is_first = self.used() == 1;
        let shared_amount = if is_first { 0 } else { 1 };
        let shared = self.shared.clone().acquire_many_owned(shared_amount).await;
        let shared = shared.expect("it is never closed");

        QuotaPermit { _own: own, _shared: shared }
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;

    const LIMIT: usize = 1_024;
    /// What a socket can take without counting against the total: `LIMIT / RESERVED_DIVISOR`.
    const RESERVE: usize = 8;

    /// Takes single units until the quota refuses.
    fn exhaust(quota: &Quota) -> Vec<QuotaPermit> {
        iter::from_fn(|| quota.try_take(1)).collect()
    }

    #[test]
    fn sockets_share_a_total_and_each_keeps_a_reserve() {
        let quota = Quota::new(LIMIT);

        let first = exhaust(&quota.sibling());
        let second = exhaust(&quota.sibling());
        let third = exhaust(&quota.sibling());
        let fourth = exhaust(&quota.sibling());

        // The total is `SHARED_FACTOR` times the limit, which is enough for two sockets.
        assert_eq!(first.len(), LIMIT);
        assert_eq!(second.len(), LIMIT);
        // The third socket gets its own reserve, and what is left of the total because the first
        // two reserves did not count against it.
        assert_eq!(third.len(), RESERVE + 2 * RESERVE);
        assert_eq!(fourth.len(), RESERVE);
    }

    #[test]
    fn dropped_permits_return_to_the_total() {
        let quota = Quota::new(LIMIT);
        // Four sockets are more than enough to use up the shared total, which is twice `LIMIT`.
        let permits = Vec::from_iter((0..4).map(|_| exhaust(&quota.sibling())));

        drop(permits);

        assert_eq!(exhaust(&quota).len(), LIMIT);
    }
}
