//! The wall clock, and times and durations as JSON shows them.

use prost_types::{Duration, Timestamp};
use time::OffsetDateTime;

/// The wall clock, for "3 minutes ago".
#[expect(clippy::disallowed_methods, reason = "the one place where a client reads the clock")]
pub fn now() -> Timestamp {
    std::time::SystemTime::now().into()
}

/// Writes a point in time in RFC 3339, in UTC, without trailing zeros.
pub fn absolute(timestamp: &Timestamp) -> String {
    let nanos = i128::from(timestamp.seconds) * 1_000_000_000 + i128::from(timestamp.nanos);
    OffsetDateTime::from_unix_timestamp_nanos(nanos)
        .ok()
        .and_then(|time| time.format(&time::format_description::well_known::Rfc3339).ok())
        .unwrap_or_else(|| format!("{} seconds since 1970", timestamp.seconds))
}

/// Writes a duration in seconds (`90.25s`), as JSON has it.
pub fn seconds(duration: &Duration) -> String {
    let nanos = i128::from(duration.seconds) * 1_000_000_000 + i128::from(duration.nanos);
    let sign = if nanos < 0 { "-" } else { "" };
    format!("{sign}{}s", decimal(nanos.unsigned_abs(), 1_000_000_000))
}

/// Divides exactly and writes the fraction without trailing zeros.
pub fn decimal(value: u128, unit: u128) -> String {
    let digits = unit.ilog10() as usize;
    let fraction = format!("{:0digits$}", value % unit);
    match fraction.trim_end_matches('0') {
        "" => (value / unit).to_string(),
        fraction => format!("{}.{fraction}", value / unit),
    }
}
