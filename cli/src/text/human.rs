//! Times, durations, sizes and quoted text as people read them.

use std::fmt::Write;

use prost_types::{Duration, Timestamp};

pub(crate) use swarm_client::time::absolute;
use swarm_client::time::decimal;

use super::escaped;

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
const WEEK: i64 = 7 * DAY;
const MONTH: i64 = 30 * DAY;
const YEAR: i64 = 12 * MONTH;

/// Returns how long before (or after) `now` a time is, in its largest unit.
pub(crate) fn relative(time: &Timestamp, now: &Timestamp) -> String {
    let seconds = now.seconds - time.seconds - i64::from(now.nanos < time.nanos);
    let (seconds, direction) = if seconds < 0 { (-seconds, "from now") } else { (seconds, "ago") };
    let many = |unit: i64, name: &str| format!("{} {name} {direction}", seconds / unit);
    match seconds {
        0 => "now".to_owned(),
        1 => format!("1 second {direction}"),
        _ if seconds < MINUTE => many(1, "seconds"),
        _ if seconds < 2 * MINUTE => format!("1 minute {direction}"),
        _ if seconds < HOUR => many(MINUTE, "minutes"),
        _ if seconds < 2 * HOUR => format!("1 hour {direction}"),
        _ if seconds < DAY => many(HOUR, "hours"),
        _ if seconds < 2 * DAY => format!("1 day {direction}"),
        _ if seconds < WEEK => many(DAY, "days"),
        _ if seconds < 2 * WEEK => format!("1 week {direction}"),
        _ if seconds < MONTH => many(WEEK, "weeks"),
        _ if seconds < 2 * MONTH => format!("1 month {direction}"),
        _ if seconds < YEAR => many(MONTH, "months"),
        _ if seconds < 18 * MONTH => format!("1 year {direction}"),
        _ if seconds < 2 * YEAR => format!("2 years {direction}"),
        _ if seconds < 37 * YEAR => many(YEAR, "years"),
        _ => format!("a long while {direction}"),
    }
}

/// Writes a duration in hours, minutes and seconds (`2160h0m0s`, `1.5s`, `300ms`).
pub(crate) fn duration(duration: &Duration) -> String {
    let nanos = i128::from(duration.seconds) * 1_000_000_000 + i128::from(duration.nanos);
    let sign = if nanos < 0 { "-" } else { "" };
    let nanos = nanos.unsigned_abs();
    let seconds = nanos / 1_000_000_000;
    match nanos {
        0 => "0s".to_owned(),
        1..1_000 => format!("{sign}{nanos}ns"),
        1_000..1_000_000 => format!("{sign}{}µs", decimal(nanos, 1_000)),
        1_000_000..1_000_000_000 => format!("{sign}{}ms", decimal(nanos, 1_000_000)),
        _ => {
            let mut text = sign.to_owned();
            if seconds >= 3600 {
                let _ = write!(text, "{}h", seconds / 3600);
            }
            if seconds >= 60 {
                let _ = write!(text, "{}m", seconds / 60 % 60);
            }
            let rest = nanos % 60_000_000_000;
            let _ = write!(text, "{}s", decimal(rest, 1_000_000_000));
            text
        }
    }
}

/// Writes a text in lower case, except for the first letter.
pub(crate) fn capitalized(text: &str) -> String {
    let (first, rest) = text.split_at(text.len().min(1));
    format!("{first}{}", rest.to_lowercase())
}

/// Writes a number of bytes in its largest binary unit, with one decimal below ten.
pub(crate) fn bytes(bytes: i64) -> String {
    let mut value = bytes as f64;
    let mut units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"].into_iter();
    let mut unit = units.next().unwrap_or_default();
    if bytes < 10 {
        return format!("{bytes} B");
    }
    while value >= 1024.0 {
        let Some(larger) = units.next() else { break };
        value /= 1024.0;
        unit = larger;
    }
    // Rounded half up to one decimal, as SwarmKit does.
    let value = (value * 10.0 + 0.5).floor() / 10.0;
    if value < 10.0 && unit != "B" {
        format!("{value:.1} {unit}")
    } else {
        format!("{value:.0} {unit}")
    }
}

/// Writes CPUs with the fewest digits that identify the number.
pub(crate) fn cpus(nano_cpus: i64) -> String {
    (nano_cpus as f64 / 1e9).to_string()
}

/// Cuts a text after `chars_max` characters.
pub(crate) fn shortened(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// Quotes text like a string literal in a program.
pub(crate) fn quoted(text: &str) -> String {
    format!("\"{}\"", escaped(&text.replace('\\', "\\\\").replace('"', "\\\"")))
}
