//! Decides when the client has failed for so long that the cluster must say so.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

/// How long requests may fail before `service explain` and an alert must show it.
const UNREPORTED_MAX: Duration = Duration::from_secs(30);

/// After how long an outage the drill begins to look for reports. It is early enough for a report to have been
/// missing for [`RECOVERY_MAX`] when the outage reaches [`UNREPORTED_MAX`].
const FIRST_LOOK_DELAY: Duration = Duration::from_secs(15);

/// How long requests may still fail after the cluster looks healthy again: a server that runs does not yet listen.
const RECOVERY_MAX: Duration = Duration::from_secs(8);

/// The number of answers in a row that end an outage. With fewer, one that hits every third request would never last.
const ANSWERS_AT_END: usize = 6;

/// The client's present series of failures.
#[derive(Default)]
pub(super) struct Outage {
    /// The host that the drill has disconnected. No cluster can answer the requests to it.
    unplugged_host: Option<usize>,
    /// From the beginning of the first failed request to the end of the last.
    failures: Option<Range<Instant>>,
    last_failure_begun: Option<Instant>,
    /// The duration of the longest series so far, which may have ended.
    longest: Duration,
    answers_in_a_row: usize,
    /// Since when no look at the cluster has found a report.
    unreported_since: Option<Instant>,
    /// The metrics of each host at the first look. Rates count from there, and so leave out earlier outages.
    pub(super) first_metrics: Option<Vec<String>>,
}

impl Outage {
    pub(super) fn new(unplugged_host: Option<usize>) -> Self {
        Self { unplugged_host, ..Self::default() }
    }

    pub(super) fn record_failure(&mut self, host: usize, request: Range<Instant>) {
        if self.unplugged_host == Some(host) {
            return;
        }

        self.failures.get_or_insert(request.clone()).end = request.end;
        self.last_failure_begun = Some(request.start);
        self.longest = self.longest.max(self.duration());
        self.answers_in_a_row = 0;
    }

    pub(super) fn record_answer(&mut self) {
        self.answers_in_a_row += 1;
        if self.answers_in_a_row == ANSWERS_AT_END {
            *self = Self { longest: self.longest, ..Self::new(self.unplugged_host) };
        }
    }

    fn duration(&self) -> Duration {
        self.failures.as_ref().map_or(Duration::ZERO, |failed| failed.end - failed.start)
    }

    pub(super) fn longest(&self) -> Duration {
        self.longest
    }

    pub(super) fn needs_look(&self) -> bool {
        self.duration() >= FIRST_LOOK_DELAY
    }

    pub(super) fn is_long(&self) -> bool {
        self.duration() >= UNREPORTED_MAX
    }

    pub(super) fn record_report(&mut self) {
        self.unreported_since = None;
    }

    pub(super) fn record_missing_report(&mut self, now: Instant) {
        self.unreported_since.get_or_insert(now);
    }

    /// Whether the outage is long, and requests have gone on failing while the cluster looked healthy.
    pub(super) fn is_unreported(&self) -> bool {
        let (Some(failed), Some(since)) = (self.last_failure_begun, self.unreported_since) else {
            return false;
        };
        self.is_long() && failed > since + RECOVERY_MAX
    }
}
