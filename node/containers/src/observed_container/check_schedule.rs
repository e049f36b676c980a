//! When the engine checks the health of a container. A backup needs that, because every check fails during its pause.

use serde_json::Value;
use time::{Duration, OffsetDateTime, format_description::well_known::Rfc3339};

use super::failures_max;
use crate::engine::answers::{items, text};

const DEFAULT_INTERVAL: Duration = Duration::seconds(30);

#[derive(Clone, Debug)]
pub(crate) struct CheckSchedule {
    /// The time from the end of one check to the start of the next.
    interval: Duration,
    /// The earliest start of the check that makes a healthy container unhealthy, if all fail from now on.
    decisive_check: Option<OffsetDateTime>,
    /// When the oldest began of the last checks that decide about its health. The engine lists at most five.
    pub(crate) judged_since: Option<OffsetDateTime>,
}

impl CheckSchedule {
    /// Reads the inspection of a container.
    pub(super) fn read(container: &Value) -> Self {
        let config = &container["Config"];
        let health = &container["State"]["Health"];
        let nanoseconds = config["Healthcheck"]["Interval"].as_i64().filter(|time| *time > 0);
        let interval = nanoseconds.map_or(DEFAULT_INTERVAL, Duration::nanoseconds);
        let retries = failures_max(config);

        let checks = Vec::from_iter(items(&health["Log"]));
        let older_count = checks.len().saturating_sub(usize::try_from(retries).unwrap_or_default());
        let judged_since = checks.get(older_count).and_then(|check| time_of(&check["Start"]));

        Self { interval, decisive_check: decisive_check(health, interval, retries), judged_since }
    }

    /// Whether a pause should wait for the next check. A long pause is content with half an interval, since no gap has
    /// more than a whole one.
    pub(crate) fn should_delay_pause(
        &self,
        now: OffsetDateTime,
        pause: std::time::Duration,
    ) -> bool {
        let pause = Duration::try_from(pause).unwrap_or(Duration::MAX);
        let needed_gap = pause.min(self.interval / 2_i32);

        self.decisive_check.is_some_and(|start| start - now < needed_gap)
    }
}

fn decisive_check(health: &Value, interval: Duration, retries: i64) -> Option<OffsetDateTime> {
    if health["Status"] != "healthy" {
        return None;
    }

    let failures = health["FailingStreak"].as_i64().unwrap_or_default();
    let remaining_checks = i32::try_from(retries.saturating_sub(failures)).ok()?;
    let last_end = time_of(&items(&health["Log"]).last()?["End"])?;
    last_end.checked_add(interval.checked_mul(remaining_checks)?)
}

fn time_of(value: &Value) -> Option<OffsetDateTime> {
    OffsetDateTime::parse(text(value), &Rfc3339).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn at(second: i64) -> OffsetDateTime {
        OffsetDateTime::UNIX_EPOCH + Duration::seconds(second)
    }

    /// A container with the default interval, which was checked at the seconds 0 and 30.
    fn schedule(retries: i64, status: &str, failures: i64) -> CheckSchedule {
        let log = [0, 30].map(|second| {
            let time = at(second).format(&Rfc3339).unwrap();
            json!({ "Start": time, "End": time })
        });

        CheckSchedule::read(&json!({
            "Config": { "Healthcheck": { "Retries": retries } },
            "State": { "Health": { "Status": status, "FailingStreak": failures, "Log": log } },
        }))
    }

    #[test]
    fn pause_waits_only_for_a_check_that_would_make_the_container_unhealthy() {
        let pause = std::time::Duration::from_secs(2);

        assert!(schedule(1, "healthy", 0).should_delay_pause(at(59), pause));
        assert!(schedule(3, "healthy", 2).should_delay_pause(at(59), pause));
        assert!(!schedule(1, "healthy", 0).should_delay_pause(at(57), pause));
        assert!(!schedule(3, "healthy", 0).should_delay_pause(at(59), pause));
        assert!(!schedule(1, "unhealthy", 1).should_delay_pause(at(59), pause));
    }

    #[test]
    fn pause_that_fits_no_gap_begins_after_a_check() {
        let pause = std::time::Duration::from_secs(40);

        assert!(!schedule(1, "healthy", 0).should_delay_pause(at(31), pause));
        assert!(schedule(1, "healthy", 0).should_delay_pause(at(50), pause));
    }

    #[test]
    fn health_is_judged_by_as_many_checks_as_may_fail() {
        assert_eq!(schedule(1, "unhealthy", 2).judged_since, Some(at(30)));
        assert_eq!(schedule(2, "unhealthy", 2).judged_since, Some(at(0)));
        assert_eq!(schedule(9, "unhealthy", 9).judged_since, Some(at(0)));
    }
}
