//! The [`Clock`] adapter: the system time.

use std::time::SystemTime;

use actors_runtime::environment::Clock;
use prost_types::Timestamp;

/// Reads the system time.
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        #[expect(clippy::disallowed_methods, reason = "this is the adapter of the Clock port")]
        let now = SystemTime::now();
        now.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_time_is_later_than_this_test() {
        assert!(SystemClock.now().seconds > 1_750_000_000);
    }
}
