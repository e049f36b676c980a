//! The flags that say when backups are made, and how long they are kept.

use std::time::Duration;

use clap::{Args, ValueEnum, builder::NonEmptyStringValueParser};
use jiff::civil::Time;
use protocol::swarm::{BackupPolicy, BackupRetention, backup_policy::Writers};
use swarm_client::Error;

use crate::{
    text::{Page, human},
    value::{self, Invalid},
};

const RETENTION_FLAGS: [&str; 5] =
    ["keep_last", "keep_daily", "keep_weekly", "keep_monthly", "keep_yearly"];

/// The flags of `backup init` and `backup update`.
#[derive(Args, Default, PartialEq)]
pub(crate) struct PolicyFlags {
    /// Time between two backups of data that needs only a short pause [initially: 1h]
    #[arg(long, value_name = "DURATION", value_parser = value::span)]
    interval: Option<Duration>,
    /// When dumps and all other data are saved [initially: 04:15]
    #[arg(long, value_name = "HH:MM", value_parser = minute_of_day)]
    night: Option<u32>,
    /// Time zone of the night, such as Europe/Berlin [initially: that of this machine]
    #[arg(long, value_name = "ZONE", value_parser = NonEmptyStringValueParser::new())]
    time_zone: Option<String>,
    /// What happens to the tasks that write to data while it is copied [initially: pause]
    #[arg(long, value_enum)]
    writers: Option<WritersFlag>,
    /// Keep the last COUNT snapshots [initially: 12]
    #[arg(long, value_name = "COUNT")]
    keep_last: Option<u32>,
    /// Keep the last snapshot of each of COUNT days [initially: 7]
    #[arg(long, value_name = "COUNT")]
    keep_daily: Option<u32>,
    /// Keep the last snapshot of each of COUNT weeks [initially: 4]
    #[arg(long, value_name = "COUNT")]
    keep_weekly: Option<u32>,
    /// Keep the last snapshot of each of COUNT months [initially: 0]
    #[arg(long, value_name = "COUNT")]
    keep_monthly: Option<u32>,
    /// Keep the last snapshot of each of COUNT years [initially: 0]
    #[arg(long, value_name = "COUNT")]
    keep_yearly: Option<u32>,
    /// Never delete a snapshot; any other flag that begins with --keep ends this
    #[arg(long, conflicts_with_all = RETENTION_FLAGS)]
    keep_all: bool,
    /// Leave out a volume, a dump, or a folder by its absolute path, because you save it in another way
    #[arg(long, value_name = "VOLUME|PATH", value_parser = volume_or_path)]
    saved_elsewhere_add: Vec<String>,
    /// Include such a volume, dump or folder again
    #[arg(long, value_name = "VOLUME|PATH")]
    saved_elsewhere_rm: Vec<String>,
    /// Time after which a dump counts as failed [initially: 1h]
    #[arg(long, value_name = "DURATION", value_parser = value::span)]
    dump_timeout: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum WritersFlag {
    /// Pause them briefly, or else pause or stop them at night
    Pause,
    /// Stop them, at night
    Stop,
    /// Leave them running; every database then needs a dump
    Live,
}

fn minute_of_day(given: &str) -> Result<u32, Invalid> {
    let time = Time::strptime("%H:%M", given)
        .map_err(|_| Invalid::new("use a time between 00:00 and 23:59"))?;

    Ok(u32::from(time.hour().unsigned_abs()) * 60 + u32::from(time.minute().unsigned_abs()))
}

/// Refuses a relative path, which would silently match nothing.
fn volume_or_path(given: &str) -> Result<String, Invalid> {
    let is_volume = !given.is_empty() && !given.contains('/') && !given.starts_with(['.', '~']);

    if is_volume || given.starts_with('/') {
        return Ok(given.to_owned());
    }
    Err(Invalid::new("use the full name of a volume, or the absolute path of a folder on its node"))
}

impl PolicyFlags {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns a policy with the changes that the flags name.
    pub(super) fn applied_to(&self, mut policy: BackupPolicy) -> Result<BackupPolicy, Error> {
        policy.interval_seconds =
            self.interval.map_or(policy.interval_seconds, |span| span.as_secs());
        policy.dump_timeout_seconds =
            self.dump_timeout.map_or(policy.dump_timeout_seconds, |span| span.as_secs());
        policy.night_minute = self.night.unwrap_or(policy.night_minute);
        policy.time_zone = self.time_zone.clone().unwrap_or(policy.time_zone);
        policy.retention = Some(self.retention(policy.retention.unwrap_or_default()));

        if let Some(writers) = self.writers {
            policy.set_writers(match writers {
                WritersFlag::Pause => Writers::Pause,
                WritersFlag::Stop => Writers::Stop,
                WritersFlag::Live => Writers::Live,
            });
        }

        let left_out = &mut policy.saved_elsewhere;
        if let Some(unknown) = self.saved_elsewhere_rm.iter().find(|name| !left_out.contains(name))
        {
            return Err(Error::Failed(format!(
                "{unknown} is not saved elsewhere: `swarmctl backup ls --all` lists what is"
            )));
        }
        left_out.retain(|name| !self.saved_elsewhere_rm.contains(name));
        left_out.extend(self.saved_elsewhere_add.iter().cloned());
        left_out.sort();
        left_out.dedup();

        policy.check().map_err(Error::usage)?;
        Ok(policy)
    }

