//! Divides a limit among its users. The more is in use, the less one user may have, so that a few
//! cannot take everything.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

/// A user gets no more permits once it has the free ones divided by this number.
const FREE_SHARE_DIVISOR: usize = 4;

struct ShareCounts<K> {
    total: usize,
    by_user: BTreeMap<K, usize>,
}

/// The permits that are in use. Clones share the counts.
#[derive(Clone)]
pub(super) struct Shares<K> {
    counts: Rc<RefCell<ShareCounts<K>>>,
}

/// Counts for a user until it is dropped.
pub(super) struct SharePermit<K: Ord + Copy> {
    shares: Shares<K>,
    user: K,
}

impl<K> Default for Shares<K> {
    /// Starts without permits. A derived implementation would require `K: Default`.
    fn default() -> Self {
        let counts = ShareCounts { total: 0, by_user: BTreeMap::new() };
        Self { counts: Rc::new(RefCell::new(counts)) }
    }
}

impl<K: Ord + Copy> Shares<K> {
    /// Returns a permit, unless the user already has `own_max` permits, or a quarter as many as are
    /// still free of `total_max`. The second limit shrinks as permits are taken, which leaves room
    /// for users that come later.
    pub(super) fn take(&self, user: K, own_max: usize, total_max: usize) -> Option<SharePermit<K>> {
        let mut counts = self.counts.borrow_mut();
        let own = counts.by_user.get(&user).copied().unwrap_or(0);
        let free = total_max.saturating_sub(counts.total);
        if own >= own_max || own >= free.div_ceil(FREE_SHARE_DIVISOR) {
            return None;
        }

        counts.by_user.insert(user, own + 1);
        counts.total += 1;
        Some(SharePermit { shares: self.clone(), user })
    }

    /// Returns whether any permit is in use.
    pub(super) fn is_used(&self) -> bool {
        self.counts.borrow().total > 0
    }
}

impl<K: Ord + Copy> Drop for SharePermit<K> {
    /// Frees the permit. A user without permits is forgotten, so that the map stays bounded.
    fn drop(&mut self) {
        let mut counts = self.shares.counts.borrow_mut();
        counts.total -= 1;

        let own = counts.by_user.get_mut(&self.user).expect("a user with a permit is counted");
        *own -= 1;
        if *own == 0 {
            counts.by_user.remove(&self.user);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN_MAX: usize = 18;
    const TOTAL_MAX: usize = 100;

    /// Takes permits for a user until it gets no more.
    fn take_all(shares: &Shares<char>, user: char) -> Vec<SharePermit<char>> {
        std::iter::from_fn(|| shares.take(user, OWN_MAX, TOTAL_MAX)).collect()
    }

    #[test]
    fn greedy_users_leave_room_for_others() {
        let shares = Shares::default();

        let permits = ['a', 'b', 'c'].map(|user| take_all(&shares, user));

        // A user stops at a quarter of the free permits, rounded up. Of 100, `a` takes its maximum
        // of 18, `b` stops at 17 with 65 free, and `c` at 13 with 52 free.
        assert_eq!(permits.each_ref().map(Vec::len), [OWN_MAX, 17, 13]);
    }

    #[test]
    fn dropped_permits_are_free_again() {
        let shares = Shares::default();
        let permits = ['a', 'b', 'c'].map(|user| take_all(&shares, user));

        drop(permits);

        assert!(!shares.is_used());
        assert_eq!(take_all(&shares, 'c').len(), OWN_MAX);
    }
}
