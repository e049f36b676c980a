//! The durations of flags.

use prost_types::Duration;
use protocol::defaults::HEARTBEAT_PERIOD_MIN;
use protocol::duration::{UNITS, nanoseconds};

use super::Invalid;
use crate::text::human::quoted;

/// Parses a duration with units, exactly to the nanosecond.
pub(crate) fn duration(text: &str) -> Result<Duration, Invalid> {
    let nanos = nanoseconds(text).ok_or_else(|| {
        let text = quoted(text);
        Invalid::new(format!("time: invalid duration {text}: use a number and a unit ({UNITS})"))
    })?;
    Ok(Duration { seconds: nanos / 1_000_000_000, nanos: (nanos % 1_000_000_000) as i32 })
}

/// Parses the period of heartbeats. Managers store a period that is too short, as SwarmKit's do, but do not use it.
pub(crate) fn heartbeat_period(text: &str) -> Result<Duration, Invalid> {
    let period = duration(text)?;

    // Zero selects the default, and the manager refuses a negative period.
    let span = std::time::Duration::try_from(period).unwrap_or_default();
    if !span.is_zero() && span < HEARTBEAT_PERIOD_MIN {
        return Err(Invalid::new(format!("the period must be at least {HEARTBEAT_PERIOD_MIN:?}")));
    }
    Ok(period)
}

/// Parses a duration that is not negative.
pub(crate) fn span(text: &str) -> Result<std::time::Duration, Invalid> {
    duration(text)?.try_into().map_err(|_| Invalid::new("the time must not be negative"))
}

/// The same, but a number without a unit means seconds, as in Compose.
pub(crate) fn seconds_or_span(text: &str) -> Result<std::time::Duration, Invalid> {
    text.parse()
        .map(|seconds: u32| std::time::Duration::from_secs(seconds.into()))
        .or_else(|_| span(text))
}
