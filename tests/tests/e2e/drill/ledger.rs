//! Decides which rows every answer of the database must contain.

use std::collections::BTreeSet;

use super::finding::Finding;

pub(super) type Rows = BTreeSet<u64>;

/// The rows that the database has acknowledged, except those whose loss is excused.
#[derive(Default)]
pub(super) struct Ledger {
    acknowledged: Rows,
}

impl Ledger {
    pub(super) fn acknowledged(&self) -> &Rows {
        &self.acknowledged
    }

    /// Records an acknowledged row, and checks the rows that the same answer lists. Further rows
    /// are no fault, because an insert can commit although its answer is lost.
    pub(super) fn record(&mut self, inserted: u64, listed: &Rows) -> Result<(), Finding> {
        self.acknowledged.insert(inserted);

        match self.acknowledged.difference(listed).count() {
            0 => Ok(()),
            missing => Err(Finding::MissingRows { missing, acknowledged: self.acknowledged.len() }),
        }
    }

    /// Takes note that a command has reported lost data, and offers to go on with the `offered`
    /// rows. That excuses the loss of the others only if none of the remaining copies is complete.
    pub(super) fn accept_reported_loss(&mut self, remaining: &[Rows], offered: &Rows) {
        let has_complete_copy = remaining.iter().any(|copy| copy.is_superset(&self.acknowledged));
        if !has_complete_copy {
            self.acknowledged.retain(|row| offered.contains(row));
        }
    }
}
