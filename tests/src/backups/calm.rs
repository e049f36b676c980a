//! Remembers which faults are active, and when the others have ended. BackupCheckers with a time limit count only calm time.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

/// What a fault concerns.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Trouble {
    /// The managers, or the actor that makes backups.
    Leader,
    /// A worker, or the whole destination.
    Machine,
    Marker,
    /// Only the set with this repository.
    Set(&'static str),
}

#[derive(Default)]
pub(super) struct Calm {
    active: BTreeSet<Trouble>,
    ended_at: BTreeMap<Trouble, Instant>,
}

impl Calm {
    /// Notes a fault that lasts until [`Self::end_all`].
    pub(super) fn begin(&mut self, trouble: Trouble) {
        self.active.insert(trouble);
    }

    /// Notes a fault from which the cluster can recover at once.
    pub(super) fn interrupt(&mut self, trouble: Trouble) {
        self.ended_at.insert(trouble, Instant::now());
    }

    pub(super) fn end_all(&mut self) {
        while let Some(trouble) = self.active.pop_first() {
            self.interrupt(trouble);
        }
    }

    /// Whether the backups of some set have a fault of their own.
    pub(super) fn has_troubled_set(&self) -> bool {
        self.active.iter().any(|trouble| matches!(trouble, Trouble::Set(_)))
    }

    /// Returns for how long there was no fault that `counts`, but at most the time from `since`.
    pub(super) fn time_without(
        &self,
        counts: impl Fn(Trouble) -> bool,
        since: Instant,
    ) -> Duration {
        if self.active.iter().any(|trouble| counts(*trouble)) {
            return Duration::ZERO;
        }

        let ends = self.ended_at.iter().filter(|(trouble, _)| counts(**trouble));
        ends.map(|(_, end)| *end).fold(since, Instant::max).elapsed()
    }

    /// The same for the faults that concern a set.
    pub(super) fn time_of_set(&self, repository: &str, since: Instant) -> Duration {
        let counts = |trouble| !matches!(trouble, Trouble::Set(other) if other != repository);
        self.time_without(counts, since)
    }

    /// The same for all faults.
    pub(super) fn time(&self, since: Instant) -> Duration {
        self.time_without(|_| true, since)
    }
}
