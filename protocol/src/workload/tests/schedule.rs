//! The due times of schedules, above all around the changes of daylight saving time.
//!
//! Times are shown for Berlin in 2027. On March 28, its clocks skip from 02:00 CET to 03:00 CEST. On
//! October 31, they go back from 03:00 CEST to 02:00 CET, and repeat an hour. Both changes happen at
//! 01:00 UTC.

use std::iter;

use proptest::prelude::*;
use prost_types::Timestamp;

use super::spec_with;
use crate::{wire::ServiceSpec, workload::SCHEDULE};

/// When the clocks in Berlin change in 2027.
const SUMMER_TIME_START: i64 = 1_806_195_600;
const SUMMER_TIME_END: i64 = 1_824_944_400;

/// More than a day, so that a daily schedule is due within it.
const LEAD_SECONDS: i64 = 100_000;

fn scheduled_in_berlin(cron: &str) -> ServiceSpec {
    spec_with(&SCHEDULE, &format!("{{cron: '{cron}', timezone: Europe/Berlin}}")).unwrap()
}

/// Lists the three due times in Berlin after `start`, without their year.
fn times_after(cron: &str, start: &str) -> String {
    let spec = scheduled_in_berlin(cron);
    let start: Timestamp = start.parse().unwrap();

    let first = spec.due_times().unwrap().after(start.seconds).unwrap();
    spec.next_runs(first).unwrap().replace("2027-", "")
}

#[test]
fn fixed_time_in_the_skipped_hour_is_due_right_after_it() {
    let times = times_after("30 2 * * *", "2027-03-27T12:00:00Z");
    assert_eq!(times, "03-28 03:00:00 CEST, 03-29 02:30:00 CEST, 03-30 02:30:00 CEST");
}

#[test]
fn fixed_time_in_the_repeated_hour_is_due_once() {
    let times = times_after("30 2 * * *", "2027-10-30T12:00:00Z");
    assert_eq!(times, "10-31 02:30:00 CEST, 11-01 02:30:00 CET, 11-02 02:30:00 CET");
}

#[test]
fn fixed_time_is_not_due_in_the_second_pass_of_the_repeated_hour() {
    // 01:10 UTC is 02:10 CET, in the second pass. The 02:30 that follows 20 minutes later must not be due.
    let times = times_after("30 2 * * *", "2027-10-31T01:10:00Z");
    assert_eq!(times, "11-01 02:30:00 CET, 11-02 02:30:00 CET, 11-03 02:30:00 CET");
}

#[test]
fn hourly_schedule_is_due_in_both_passes_of_the_repeated_hour() {
    let times = times_after("30 * * * *", "2027-10-31T00:00:00Z");
    assert_eq!(times, "10-31 02:30:00 CEST, 10-31 02:30:00 CET, 10-31 03:30:00 CET");
}

#[test]
fn steps_follow_real_time_across_the_skipped_hour() {
    let times = times_after("*/30 * * * *", "2027-03-28T00:00:00Z");
    assert_eq!(times, "03-28 01:30:00 CET, 03-28 03:00:00 CEST, 03-28 03:30:00 CEST");
}

#[test]
fn timing_changes_only_with_the_options_that_move_due_times() {
    let daily = spec_with(&SCHEDULE, "@daily").unwrap();
    let keeps_timing =
        |text| spec_with(&SCHEDULE, text).unwrap().schedule_timing() == daily.schedule_timing();

    assert!(keeps_timing("{cron: '@daily', timeout: 1h, paused: false}"));
    assert!(!keeps_timing("@hourly"));
    assert!(!keeps_timing("{cron: '@daily', timezone: Asia/Tokyo}"));
    assert!(!keeps_timing("{cron: '@daily', paused: true}"));
}

proptest! {
    #[test]
    fn bisection_finds_the_same_last_time_as_single_steps(
        minute_and_hour in r"(30|\*/20|0,45) (2|\*|1-3|\*/2)",
        clock_change in prop_oneof![Just(SUMMER_TIME_START), Just(SUMMER_TIME_END)],
        seconds_after_change in 0..9000_i64,
    ) {
        let times = scheduled_in_berlin(&format!("{minute_and_hour} * * *")).due_times().unwrap();
        let first = times.after(clock_change - LEAD_SECONDS).unwrap();
        let end = clock_change + seconds_after_change;

        let steps = iter::successors(Some(first), |time| times.after(*time));
        let last_step = steps.take_while(|time| *time <= end).last();

        prop_assert_eq!(Some(times.last(first, end)), last_step);
    }
}
