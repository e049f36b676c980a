//! What a subscription to logs has returned, so that the next one neither loses nor repeats a line.
//!
//! A subscription begins at one time for all tasks. Lines of one task may arrive later than those
//! of others, and some tasks have been silent for days, so no last line says where to continue.
//! Instead, every minute of waiting for lines moves the beginning on, to a time before which all
//! lines have arrived. Lines after it that were already returned are skipped.

use std::{collections::BTreeMap, time::Duration};

use prost_types::Timestamp;
use protocol::wire::{LogMessage, LogSubscriptionOptions};

/// Longer than a task's next line needs to arrive, and more than the clocks of nodes differ.
const DELAY_MAX: Duration = Duration::from_secs(60);

/// Seconds and nanoseconds since 1970.
type LineTime = (i64, i32);

fn line_time(time: Timestamp) -> LineTime {
    (time.seconds, time.nanos)
}

/// The last line of a stream.
#[derive(Debug, Default)]
struct LastLine {
    time: LineTime,
    /// The number of lines with this time: all that a task writes at once have the same.
    count: usize,
    /// How many of them the current subscription has repeated; none once it is past them.
    repeated: Option<usize>,
}

/// What was returned, and what to ask for next.
#[derive(Debug)]
pub(super) struct LogProgress {
    /// The options of the next subscription.
    pub(super) options: LogSubscriptionOptions,
    /// The last lines by task and stream, if the next subscription repeats them.
    streams: BTreeMap<(String, i32), LastLine>,
    /// How long lines were waited for since the options were last changed.
    waited: Duration,
    /// No line that arrives after this wait is older.
    oldest: LineTime,
}

impl LogProgress {
    pub(super) fn new(options: LogSubscriptionOptions) -> Self {
        Self {
            options,
            streams: BTreeMap::new(),
            waited: Duration::ZERO,
            oldest: LineTime::default(),
        }
    }

    /// Records that a subscription has begun, which was requested at `now`.
    pub(super) fn begin(&mut self, now: Timestamp) {
        if self.options.tail != 0 {
            // The end of the existing logs is only asked for once.
            self.options.tail = 0;
            self.options.since = Some(now);
        }
        for last in self.streams.values_mut() {
            last.repeated = Some(0);
        }
        self.begin_wait(now);
    }

    fn begin_wait(&mut self, now: Timestamp) {
        self.waited = Duration::ZERO;
        self.oldest = (now.seconds - DELAY_MAX.as_secs() as i64, now.nanos);
    }

    /// Returns those of the received lines that are new, given how long they were waited for.
    pub(super) fn receive(
        &mut self,
        mut lines: Vec<LogMessage>,
        waited: Duration,
        now: Timestamp,
    ) -> Vec<LogMessage> {
        lines.retain(|line| self.is_new(line));
        self.waited += waited;
        if self.waited >= DELAY_MAX {
            let since = line_time(self.options.since.unwrap_or_default()).max(self.oldest);
            self.options.since = Some(Timestamp { seconds: since.0, nanos: since.1 });
            self.streams.retain(|_, last| last.time >= since);
            self.begin_wait(now);
        }
        lines
    }

    fn is_new(&mut self, line: &LogMessage) -> bool {
        let time = line_time(line.timestamp.unwrap_or_default());
        self.oldest = self.oldest.min(time);
        let task = line.context.as_ref().map(|context| context.task_id.clone());
        let last = self.streams.entry((task.unwrap_or_default(), line.stream)).or_default();
        if let Some(repeated) = last.repeated {
            if (time, repeated) < (last.time, last.count) {
                last.repeated = Some(repeated + usize::from(time == last.time));
                return false;
            }
            last.repeated = None;
        }
        if time != last.time {
            *last = LastLine { time, ..LastLine::default() };
        }
        last.count += 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use protocol::wire::LogContext;

    use super::*;

    const MINUTE: Duration = DELAY_MAX;

    fn at(seconds: i64) -> Timestamp {
        Timestamp { seconds, nanos: 0 }
    }

    fn line(task: &str, seconds: i64) -> LogMessage {
        let context = LogContext { task_id: task.to_owned(), ..LogContext::default() };
        LogMessage { context: Some(context), timestamp: Some(at(seconds)), ..LogMessage::default() }
    }

    /// The progress of a subscription that was requested at second 1,000.
    fn progress(options: LogSubscriptionOptions) -> LogProgress {
        let mut progress = LogProgress::new(options);
        progress.begin(at(1000));
        progress
    }

    /// Receives lines and returns the second from which on the next subscription asks for lines.
    fn since(
        progress: &mut LogProgress,
        lines: Vec<LogMessage>,
        waited: Duration,
        now: i64,
    ) -> Option<i64> {
        progress.receive(lines, waited, at(now));
        progress.options.since.map(|since| since.seconds)
    }

    #[test]
    fn old_lines_are_requested_again_until_all_have_arrived() {
        let mut progress = progress(LogSubscriptionOptions::default());
        let old = vec![line("ended", 10), line("a", 20)];
        assert_eq!(since(&mut progress, old, Duration::ZERO, 1001), None, "others may be older");
        assert_eq!(since(&mut progress, vec![line("a", 30)], MINUTE, 1060), Some(10));
        assert_eq!(since(&mut progress, vec![line("a", 40)], MINUTE, 1120), Some(40), "still old");
        assert_eq!(since(&mut progress, vec![line("a", 1130)], MINUTE, 1180), Some(1060));
        assert_eq!(since(&mut progress, Vec::new(), MINUTE, 1240), Some(1120));
        assert_eq!(progress.streams.len(), 1, "only the last line of one task may be repeated");
    }

    #[test]
    fn time_in_which_nothing_was_read_does_not_count() {
        let mut progress = progress(LogSubscriptionOptions::default());
        assert_eq!(since(&mut progress, vec![line("a", 10)], Duration::ZERO, 9000), None);
    }

    #[test]
    fn lines_before_those_that_were_asked_for_stay_out() {
        let asked = LogSubscriptionOptions { since: Some(at(990)), ..Default::default() };
        assert_eq!(since(&mut progress(asked), Vec::new(), MINUTE, 1060), Some(990));
        let asked = LogSubscriptionOptions { tail: -1, ..Default::default() };
        let mut progress = progress(asked);
        assert_eq!((progress.options.tail, progress.options.since), (0, Some(at(1000))));
        assert_eq!(since(&mut progress, Vec::new(), MINUTE, 1060), Some(1000));
    }

    #[test]
    fn only_repeated_lines_are_skipped() {
        let mut progress = progress(LogSubscriptionOptions::default());
        let count = |progress: &mut LogProgress, lines: Vec<LogMessage>| {
            progress.receive(lines, Duration::ZERO, at(1000)).len()
        };
        let burst = || vec![line("a", 5), line("a", 6), line("a", 6)];
        assert_eq!(count(&mut progress, burst()), 3);
        progress.begin(at(1001));
        let longer = [burst(), vec![line("a", 6), line("b", 1), line("a", 6)]].concat();
        assert_eq!(count(&mut progress, longer), 3);
        assert_eq!(count(&mut progress, vec![line("a", 4)]), 1, "a clock was set back");
    }
}
