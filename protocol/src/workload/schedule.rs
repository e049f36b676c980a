//! The schedule of a job: its options, its due times in seconds since 1970, and how users are shown
//! these times.

use std::{iter, time::Duration};

use croner::{
    Cron,
    parser::{CronParser, FixedTimeRule, Seconds, Year},
};
use jiff::{
    Timestamp,
    tz::{TimeZone, TimeZoneDatabase},
};

use super::options::{OptionGroup, SettingOption, parse_period, read};
use crate::{
    swarm::ServiceSummary,
    wire::{ReplicatedJob, ServiceSpec, service_spec::Mode},
};

/// The variable with the due time of a run.
pub const SCHEDULED_AT: &str = "SWARM_SCHEDULED_AT";

const DEFAULT_DEADLINE: Duration = Duration::from_secs(3600);

/// How many of the coming due times users are shown.
const SHOWN_TIMES_MAX: usize = 3;

/// The options of a schedule.
pub const SCHEDULE: OptionGroup = OptionGroup {
    heading: "Schedule",
    options: &[
        SettingOption {
            key: "cron",
            flag: "schedule",
            help: "Run as a job at these times: 5 cron fields, 6 with seconds first, \
                   a name such as @daily, or none",
            is_valid: is_valid_cron,
            error: "needs a cron expression for times that exist: minute, hour, day, month \
                    and weekday as in '30 2 * * *', or a name such as @daily",
        },
        SettingOption {
            key: "timezone",
            flag: "schedule-timezone",
            help: "Time zone of the schedule [default: UTC]",
            is_valid: |text| parse_zone(text).is_some(),
            error: "needs a timezone such as Europe/Berlin or UTC",
        },
        SettingOption {
            key: "overlap",
            flag: "schedule-overlap",
            help: "If the previous run is still active: skip, queue or replace [default: skip]",
            is_valid: |text| parse_overlap(text).is_some(),
            error: "needs skip, queue or replace as its overlap",
        },
        SettingOption {
            key: "deadline",
            flag: "schedule-deadline",
            help: "How late a run may start [default: 1h]",
            is_valid: |text| parse_period(text).is_some(),
            error: "needs a deadline in whole seconds, such as 90s or 1h",
        },
        SettingOption {
            key: "timeout",
            flag: "schedule-timeout",
            help: "Stop a run after this time [default: none]",
            is_valid: |text| parse_period(text).is_some(),
            error: "needs a timeout in whole seconds, such as 90s or 1h, or none",
        },
        SettingOption {
            key: "paused",
            flag: "schedule-paused",
            help: "Start no scheduled runs",
            is_valid: |text| text.parse::<bool>().is_ok(),
            error: "needs true or false for paused",
        },
    ],
    unknown_key: "has an unknown key: use cron, timezone, overlap, deadline, timeout or paused",
    values: |spec| &spec.schedule,
    values_mut: |spec| &mut spec.schedule,
};

/// What happens to a run while another one is active.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overlap {
    /// The new run is dropped.
    Skip,
    /// The new run waits, unless another run already does.
    Queue,
    /// The active run is stopped.
    Replace,
}

/// The rules for the runs of a job.
#[derive(Clone, Copy, Debug)]
pub struct ScheduleRules {
    /// What happens to a run while another one is active.
    pub overlap: Overlap,
    /// How late a run may begin, and how long it may then be without a started task.
    pub deadline: Duration,
    /// How long a run may take.
    pub timeout: Option<Duration>,
    /// Whether the schedule starts no runs. Operators can still request one.
    pub is_paused: bool,
}

/// The options that determine the due times. Comparing them needs no parsing of the expression.
/// The default is the timing of a spec without a schedule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScheduleTiming<'s> {
    cron: Option<&'s str>,
    timezone: Option<&'s str>,
    is_paused: bool,
}

/// The times of a schedule.
#[derive(Debug)]
pub struct DueTimes {
    cron: Cron,
    zone: TimeZone,
}

impl DueTimes {
    /// Parses a cron expression of five fields, or of six with the seconds first.
    fn parse(expression: &str, zone: TimeZone) -> Option<Self> {
        let parser = CronParser::builder()
            .seconds(Seconds::Optional)
            .year(Year::Disallowed)
            // Accepts steps without a range, such as `0/10`.
            .sloppy_ranges(true)
            // A time of day without `*` or a step is due once in the hour that the end of summer time
            // repeats.
            .fixed_time_rule(FixedTimeRule::NoWildcard)
            .build();

        Some(Self { cron: parser.parse(expression).ok()?, zone })
    }

    /// Returns the first due time that is later than `time`.
    pub fn after(&self, time: i64) -> Option<i64> {
        let start = Timestamp::from_second(time).ok()?.to_zoned_datetime(self.zone.clone());
        let includes_start = false;
        let occurrence = self.cron.find_next_occurrence(&start, includes_start).ok()?;

        let next = occurrence.timestamp().as_second();
        (next > time).then_some(next)
    }

