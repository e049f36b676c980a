//! The keys whose allocation failed, and the conditions that they wait for.

use std::collections::{BTreeMap, BTreeSet};

use super::{error::WakeCondition, state::AllocationKey};

/// Blocked keys, indexed by wake condition.
#[derive(Debug, Default)]
pub(crate) struct BlockedKeys {
    conditions: BTreeMap<AllocationKey, Vec<WakeCondition>>,
    by_condition: BTreeMap<WakeCondition, BTreeSet<AllocationKey>>,
}

impl BlockedKeys {
    /// Blocks a key until the first of its wake conditions is met.
    pub(crate) fn insert(&mut self, due: AllocationKey, causes: Vec<WakeCondition>) {
        self.remove(&due);
        for cause in &causes {
            self.by_condition.entry(cause.clone()).or_default().insert(due.clone());
        }
        self.conditions.insert(due, causes);
    }

    pub(crate) fn remove(&mut self, due: &AllocationKey) {
        for cause in self.conditions.remove(due).into_iter().flatten() {
            if let Some(all) = self.by_condition.get_mut(&cause) {
                all.remove(due);
                if all.is_empty() {
                    self.by_condition.remove(&cause);
                }
            }
        }
    }

    /// Whether a key waits for a condition.
    pub(crate) fn is_awaited(&self, cause: &WakeCondition) -> bool {
        self.by_condition.contains_key(cause)
    }

    pub(crate) fn contains(&self, due: &AllocationKey) -> bool {
        self.conditions.contains_key(due)
    }

    /// Unblocks and returns the first `at_most` keys that wait for a condition.
    pub(crate) fn wake(&mut self, cause: &WakeCondition, at_most: usize) -> Vec<AllocationKey> {
        let all = self.by_condition.get(cause).into_iter().flatten();
        let woken: Vec<_> = all.take(at_most).cloned().collect();
        woken.iter().for_each(|due| self.remove(due));
        woken
    }
}
