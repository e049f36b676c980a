//! Remembers which rows the bound copy of each volume has had, and checks that no disk loses a row (`disks`).

use std::collections::BTreeMap;

use super::{Moment, home};
use crate::backups::application;

/// The content of a volume that an operator has put in the place of a bound copy.
pub(in crate::backups) const FORGED_ROWS: &[u8] = b"rows of another database";

/// How many of its last rows identify the content of a volume, together with their number. Rows are random bytes.
const TAIL_LENGTH: usize = 8;

/// Stands for the content of a volume, which would take too much memory.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Fingerprint {
    pub(super) length: usize,
    tail: Vec<u8>,
}

impl Fingerprint {
    fn of(rows: &[u8]) -> Self {
        Self { length: rows.len(), tail: rows[rows.len().saturating_sub(TAIL_LENGTH)..].to_vec() }
    }

    /// Whether some rows begin with this content.
    pub(super) fn is_in(&self, rows: &[u8]) -> bool {
        rows.get(..self.length).is_some_and(|beginning| beginning.ends_with(&self.tail))
    }
}

/// What the bound copy of a volume had from some time on. All these rows count as acknowledged.
pub(super) struct CopyState {
    since: i64,
    pub(super) node: String,
    pub(super) content: Fingerprint,
}

#[derive(Default)]
pub(super) struct RowHistory {
    /// By the names of the volumes, the oldest first.
    states: BTreeMap<&'static str, Vec<CopyState>>,
    /// The last content of each volume on each worker.
    contents: BTreeMap<(&'static str, String), Fingerprint>,
}

impl RowHistory {
    pub(super) fn look(&mut self, moment: &Moment<'_>) {
        self.check_disks(moment);

        for volume in application::volumes() {
            let Some(node) = home(moment.view, volume) else { continue };
            if !moment.world.workers().contains(&node.as_str()) {
                continue;
            }

            let on_disk = moment.world.disk(&node).volumes.borrow();
            let Some(rows) = on_disk.get(volume).filter(|rows| !rows.starts_with(FORGED_ROWS))
            else {
                continue;
            };
            let state = CopyState { since: moment.now, node, content: Fingerprint::of(rows) };
            self.states.entry(volume).or_default().push(state);
        }
    }

    /// Returns the state of a volume just before a time, and all later ones.
    pub(super) fn states_from(&self, volume: &str, time: i64) -> &[CopyState] {
        let states = self.states.get(volume).map_or(&[][..], Vec::as_slice);
        let earlier_count = states.partition_point(|state| state.since < time);

        &states[earlier_count.saturating_sub(1)..]
    }

    /// The rows of a volume may pass to another volume of its disk, but must not vanish.
    fn check_disks(&mut self, moment: &Moment<'_>) {
        for ((node, volume), content) in &self.contents {
            let on_disk = moment.world.disk(node).volumes.borrow();
            let is_kept = on_disk.get(volume).is_some_and(|rows| content.is_in(rows))
                || on_disk.values().any(|rows| content.is_in(rows));

            assert!(is_kept, "disks: {node} has lost the rows of {volume}");
        }

        for node in moment.world.workers() {
            for (volume, rows) in moment.world.disk(node).volumes.borrow().iter() {
                self.contents.insert((node, volume.clone()), Fingerprint::of(rows));
            }
        }
    }
}