    /// Returns the last due time in `first..=end`, where `first` must be a due time. The search is
    /// a bisection, because any number of times may have been missed.
    pub fn last(&self, first: i64, mut end: i64) -> i64 {
        // `found` is always a due time, and the last due time lies in `found..=end`.
        let mut found = first;
        while found < end {
            let middle = found + (end - found) / 2;
            match self.after(middle) {
                Some(later) if later <= end => found = later,
                Some(_) | None => end = middle,
            }
        }
        found
    }
}

impl ServiceSummary {
    /// Whether the service has a schedule, paused or not.
    pub fn has_schedule(&self) -> bool {
        !self.schedule.is_empty()
    }
}

impl ServiceSpec {
    /// Whether the spec has a schedule, paused or not.
    pub fn has_schedule(&self) -> bool {
        !self.schedule.is_empty()
    }

    /// Whether two specs agree in every option of their schedules.
    pub fn has_same_schedule(&self, other: &Self) -> bool {
        self.schedule == other.schedule
    }

    /// The cron expression of the schedule, as the user wrote it.
    pub fn cron_text(&self) -> Option<&str> {
        self.schedule.get("cron").map(String::as_str)
    }

    /// Decodes the rules for runs. A one-off job has no schedule, and gets the defaults.
    pub fn schedule_rules(&self) -> ScheduleRules {
        ScheduleRules {
            overlap: read(&self.schedule, "overlap", parse_overlap).unwrap_or(Overlap::Skip),
            deadline: read(&self.schedule, "deadline", parse_period).unwrap_or(DEFAULT_DEADLINE),
            timeout: read(&self.schedule, "timeout", parse_period),
            is_paused: self.is_schedule_paused(),
        }
    }

    /// Returns what the due times depend on, to find out whether an update changes them.
    pub fn schedule_timing(&self) -> ScheduleTiming<'_> {
        ScheduleTiming {
            cron: self.cron_text(),
            timezone: self.schedule.get("timezone").map(String::as_str),
            is_paused: self.is_schedule_paused(),
        }
    }

    /// Decodes the times of the schedule; `None` if there is no schedule, or it is paused.
    pub fn due_times(&self) -> Option<DueTimes> {
        if self.is_schedule_paused() {
            return None;
        }
        DueTimes::parse(self.cron_text()?, self.zone())
    }

    /// Formats a time in the zone of the schedule, for people.
    pub fn local_time(&self, time: i64) -> String {
        let timestamp = Timestamp::from_second(time).unwrap_or_default();
        timestamp.to_zoned_datetime(self.zone()).strftime("%F %T %Z").to_string()
    }

    /// Lists the due time `first` and the two after it, in the schedule's time zone, so that users can
    /// check their cron expression. `None` if the schedule is missing or paused.
    pub fn next_runs(&self, first: i64) -> Option<String> {
        let times = self.due_times()?;
        let coming = iter::successors(Some(first), |time| times.after(*time));

        let shown: Vec<_> =
            coming.take(SHOWN_TIMES_MAX).map(|time| self.local_time(time)).collect();
        Some(shown.join(", "))
    }

    fn is_schedule_paused(&self) -> bool {
        self.schedule.get("paused").is_some_and(|text| text == "true")
    }

    fn zone(&self) -> TimeZone {
        read(&self.schedule, "timezone", parse_zone).unwrap_or(TimeZone::UTC)
    }

    /// Turns a replicated service with a schedule into a job with as many tasks. A schedule needs a
    /// job, but Docker's clients send the mode `replicated` if the user gives none.
    pub(crate) fn apply_default_mode(&mut self) {
        if self.has_schedule()
            && let Some(replicas) = self.replicas()
        {
            let job = ReplicatedJob { max_concurrent: replicas, total_completions: replicas };
            self.mode = Some(Mode::ReplicatedJob(job));
        }
    }
}

/// Formats a time as in RFC 3339.
pub fn utc(seconds: i64) -> String {
    prost_types::Timestamp { seconds, nanos: 0 }.to_string()
}

/// Whether a cron expression is well-formed and ever due, unlike one for February 30.
fn is_valid_cron(expression: &str) -> bool {
    DueTimes::parse(expression, TimeZone::UTC).is_some_and(|times| times.after(0).is_some())
}

/// Finds a time zone in the bundled database, so that the result does not depend on the machine.
fn parse_zone(name: &str) -> Option<TimeZone> {
    TimeZoneDatabase::bundled().get(name).ok().filter(|zone| !zone.is_unknown())
}

fn parse_overlap(text: &str) -> Option<Overlap> {
    match text {
        "skip" => Some(Overlap::Skip),
        "queue" => Some(Overlap::Queue),
        "replace" => Some(Overlap::Replace),
        _ => None,
    }
}
