//! Decides from the events of a container whether it has ended because its engine stopped.
//!
//! An engine that stops first closes its socket. The open stream still gets `kill` and `die` for
//! each container, and then ends. The next engine only shows an exit code, which may be 0.

use std::time::Duration;

use time::OffsetDateTime;
use tokio::time::Instant;

/// How far the engine has come with stopping a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum StopProgress {
    #[default]
    NotBegun,
    Signalled,
    Stopped,
}

/// What the stream of events has shown of one container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EventHistory {
    stop: StopProgress,
    /// Whether the stream has ended since the container was last seen running.
    has_gap: bool,
    last_signal_at: Option<Instant>,
    /// When the engine sent that signal, by its own clock, in Unix nanoseconds.
    signal_time: Option<i64>,
    /// Whether the engine has reported the end of a `docker stop`. That event can precede the exit or follow it.
    has_stop_event: bool,
    /// Whether the container has started again since its stop. A subscriber may still have to judge that stop.
    has_later_run: bool,
}

impl EventHistory {
    pub(crate) fn record_signal(&mut self) {
        self.last_signal_at = Some(Instant::now());
        if self.has_later_run && !self.has_gap {
            self.record_restarted();
        }

        // A new stream repeats old events, and those may be signals that ended nothing.
        if self.stop == StopProgress::NotBegun && !self.has_gap {
            self.stop = StopProgress::Signalled;
        }
    }

    pub(crate) fn set_signal_time(&mut self, unix_nanos: Option<i64>) {
        self.signal_time = unix_nanos;
    }

    /// Returns the history of one run that has ended. A new stream may be halfway through the events of earlier runs.
    pub(crate) fn of_run(self, started: OffsetDateTime, finished: OffsetDateTime) -> Self {
        let is_clock_set_back = finished < started;
        let precedes_start =
            self.signal_time.is_some_and(|time| i128::from(time) < started.unix_timestamp_nanos());

        if precedes_start && !is_clock_set_back {
            return Self { has_gap: self.has_gap, ..Self::default() };
        }
        self
    }

    pub(crate) fn record_exit(&mut self) {
        if self.has_later_run && !self.has_gap {
            self.record_restarted();
        }

        if self.stop == StopProgress::Signalled && !self.has_gap {
            self.stop = StopProgress::Stopped;
        }
    }

    pub(crate) fn record_stop_event(&mut self) {
        if self.stop != StopProgress::NotBegun && !self.has_gap {
            self.has_stop_event = true;
        }
    }

    pub(crate) fn record_start(&mut self) {
        self.has_later_run = self.is_stopped();
    }

    pub(crate) fn record_gap(&mut self) {
        self.has_gap = true;
    }

    /// Forgets a gap that the container has survived.
    pub(crate) fn record_running(&mut self) {
        if self.has_gap {
            *self = Self::default();
        }
    }

    /// Forgets the stop of an earlier run, which a new stream repeats.
    pub(crate) fn record_restarted(&mut self) {
        if self.is_stopped() {
            self.stop = StopProgress::NotBegun;
            self.has_stop_event = false;
            self.has_later_run = false;
        }
    }

    /// Whether the container has ended after a signal of the engine, and so not by itself.
    pub(crate) fn is_stopped(self) -> bool {
        self.stop == StopProgress::Stopped
    }

    /// Whether the engine has sent the container any signal.
    pub(crate) fn is_signalled(self) -> bool {
        self.last_signal_at.is_some()
    }

    /// Whether the signal before the end is recent. An older one, such as that of a reload, has not stopped the container.
    pub(crate) fn is_stopped_within(self, time: Duration) -> bool {
        self.is_stopped() && self.last_signal_at.is_some_and(|at| at.elapsed() <= time)
    }

    /// Whether the engine has completed a `docker stop`, and has stayed up. A mere signal does not count.
    pub(crate) fn is_stopped_on_request(self) -> bool {
        self.is_stopped() && self.has_stop_event && !self.has_gap
    }

    /// Whether an exit with 0 is due to the end of the engine. A task that is expected to finish
    /// may have done so in the meantime, so it counts only if the engine was seen to stop it.
    pub(crate) fn has_ended_with_engine(self, is_expected_to_finish: bool) -> bool {
        self.has_gap && (self.is_stopped() || !is_expected_to_finish)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A new stream repeats the stop of an earlier run, and the next run may end before anything has looked at it.
    #[test]
    fn crash_after_a_restart_is_no_stop() {
        let mut history = EventHistory::default();
        history.record_signal();
        history.record_exit();
        history.record_stop_event();
        history.record_start();

        history.record_exit();

        assert!(!history.is_stopped() && !history.is_stopped_on_request());
    }

    fn time(seconds: i64) -> OffsetDateTime {
        OffsetDateTime::from_unix_timestamp(seconds).unwrap()
    }

    fn stopped_at_second_5() -> EventHistory {
        let mut history = EventHistory::default();
        history.record_signal();
        history.set_signal_time(Some(5_000_000_000));
        history.record_exit();
        history.record_stop_event();
        history
    }

    #[test]
    fn stop_before_the_start_of_a_run_does_not_concern_that_run() {
        assert!(stopped_at_second_5().of_run(time(4), time(6)).is_stopped_on_request());
        assert!(!stopped_at_second_5().of_run(time(6), time(7)).is_signalled());
    }

    #[test]
    fn stop_counts_although_the_clock_was_set_back_during_the_run() {
        assert!(stopped_at_second_5().of_run(time(3600), time(6)).is_stopped_on_request());
    }

    /// A daemon that starts gets the events of both runs at once.
    #[test]
    fn kill_after_a_restart_is_no_stop() {
        let mut history = EventHistory::default();
        history.record_signal();
        history.record_exit();
        history.record_stop_event();
        history.record_start();
        assert!(history.is_stopped_on_request());

        history.record_signal();
        history.record_exit();

        assert!(history.is_stopped() && !history.is_stopped_on_request());
    }
}
