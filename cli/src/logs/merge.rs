//! Puts the lines of several tasks into the order of their times. Nodes send them at once, so the lines of an ended task
//! would otherwise alternate with those of its successor.

use std::{collections::BTreeMap, mem};

use protocol::wire::LogMessage;

/// How much is held back for sorting. Longer logs are sorted in portions.
const HELD_LINES_MAX: usize = 50_000;
const HELD_BYTES_MAX: usize = 32 << 20;

/// Seconds and nanoseconds.
type Time = (i64, i32);

/// The lines that have arrived and were not printed yet.
#[derive(Default)]
pub(super) struct HeldLines {
    lines: Vec<(Time, LogMessage)>,
    bytes: usize,
    /// The latest time of each task, by its ID.
    latest: BTreeMap<String, Time>,
}

impl HeldLines {
    /// Adds lines. Returns all held ones if there is no room for more.
    pub(super) fn add(&mut self, lines: Vec<LogMessage>) -> Vec<LogMessage> {
        for line in lines {
            self.bytes += line.data.len();
            let time = self.time_of(&line);
            self.lines.push((time, line));
        }

        let is_full = self.lines.len() >= HELD_LINES_MAX || self.bytes >= HELD_BYTES_MAX;
        if is_full { self.take() } else { Vec::new() }
    }

    /// Returns all held lines, the oldest first.
    pub(super) fn take(&mut self) -> Vec<LogMessage> {
        let mut lines = mem::take(self).lines;
        lines.sort_by_key(|(time, _)| *time);
        lines.into_iter().map(|(_, line)| line).collect()
    }

    /// Returns the time by which a line is sorted. It never falls within a task, even if the clock of its node does.
    fn time_of(&mut self, line: &LogMessage) -> Time {
        let written = line.timestamp.unwrap_or_default();
        let written = (written.seconds, written.nanos);
        let task_id = line.context.as_ref().map_or("", |context| &context.task_id);

        if let Some(latest) = self.latest.get_mut(task_id) {
            *latest = written.max(*latest);
            return *latest;
        }
        self.latest.insert(task_id.to_owned(), written);
        written
    }
}

#[cfg(test)]
mod tests {
    use prost_types::Timestamp;
    use protocol::wire::LogContext;

    use super::*;

    fn line((task_id, seconds): (&str, i64)) -> LogMessage {
        LogMessage {
            context: Some(LogContext { task_id: task_id.to_owned(), ..Default::default() }),
            timestamp: Some(Timestamp { seconds, nanos: 0 }),
            ..Default::default()
        }
    }

    #[test]
    fn tasks_are_merged_by_time_and_each_keeps_its_order() {
        let mut held = HeldLines::default();

        held.add([("new", 8), ("old", 2), ("new", 7), ("old", 3)].map(line).into());

        assert_eq!(held.take(), [("old", 2), ("old", 3), ("new", 8), ("new", 7)].map(line));
    }

    #[test]
    fn long_logs_are_released_in_portions() {
        let released = HeldLines::default().add(vec![line(("a", 1)); HELD_LINES_MAX]);

        assert_eq!(released.len(), HELD_LINES_MAX);
    }
}
