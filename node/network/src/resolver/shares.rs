//! Divides a limit among its users. The more is in use, the less one may have, so that a few cannot take everything.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

/// The total, and the count of each user. Clones share them.
#[derive(Clone)]
pub(super) struct Shares<K>(Rc<RefCell<(usize, BTreeMap<K, usize>)>>);

/// Counts until it is dropped.
pub(super) struct SharePermit<K: Ord + Copy>(Shares<K>, K);

impl<K> Default for Shares<K> {
    fn default() -> Self {
        Self(Rc::default())
    }
}

impl<K: Ord + Copy> Shares<K> {
    pub(super) fn take(&self, user: K, own_max: usize, total_max: usize) -> Option<SharePermit<K>> {
        let (total, counts) = &mut *self.0.borrow_mut();
        let own = counts.get(&user).copied().unwrap_or(0);
        (own < own_max.min(total_max.saturating_sub(*total).div_ceil(4))).then(|| {
            counts.insert(user, own + 1);
            *total += 1;
            SharePermit(self.clone(), user)
        })
    }

    pub(super) fn is_used(&self) -> bool {
        self.0.borrow().0 > 0
    }
}

impl<K: Ord + Copy> Drop for SharePermit<K> {
    fn drop(&mut self) {
        let (total, counts) = &mut *self.0.0.borrow_mut();
        *total -= 1;
        if let Some(count @ 2..) = counts.remove(&self.1) {
            counts.insert(self.1, count - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greedy_users_leave_room_for_others() {
        let shares = Shares::default();
        let take_all = |user| Vec::from_iter(std::iter::from_fn(|| shares.take(user, 18, 100)));
        let taken = [0, 1, 2].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [18, 17, 13]);
        drop(taken);
        assert!(!shares.is_used() && take_all(2).len() == 18);
    }
}
