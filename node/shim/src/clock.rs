//! The system clock, for a process that is not part of the simulation.

use std::time::Instant;

use time::UtcDateTime;

/// Returns the wall clock's time.
pub(super) fn wall() -> UtcDateTime {
    UtcDateTime::now()
}

/// Returns the monotonic time, with which periods are measured.
#[expect(clippy::disallowed_methods, reason = "the shim is not part of the simulation")]
pub(super) fn monotonic() -> Instant {
    Instant::now()
}
