//! Decides which rows every answer of the database must contain.

use std::collections::BTreeSet;

use super::finding::Finding;

pub(super) type Rows = BTreeSet<u64>;

/// The rows that the database has acknowledged, except those whose loss is excused.
#[derive(Default)]
pub(super) struct Ledger {
    acknowledged: Rows,
    /// Whether the present step itself has destroyed the last complete copy.
    is_loss_expected: bool,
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

    pub(super) fn begin_step(&mut self) {
        self.is_loss_expected = false;
    }

    /// Compares the copies before and after the drill has deleted some. A copy that was gone
    /// before is the fault of the cluster.
    pub(super) fn record_destruction(&mut self, before: &[Rows], after: &[Rows]) {
        let is_complete = |copy: &Rows| copy.is_superset(&self.acknowledged);
        self.is_loss_expected = before.iter().any(is_complete) && !after.iter().any(is_complete);
    }

    /// Takes note that a command has reported lost data, and offers to go on with the `offered`
    /// rows. That excuses the loss of the others only if the drill has caused it.
    pub(super) fn accept_reported_loss(&mut self, offered: &Rows) {
        if self.is_loss_expected {
            self.acknowledged.retain(|row| offered.contains(row));
        }
    }
}
