//! The capacity of a transaction. One transaction is one log entry, whose size is limited.

use std::collections::BTreeSet;

use prost::Message;
use protocol::objects::Task;

use crate::store::{CHANGES_PER_TRANSACTION, Error, TRANSACTION_BYTES_MAX};

/// The estimated size of a task without its bodies and lists: IDs, status and times. Deliberately
/// high.
const REST_BYTES: usize = 1024;

/// The maximum size of all tasks in one transaction. A quarter of the limit for entries stays free,
/// because the sizes of tasks are estimates.
const BYTES_MAX: usize = TRANSACTION_BYTES_MAX / 4 * 3;

/// The size of a typical object. The maximum number of such objects fills a transaction.
pub const USUAL_BYTES: usize = BYTES_MAX / CHANGES_PER_TRANSACTION;

/// Converts a size into a number of typical objects, at least 1. Queues use it so that large
/// objects do not delay others.
pub fn weight(bytes: usize) -> usize {
    (bytes / USUAL_BYTES).max(1)
}

/// The remaining capacity of a transaction, mostly for tasks.
#[derive(Debug)]
pub struct TransactionCapacity {
    objects: usize,
    bytes: usize,
    full: bool,
}

impl Default for TransactionCapacity {
    fn default() -> Self {
        Self::new()
    }
}

impl TransactionCapacity {
    /// The capacity of an empty transaction.
    pub fn new() -> Self {
        Self { objects: CHANGES_PER_TRANSACTION, bytes: BYTES_MAX, full: false }
    }

    /// Writes one key after the other while the transaction has capacity, and returns the other keys.
    /// `write` returns whether everything for its key fitted.
    pub fn fill<K: Ord>(
        keys: BTreeSet<K>,
        mut write: impl FnMut(&K, &mut Self) -> Result<bool, Error>,
    ) -> Result<BTreeSet<K>, Error> {
        let mut capacity = Self::new();
        let mut left = BTreeSet::new();
        for key in keys {
            if capacity.is_full() || !write(&key, &mut capacity)? {
                left.insert(key);
            }
        }
        Ok(left)
    }

    /// The estimated size of everything reserved so far.
    pub fn taken_bytes(&self) -> usize {
        BYTES_MAX - self.bytes
    }

    /// Reserves capacity for tasks that must be written together, and returns whether they fit. The
    /// first reservation always succeeds, so that every transaction makes progress.
    pub fn reserve<'t>(&mut self, together: impl IntoIterator<Item = &'t Task>) -> bool {
        let add = |(objects, bytes), task| (objects + 1, bytes + encoded_bytes(task));
        let (objects, bytes) = together.into_iter().fold((0, 0), add);
        self.reserve_objects(objects, bytes)
    }

    /// Reserves capacity for one object of another kind with this encoded size.
    pub fn reserve_bytes(&mut self, bytes: usize) -> bool {
        self.reserve_objects(1, bytes)
    }

    /// Whether a reservation has failed. The caller can then skip all remaining keys.
    pub fn is_full(&self) -> bool {
        self.full
    }

    /// Reserves capacity for several objects that have this encoded size together.
    pub fn reserve_objects(&mut self, objects: usize, bytes: usize) -> bool {
        let is_first = self.objects == CHANGES_PER_TRANSACTION;
        if !is_first && (self.objects < objects || self.bytes < bytes) {
            self.full = true;
            return false;
        }
        self.objects = self.objects.saturating_sub(objects);
        self.bytes = self.bytes.saturating_sub(bytes);
        true
    }
}

/// Distributes items over as few transactions as they need, in order. `reserve` reserves the
/// capacity for one item.
pub fn fill_transactions<T>(
    items: Vec<T>,
    reserve: impl Fn(&mut TransactionCapacity, &T) -> bool,
) -> Vec<(Vec<T>, TransactionCapacity)> {
    let mut transactions: Vec<(Vec<T>, TransactionCapacity)> = Vec::new();
    for item in items {
        if let Some((together, capacity)) = transactions.last_mut()
            && reserve(capacity, &item)
        {
            together.push(item);
            continue;
        }
        let mut capacity = TransactionCapacity::new();
        reserve(&mut capacity, &item);
        transactions.push((vec![item], capacity));
    }
    transactions
}

