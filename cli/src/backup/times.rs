//! The times of snapshots, in the operator's time zone. They are milliseconds since 1970.

use jiff::{
    Timestamp,
    civil::Time,
    fmt::temporal::Pieces,
    tz::{TimeZone, TimeZoneDatabase},
};
use protocol::backups::MINUTE;

use crate::{
    text::{self, human},
    value::{self, Invalid},
};

const SECOND: i64 = 1000;

/// The help of `--at`.
pub(super) const AT_HELP: &str = "Use the last snapshot up to a time (2027-01-08T14:30, in your time \
    zone unless it names another) or of at least an age (2h) [default: the newest]";

/// Writes a time as `--at` reads it.
pub(super) fn exact(time: i64) -> String {
    exact_in(time, &TimeZone::system())
}

fn exact_in(time: i64, zone: &TimeZone) -> String {
    let second = Timestamp::from_second(time.div_euclid(SECOND)).unwrap_or_default();
    let offset = zone.to_offset(second);

    if offset.is_zero() {
        second.to_string()
    } else {
        second.display_with_offset(offset).to_string()
    }
}

/// Writes how long before `now` a time is, such as `5 minutes ago`.
pub(super) fn age(time: i64, now: i64) -> String {
    let in_seconds = |seconds| prost_types::Timestamp { seconds, nanos: 0 };

    human::relative(&in_seconds(0), &in_seconds((now - time).max(0) / SECOND))
}

/// Returns the time by the clock of this machine.
pub(super) fn now() -> i64 {
    text::now().seconds * SECOND
}

/// Parses the value of `--at`, and returns the last millisecond that it includes.
pub(super) fn parse_limit(given: &str) -> Result<i64, Invalid> {
    let limit = match value::span(given) {
        Ok(age) => i64::try_from(age.as_millis()).ok().map(|age| now() + SECOND - 1 - age),
        Err(_) => end_of(given.trim(), &TimeZone::system()),
    };

    // In a request, 0 would select the newest snapshot.
    limit.filter(|limit| *limit > 0).ok_or_else(|| {
        Invalid::new(
            "use a time as `swarmctl backup ls` prints it, 2027-01-08T14:30, or an age (2h)",
        )
    })
}

/// Returns the last millisecond of the day, hour, minute or second that a text names. `zone` applies if it names none.
fn end_of(text: &str, zone: &TimeZone) -> Option<i64> {
    let pieces = Pieces::parse(text).ok()?;
    let zone = match pieces.to_numeric_offset() {
        Some(offset) => TimeZone::fixed(offset),
        None => {
            pieces.to_time_zone_with(&TimeZoneDatabase::bundled()).ok()?.unwrap_or(zone.clone())
        }
    };

    let Some(time) = pieces.time() else {
        let next_day = pieces.date().tomorrow().ok()?.to_datetime(Time::midnight());
        return Some(zone.to_timestamp(next_day).ok()?.as_millisecond() - 1);
    };

    let (_date, clock) = text.split_once(['T', 't', ' '])?;
    let clock = clock.split(['Z', 'z', '+', '-', '[']).next()?;
    let length = match clock.chars().filter(char::is_ascii_digit).count() {
        2 => 60 * MINUTE,
        4 => MINUTE,
        6 => SECOND,
        _ => 1,
    };
    let start = zone.to_timestamp(pieces.date().to_datetime(time)).ok()?;
    Some(start.as_millisecond() + length - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn berlin() -> TimeZone {
        TimeZoneDatabase::bundled().get("Europe/Berlin").unwrap()
    }

    fn time(text: &str) -> i64 {
        text.parse::<Timestamp>().unwrap().as_millisecond()
    }

    #[test]
    fn limit_includes_the_whole_unit_that_it_names() {
        for (given, expected) in [
            ("2027-01-08T14:30:05Z", "2027-01-08T14:30:05.999Z"),
            ("2027-01-08T14:30:05.25Z", "2027-01-08T14:30:05.250Z"),
            ("2027-01-08T14:30-05:00", "2027-01-08T19:30:59.999Z"),
            ("2027-01-08 14:30", "2027-01-08T13:30:59.999Z"),
            ("2027-07-08T14", "2027-07-08T12:59:59.999Z"),
            ("2027-01-08T14:30[Asia/Tokyo]", "2027-01-08T05:30:59.999Z"),
            ("2027-03-28", "2027-03-28T21:59:59.999Z"),
        ] {
            assert_eq!(end_of(given, &berlin()), Some(time(expected)), "{given}");
        }
    }

    #[test]
    fn printed_time_selects_its_snapshot_in_any_zone() {
        // The clocks of Berlin show this hour twice.
        for taken_at in [time("2027-10-31T00:30:05.750Z"), time("2027-10-31T01:30:05.750Z")] {
            for zone in [berlin(), TimeZone::UTC] {
                assert_eq!(end_of(&exact_in(taken_at, &zone), &berlin()), Some(taken_at + 249));
            }
        }
    }

    #[test]
    fn limit_that_is_no_time_never_selects_the_newest_snapshot() {
        for given in ["", "yesterday", "14:30", "08.01.2027", "2027-02-30", "1969-01-01", "-2h"] {
            assert!(parse_limit(given).is_err(), "{given}");
        }
    }
}