    fn retention(&self, present: BackupRetention) -> BackupRetention {
        let counts = [
            self.keep_last,
            self.keep_daily,
            self.keep_weekly,
            self.keep_monthly,
            self.keep_yearly,
        ];
        let has_count = counts.iter().any(Option::is_some);

        BackupRetention {
            last: self.keep_last.unwrap_or(present.last),
            daily: self.keep_daily.unwrap_or(present.daily),
            weekly: self.keep_weekly.unwrap_or(present.weekly),
            monthly: self.keep_monthly.unwrap_or(present.monthly),
            yearly: self.keep_yearly.unwrap_or(present.yearly),
            keeps_all: self.keep_all || (present.keeps_all && !has_count),
        }
    }
}

/// Describes a policy, as fields that are not aligned yet.
pub(super) fn fields(policy: &BackupPolicy) -> Page {
    let zone = if policy.time_zone.is_empty() { "UTC" } else { &policy.time_zone };
    let night = format!("{:02}:{:02}", policy.night_minute / 60, policy.night_minute % 60);
    let writers = match policy.writers() {
        Writers::Pause => "are paused briefly",
        Writers::Stop => "are stopped",
        Writers::Live => "keep running, so every database needs a dump",
    };

    let mut page = Page::default();
    page.field("Schedule", format!("{}, and nightly at {night} ({zone})", frequency(policy)));
    page.field("Writers", writers);
    page.field("Kept", kept(&policy.retention.unwrap_or_default()));
    page.field("Dump timeout", short_duration(policy.dump_timeout_seconds));
    page.optional_field("Saved elsewhere", &policy.saved_elsewhere.join(", "));
    page
}

/// Says how often data is saved that needs only a short pause.
pub(super) fn frequency(policy: &BackupPolicy) -> String {
    match short_duration(policy.interval_seconds).as_str() {
        "1h" => "hourly".to_owned(),
        interval => format!("every {interval}"),
    }
}

/// Writes `1h` in place of `1h0m0s`.
fn short_duration(seconds: u64) -> String {
    let duration = prost_types::Duration { seconds: seconds.cast_signed(), nanos: 0 };

    human::duration(&duration).replace("m0s", "m").replace("h0m", "h")
}

fn kept(retention: &BackupRetention) -> String {
    if retention.keeps_all {
        return "all snapshots".to_owned();
    }

    let BackupRetention { last, daily, weekly, monthly, yearly, .. } = *retention;
    let mut rules = vec![format!("the last {last}")];
    for (count, name) in
        [(daily, "daily"), (weekly, "weekly"), (monthly, "monthly"), (yearly, "yearly")]
    {
        if count > 0 {
            rules.push(format!("{count} {name}"));
        }
    }
    rules.join(", ")
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: PolicyFlags,
    }

    fn changed(policy: BackupPolicy, line: &str) -> Result<BackupPolicy, String> {
        let parsed = Line::try_parse_from(["update"].into_iter().chain(line.split(' ')));
        let flags = parsed.map_err(|error| error.to_string())?.flags;

        flags.applied_to(policy).map_err(|error| error.to_string())
    }

    #[test]
    fn flags_change_only_what_they_name() {
        let line = "--interval 90m --night 2:05 --keep-monthly 6 --saved-elsewhere-add /srv/media";
        let policy = changed(BackupPolicy::standard(), line).unwrap();

        assert_eq!(
            fields(&policy),
            "Schedule\t: every 1h30m, and nightly at 02:05 (UTC)\nWriters\t: are paused briefly\n\
             Kept\t: the last 12, 7 daily, 4 weekly, 6 monthly\nDump timeout\t: 1h\n\
             Saved elsewhere\t: /srv/media\n"
        );
    }

    #[test]
    fn all_snapshots_are_kept_until_a_count_is_named() {
        let keeps_all = |policy: BackupPolicy| policy.retention.unwrap().keeps_all;
        let policy = changed(BackupPolicy::standard(), "--keep-all").unwrap();

        assert!(keeps_all(changed(policy.clone(), "--interval 2h").unwrap()));
        assert!(!keeps_all(changed(policy, "--keep-daily 3").unwrap()));
    }

    #[test]
    fn wrong_setting_is_refused() {
        for line in [
            "--interval 0s",
            "--night 24:00",
            "--night 4pm",
            "--time-zone Berlin",
            "--keep-last 0",
            "--keep-all --keep-last 3",
            "--saved-elsewhere-add ./media",
            "--saved-elsewhere-rm unknown",
        ] {
            assert!(changed(BackupPolicy::standard(), line).is_err(), "{line}");
        }
    }
}