/// The estimated size of a task in a log entry.
pub fn encoded_bytes(task: &Task) -> usize {
    let endpoint = task.endpoint.as_ref().map_or(0, |endpoint| endpoint.encoded_len());
    let own = task.annotations.as_ref().map_or(0, |annotations| annotations.encoded_len());
    let driver = task.log_driver.as_ref().map_or(0, |driver| driver.encoded_len());
    let facts = task.service_facts.as_ref().map_or(0, |facts| facts.encoded_len());
    let lists = encoded_list(&task.networks)
        + encoded_list(&task.assigned_generic_resources)
        + encoded_list(&task.volumes);
    let bodies = task.spec.encoded_len() + task.service_annotations.encoded_len();
    bodies + facts + own + endpoint + driver + lists + REST_BYTES
}

fn encoded_list(list: &[impl Message]) -> usize {
    list.iter().map(Message::encoded_len).sum()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use protocol::wire::{Annotations, ContainerSpec, TaskSpec, task_spec::Runtime};

    use super::*;

    fn task(bytes: usize) -> Task {
        let container = ContainerSpec { dir: "x".repeat(bytes), ..Default::default() };
        let runtime = Some(Runtime::Container(container));
        Task { spec: Arc::new(TaskSpec { runtime, ..Default::default() }), ..Task::default() }
    }

    #[test]
    fn service_labels_count_towards_the_size() {
        let labels = [("x".to_owned(), "y".repeat(100_000))].into();
        let annotations = Annotations { labels, ..Annotations::default() };
        let task = Task { service_annotations: Arc::new(annotations), ..task(0) };
        assert_eq!(how_many(&task), 11);
    }

    fn how_many(task: &Task) -> usize {
        let mut capacity = TransactionCapacity::new();
        std::iter::repeat_with(|| capacity.reserve([task])).take_while(|fits| *fits).count()
    }

    #[test]
    fn number_limits_small_tasks_and_size_limits_large_ones() {
        assert_eq!(how_many(&task(0)), CHANGES_PER_TRANSACTION);
        assert_eq!(how_many(&task(100_000)), 11);
        assert_eq!(how_many(&task(10 * TRANSACTION_BYTES_MAX)), 1, "the first one always fits");
    }

    #[test]
    fn keys_are_written_until_the_transaction_is_full() {
        let keys = |count| (0..count).collect::<BTreeSet<_>>();
        let left = TransactionCapacity::fill(keys(CHANGES_PER_TRANSACTION + 9), |_, capacity| {
            Ok(capacity.reserve_bytes(0))
        });
        assert_eq!(left.unwrap().first(), Some(&CHANGES_PER_TRANSACTION));
        let failed = TransactionCapacity::fill(keys(1), |_, _| Err(Error::NotExist));
        assert_eq!(failed, Err(Error::NotExist));
    }

    #[test]
    fn items_fill_one_transaction_after_the_other() {
        let (small, items) = (task(0), Vec::from_iter(0..=2 * CHANGES_PER_TRANSACTION));
        let transactions =
            fill_transactions(items.clone(), |capacity, _| capacity.reserve([&small]));
        let sizes: Vec<_> = transactions.iter().map(|(items, _)| items.len()).collect();
        assert_eq!(sizes, [CHANGES_PER_TRANSACTION, CHANGES_PER_TRANSACTION, 1]);
        assert!(transactions.into_iter().flat_map(|(items, _)| items).eq(items), "in order");
    }

    #[test]
    fn tasks_reserved_together_are_not_separated() {
        let (small, mut capacity) = (task(0), TransactionCapacity::new());
        assert!(!capacity.is_full());
        assert!(capacity.reserve(vec![&small; CHANGES_PER_TRANSACTION - 1]));
        assert!(!capacity.reserve([&small, &small]));
        assert!(capacity.reserve([&small]));
        assert!(!capacity.reserve([&small]));
        assert!(capacity.is_full());
    }
}
