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
    own: Arc<Semaphore>,
    shared: Arc<Semaphore>,
}

/// Counts until it is dropped.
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

    /// The quota of another socket that shares the total with this one.
    pub(crate) fn sibling(&self) -> Self {
        Self { own: Semaphore::new(self.max).into(), ..self.clone() }
    }

    /// An amount above the limit takes all of it.
    pub(crate) fn try_take(&self, amount: usize) -> Option<QuotaPermit> {
        let amount = amount.min(self.max) as u32;
        let own = self.own.clone().try_acquire_many_owned(amount).ok()?;
        let is_reserved = self.max - self.own.available_permits() <= self.max / RESERVED_DIVISOR;
        let shared =
            self.shared.clone().try_acquire_many_owned(if is_reserved { 0 } else { amount });
        Some(QuotaPermit { _own: own, _shared: shared.ok()? })
    }

    /// Waits for one unit. The first of each socket is reserved.
    pub(crate) async fn take(&self) -> QuotaPermit {
        let own = self.own.clone().acquire_owned().await.expect("it is never closed");
        let is_first = self.own.available_permits() + 1 == self.max;
        let shared = self
            .shared
            .clone()
            .acquire_many_owned(u32::from(!is_first))
            .await
            .expect("it is never closed");
        QuotaPermit { _own: own, _shared: shared }
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;

    #[test]
    fn sockets_share_a_total_and_each_keeps_a_reserve() {
        let first = Quota::new(1_024);
        let exhaust = |quota: Quota| Vec::from_iter(iter::from_fn(|| quota.try_take(1)));
        let taken = [(); 4].map(|()| exhaust(first.sibling()));
        assert_eq!(taken.each_ref().map(Vec::len), [1_024, 1_024, 24, 8]);
        drop(taken);
        assert_eq!(exhaust(first).len(), 1_024);
    }
}
