//! When the waiting notices are sent.

use std::time::{Duration, Instant};

/// How long the first notice waits for others with the same origin.
const GATHERING_TIME: Duration = Duration::from_secs(10);

/// The least time between two messages.
const MESSAGE_INTERVAL: Duration = Duration::from_secs(30);

/// The wait after a failure. It doubles with each further one.
const RETRY_DELAY_FIRST: Duration = Duration::from_secs(5);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(120);

pub(in crate::notifications) struct DeliveryPace {
    /// Since when notices have waited.
    waiting_since: Option<Instant>,
    allowed_at: Instant,
    retry_delay: Duration,
}

impl DeliveryPace {
    pub(in crate::notifications) fn new(now: Instant) -> Self {
        Self { waiting_since: None, allowed_at: now, retry_delay: RETRY_DELAY_FIRST }
    }

    pub(in crate::notifications) fn record_waiting(&mut self, now: Instant) {
        self.waiting_since.get_or_insert(now);
    }

    pub(in crate::notifications) fn is_due(&self, now: Instant) -> bool {
        let has_gathered = self.waiting_since.is_some_and(|since| now >= since + GATHERING_TIME);

        has_gathered && now >= self.allowed_at
    }

    pub(in crate::notifications) fn record_delivery(&mut self, now: Instant) {
        *self = Self::new(now + MESSAGE_INTERVAL);
    }

    /// `retry_after` is the wait for which the receiver has asked.
    pub(in crate::notifications) fn record_failure(&mut self, retry_after: Duration, now: Instant) {
        self.allowed_at = now + self.retry_delay.max(retry_after);
        self.retry_delay = RETRY_DELAY_MAX.min(2 * self.retry_delay);
    }
}
