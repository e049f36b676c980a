//! Selects the events that were asked for, and finds out whether some of them are missing.

use prost_types::Timestamp;

use super::describe::ClusterEvent;

/// The events after a version or a time. They are selected in order.
#[derive(Debug)]
pub struct EventWindow {
    /// When the events begin; none once they have begun.
    since: Option<Timestamp>,
    /// The newest version at the start. All later changes happen after `since`.
    newest: u64,
    /// Events that may be too early. The store keeps no time for removals, so the next change with a
    /// time decides.
    held: Vec<ClusterEvent>,
    /// The manager no longer has the changes up to this version.
    gap: Option<u64>,
    /// Whether the next changes were asked for, so that a gap before them matters.
    needs_next: bool,
}

impl EventWindow {
    pub fn new(since: Option<Timestamp>, newest: u64, needs_next: bool) -> Self {
        Self { since, newest, held: Vec::new(), gap: None, needs_next }
    }

    /// Records that the changes up to a version are missing.
    pub fn report_gap(&mut self, version: u64) {
        self.gap = self.needs_next.then_some(version);
    }

    /// Returns the events to show after a transaction: its own, and earlier ones that were held.
    /// `time` is that of its changes, if they have one.
    pub fn select(
        &mut self,
        version: u64,
        time: Option<Timestamp>,
        events: Vec<ClusterEvent>,
    ) -> Vec<ClusterEvent> {
        self.needs_next = true;
        self.held.extend(events);
        if let Some(since) = self.since
            && version <= self.newest
        {
            let Some(time) = time else { return Vec::new() };
            if (time.seconds, time.nanos) < (since.seconds, since.nanos) {
                self.held.clear();
                // What is missing is even earlier.
                self.gap = None;
                return Vec::new();
            }
        }
        self.rest()
    }

    /// Returns the events that were held, because nothing tells that they are too early.
    pub fn rest(&mut self) -> Vec<ClusterEvent> {
        self.since = None;
        std::mem::take(&mut self.held)
    }

    /// Returns the version up to which changes are missing, once it is clear that it matters.
    pub fn take_gap(&mut self) -> Option<u64> {
        if self.since.is_none() { self.gap.take() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(seconds: i64) -> Timestamp {
        Timestamp { seconds, nanos: 0 }
    }

    /// A window since second 10. The newest version at the start is 100.
    fn window() -> EventWindow {
        EventWindow::new(Some(time(10)), 100, true)
    }

    /// Selects a transaction with one event, whose name is the version.
    fn select(window: &mut EventWindow, version: u64, seconds: Option<i64>) -> Vec<String> {
        let event = ClusterEvent { name: version.to_string(), ..ClusterEvent::default() };
        names(window.select(version, seconds.map(time), vec![event]))
    }

    fn names(events: Vec<ClusterEvent>) -> Vec<String> {
        events.into_iter().map(|event| event.name).collect()
    }

    #[test]
    fn removals_are_shown_with_the_next_change_that_has_a_time() {
        let mut window = window();
        assert_eq!(select(&mut window, 1, Some(9)), [""; 0]);
        assert_eq!(select(&mut window, 2, None), [""; 0]);
        assert_eq!(select(&mut window, 3, Some(9)), [""; 0], "the removal was also too early");
        assert_eq!(select(&mut window, 4, None), [""; 0]);
        assert_eq!(select(&mut window, 5, Some(10)), ["4", "5"]);
        assert_eq!(select(&mut window, 6, None), ["6"]);
    }

    #[test]
    fn changes_after_the_start_are_always_shown() {
        let mut window = window();
        assert_eq!(select(&mut window, 99, None), [""; 0]);
        assert_eq!(select(&mut window, 101, None), ["99", "101"]);
        let mut window = self::window();
        assert_eq!(select(&mut window, 99, None), [""; 0]);
        assert_eq!(names(window.rest()), ["99"], "nothing else was recorded");
    }

    #[test]
    fn gap_matters_only_if_its_changes_were_asked_for() {
        let gap = |mut window: EventWindow, seconds| {
            window.report_gap(7);
            select(&mut window, 8, seconds);
            window.take_gap()
        };
        assert_eq!(gap(window(), Some(10)), Some(7));
        assert_eq!(gap(window(), Some(9)), None, "the missing ones are earlier");
        assert_eq!(gap(window(), None), None, "it is not clear yet");
        assert_eq!(gap(EventWindow::new(None, 100, true), Some(1)), Some(7));
        assert_eq!(gap(EventWindow::new(None, 100, false), Some(1)), None);
        let mut window = window();
        window.report_gap(7);
        window.rest();
        assert_eq!(window.take_gap(), Some(7), "no change is left");
    }
}
