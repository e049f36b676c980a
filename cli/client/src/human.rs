//! Ages and sizes as people read them.

use prost_types::Timestamp;
pub use protocol::size::describe as bytes;

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
const WEEK: i64 = 7 * DAY;
const MONTH: i64 = 30 * DAY;
const YEAR: i64 = 12 * MONTH;

/// Returns how long before (or after) `now` a time is, in its largest unit.
pub fn relative(time: &Timestamp, now: &Timestamp) -> String {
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

/// Cuts a text after `chars_max` characters.
pub fn shortened(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// Writes the use of processors. One busy processor is 100%.
pub fn cpu_percent(nano_cpus: u64) -> String {
    format!("{:.1}%", nano_cpus as f64 / 1e7)
}
