//! Ports, VXLAN IDs and addresses in use, as numbers. They are stored as ranges: consecutive numbers need
//! one entry, and finding the next free number is fast.

use std::{collections::BTreeMap, ops::RangeInclusive};

/// Disjoint ranges of numbers: the first number of each, and the last. Adjacent ranges are merged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RangeSet(BTreeMap<u128, u128>);

impl RangeSet {
    /// Adds all numbers from `first` to `last`.
    pub(crate) fn insert(&mut self, mut first: u128, mut last: u128) {
        let reach = last.saturating_add(1);
        while let Some((from, to)) = self.last_within(first.saturating_sub(1), reach) {
            self.0.remove(&from);
            (first, last) = (first.min(from), last.max(to));
        }
        self.0.insert(first, last);
    }

    /// Removes all numbers from `first` to `last`.
    pub(crate) fn remove(&mut self, first: u128, last: u128) {
        while let Some((from, to)) = self.last_within(first, last) {
            self.0.remove(&from);
            if from < first {
                self.0.insert(from, first - 1);
            }
            if to > last {
                self.0.insert(last + 1, to);
            }
        }
    }

    /// The last range that contains a number from `first` to `last`.
    pub(crate) fn last_within(&self, first: u128, last: u128) -> Option<(u128, u128)> {
        let (from, to) = self.0.range(..=last).next_back()?;
        (*to >= first).then_some((*from, *to))
    }

    pub(crate) fn contains(&self, number: u128) -> bool {
        self.last_within(number, number).is_some()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Numbers in use, each by one or more users.
#[derive(Clone, Debug, Default)]
pub(crate) struct NumberPool {
    used: RangeSet,
    /// Numbers with several users, and the number of users besides the first.
    shared: BTreeMap<u128, u32>,
    /// The last number allocated from each range, by the first number of the range. It only determines
    /// where the next search starts.
    last: BTreeMap<u128, u128>,
}

/// The search positions are not compared.
impl PartialEq for NumberPool {
    fn eq(&self, other: &Self) -> bool {
        (&self.used, &self.shared) == (&other.used, &other.shared)
    }
}

impl NumberPool {
    /// Adds a user of a number.
    pub(crate) fn take(&mut self, number: u128) {
        if self.used.contains(number) {
            *self.shared.entry(number).or_default() += 1;
        } else {
            self.used.insert(number, number);
        }
    }

    /// Removes a user of a number. Returns whether the number is free now.
    pub(crate) fn release(&mut self, number: u128) -> bool {
        match self.shared.get_mut(&number) {
            Some(1) => drop(self.shared.remove(&number)),
            Some(users) => *users -= 1,
            None => self.used.remove(number, number),
        }
        !self.used.contains(number)
    }

    pub(crate) fn is_used(&self, number: u128) -> bool {
        self.used.contains(number)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.used.is_empty()
    }

    /// Takes the next free number after the last one allocated from a range, and continues at the start of
    /// the range after its end. The caller records the number with `set_last_allocated`.
    pub(crate) fn take_next(&mut self, range: &RangeInclusive<u128>) -> Option<u128> {
        let (first, end) = (*range.start(), *range.end());
        let last = self.last.get(&first).filter(|last| **last < end);
        let behind = last.map_or(first, |last| last + 1);
        let number = self.free(behind, end).or_else(|| self.free(first, end))?;
        self.take(number);
        Some(number)
    }

    /// Like `take_next`, but passes over some numbers.
    pub(crate) fn take_next_except(
        &mut self,
        range: &RangeInclusive<u128>,
        avoided: &[u128],
    ) -> Option<u128> {
        for number in avoided {
            self.take(*number);
        }
        let found = self.take_next(range);
        for number in avoided {
            self.release(*number);
        }
        found
    }

    /// Records the last number allocated from the range that begins with `first`.
    pub(crate) fn set_last_allocated(&mut self, first: u128, number: u128) {
        self.last.insert(first, number);
    }

    /// Whether a range contains a free number.
    pub(crate) fn has_free(&self, range: &RangeInclusive<u128>) -> bool {
        self.free(*range.start(), *range.end()).is_some()
    }

    /// The first free number between `from` and `to`.
    fn free(&self, from: u128, to: u128) -> Option<u128> {
        let free = match self.used.last_within(from, from) {
            Some((_, last)) => last.checked_add(1)?,
            None => from,
        };
        (free <= to).then_some(free)
    }

    /// Continues the search at the positions of `other`.
    pub(crate) fn copy_positions(&mut self, other: Self) {
        self.last = other.last;
    }
}
