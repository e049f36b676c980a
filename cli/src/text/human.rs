//! Times, durations, sizes and quoted text as people read them.

use std::fmt::Write;

use prost_types::Duration;

use swarm_client::time::decimal;
pub(crate) use swarm_client::{
    human::{bytes, cpu_percent, relative, shortened},
    time::absolute,
};

use super::escaped;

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

/// Writes CPUs with the fewest digits that identify the number.
pub(crate) fn cpus(nano_cpus: i64) -> String {
    (nano_cpus as f64 / 1e9).to_string()
}

/// Quotes text like a string literal in a program.
pub(crate) fn quoted(text: &str) -> String {
    format!("\"{}\"", escaped(&text.replace('\\', "\\\\").replace('"', "\\\"")))
}
