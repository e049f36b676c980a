//! How often a command polls, so that a short wait ends promptly and a long one costs the manager little.

use std::time::Duration;

const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// A pause prolongs a wait by at most this fraction.
const PAUSE_DIVISOR: u32 = 40;

/// Returns the pause before the next poll. It lasts at least as long as the last poll, which is expensive if it reads many tasks.
pub fn poll_pause(waited: Duration, last_poll: Duration) -> Duration {
    (waited / PAUSE_DIVISOR).clamp(PAUSE_MIN, PAUSE_MAX).max(last_poll)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_grows_with_the_wait_and_with_the_cost_of_a_poll() {
        for (waited, last_poll, expected) in
            [(0, 1, 2), (1000, 1, 25), (60_000, 1, 250), (1000, 900, 900)]
        {
            let pause = poll_pause(Duration::from_millis(waited), Duration::from_millis(last_poll));

            assert_eq!(pause, Duration::from_millis(expected));
        }
    }
}
