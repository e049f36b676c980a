//! The names, the passwords and the deadlines of the backups that a cluster makes by itself. Times are milliseconds since
//! 1970.

use std::time::Duration;

use jiff::{
    Timestamp, ToSpan,
    civil::Time,
    tz::{TimeZone, TimeZoneDatabase},
};
use sha2::{Digest, Sha256};

use crate::swarm::{
    BackupItem, BackupKeys, BackupPolicy, BackupRetention, BackupSet, RestoreJob, RestoreStep,
    backup_set::Kind, restore_step::Outcome,
};

/// The repository with the state and the images of the cluster.
pub const CLUSTER_REPOSITORY: &str = "cluster";

/// The file with the state and the volumes in a snapshot of release 0.6.
pub const OLD_BACKUP_FILE: &str = "cluster.backup";

/// The longest pause at any time of the day. Data that needs a longer one is saved at night.
pub const BRIEF_PAUSE_MAX: Duration = Duration::from_secs(5);

pub const MINUTE: i64 = 60_000;
pub const HOUR: i64 = 60 * MINUTE;
pub const DAY: i64 = 24 * HOUR;

const MINUTES_PER_DAY: u32 = 24 * 60;
const INTERVAL_SECONDS_MAX: u64 = 24 * 60 * 60;

/// The most snapshots of each item that one rule of the retention can keep.
const KEPT_MAX: u32 = 400;

/// How long a nightly backup may be old, and how long the cleaning of a repository may fail.
const NIGHTLY_AGE_MAX: i64 = 26 * HOUR;
const UNCLEANED_AGE_MAX: i64 = 2 * DAY;

/// What a backup may take beyond two intervals.
const OVERDUE_MARGIN: i64 = 5 * MINUTE;

/// Returns the name of the repository of a set, which is also its folder at the destination.
pub fn repository_name(kind: Kind, name: &str) -> String {
    match kind {
        Kind::Cluster => CLUSTER_REPOSITORY.to_owned(),
        Kind::Project => format!("project-{name}"),
        Kind::Service => format!("service-{name}"),
        Kind::Volume => format!("volume-{name}"),
    }
}

impl BackupKeys {
    /// Returns the password of a repository. A node that gets it cannot derive that of another repository.
    pub fn password_of(&self, repository: &str) -> String {
        hex::encode(Sha256::digest(format!("{repository}/{}", self.passphrase)))
    }

    /// Returns what the marker at the destination has in place of the passphrase. It is short, so that it cannot confirm a
    /// guess of that.
    pub fn key_check(&self) -> String {
        self.password_of("marker")[..4].to_owned()
    }
}

impl BackupPolicy {
    /// Returns the policy of a cluster whose admin has chosen nothing.
    pub fn standard() -> Self {
        Self {
            interval_seconds: 60 * 60,
            night_minute: 4 * 60 + 15,
            retention: Some(BackupRetention {
                last: 12,
                daily: 7,
                weekly: 4,
                ..Default::default()
            }),
            dump_timeout_seconds: 60 * 60,
            ..Default::default()
        }
    }

    /// Says what to correct, unless the policy is valid.
    pub fn check(&self) -> Result<(), String> {
        let BackupRetention { last, daily, weekly, monthly, yearly, .. } =
            self.retention.unwrap_or_default();

        if !(1..=INTERVAL_SECONDS_MAX).contains(&self.interval_seconds) {
            return Err("the interval of backups must be between 1s and 24h".to_owned());
        }
        if !(1..=INTERVAL_SECONDS_MAX).contains(&self.dump_timeout_seconds) {
            return Err("the time limit of dumps must be between 1s and 24h".to_owned());
        }
        if self.night_minute >= MINUTES_PER_DAY {
            return Err("the time of the nightly backup must be between 00:00 and 23:59".to_owned());
        }
        if !self.time_zone.is_empty() && TimeZoneDatabase::bundled().get(&self.time_zone).is_err() {
            let name = &self.time_zone;
            return Err(format!("unknown time zone {name:?}: use a name such as Europe/Berlin"));
        }
        if last == 0 {
            return Err("at least the last snapshot must be kept".to_owned());
        }
        if [last, daily, weekly, monthly, yearly].iter().any(|count| *count > KEPT_MAX) {
            return Err(format!("each rule can keep at most {KEPT_MAX} snapshots"));
        }
        Ok(())
    }

    pub fn interval(&self) -> i64 {
        self.interval_seconds.min(INTERVAL_SECONDS_MAX).cast_signed() * 1000
    }

    /// Returns the zone in which nights and days are counted.
    pub fn zone(&self) -> TimeZone {
        TimeZoneDatabase::bundled().get(&self.time_zone).unwrap_or(TimeZone::UTC)
    }

    /// Returns when the last nightly backup was due.
    pub fn last_night(&self, now: i64) -> i64 {
        let zone = self.zone();
        let today = Timestamp::from_millisecond(now)
            .unwrap_or_default()
            .to_zoned_datetime(zone.clone())
            .date();
        let time = Time::midnight().wrapping_add(i64::from(self.night_minute).minutes());

        let days = [Some(today), today.yesterday().ok()].into_iter().flatten();
        let nights =
            days.filter_map(|day| day.to_datetime(time).to_zoned_datetime(zone.clone()).ok());
        nights
            .map(|night| night.timestamp().as_millisecond())
            .find(|night| *night <= now)
            .unwrap_or(0)
    }
}

impl BackupItem {
    pub fn is_nightly(&self) -> bool {
        !self.nightly_reason.is_empty()
    }

    /// Returns the time from which its next snapshot is overdue.
    pub fn overdue_at(&self, policy: &BackupPolicy) -> i64 {
        let since = if self.saved_at > 0 { self.saved_at } else { self.first_seen_at };
        let age_max = if self.is_nightly() {
            NIGHTLY_AGE_MAX
        } else {
            2 * policy.interval() + OVERDUE_MARGIN
        };

        since + age_max
    }
}

impl BackupSet {
    /// Returns the name of its repository, which is also its key in the store.
    pub fn repository(&self) -> String {
        repository_name(self.kind(), &self.name)
    }

    /// Returns how messages name it, such as `project shop`.
    pub fn label(&self) -> String {
        match self.kind() {
            Kind::Cluster => "the state of the cluster".to_owned(),
            Kind::Project => format!("project {}", self.name),
            Kind::Service => format!("service {}", self.name),
            Kind::Volume => format!("volume {}", self.name),
        }
    }

    /// Returns the time of its last complete backup: the oldest among the last snapshots of its items. `None` until each
    /// item has a snapshot.
    pub fn complete_at(&self) -> Option<i64> {
        self.needed_items().map(|item| item.saved_at).min().filter(|oldest| *oldest > 0)
    }

    /// Returns the time from which any of its items is overdue; `None` if it needs no backup.
    pub fn overdue_at(&self, policy: &BackupPolicy) -> Option<i64> {
        self.needed_items().map(|item| item.overdue_at(policy)).min()
    }

    /// Returns the items that a complete backup has.
    pub fn needed_items(&self) -> impl Iterator<Item = &BackupItem> {
        self.items.iter().filter(|item| item.omission.is_empty())
    }

    /// Returns the items whose last attempt has failed.
    pub fn failed_items(&self) -> impl Iterator<Item = &BackupItem> {
        self.items.iter().filter(|item| !item.failure.is_empty())
    }

    /// Whether its repository has not been pruned and checked for too long, although that was tried.
    pub fn is_neglected(&self) -> bool {
        self.cleaning_failed_at - self.cleaned_at > UNCLEANED_AGE_MAX
    }
}

impl RestoreJob {
    pub fn is_open(&self) -> bool {
        self.steps.iter().any(|step| step.outcome() == Outcome::Pending)
    }
}

impl RestoreStep {
    /// Returns what users call its data, such as `shop_data, ./uploads`.
    pub fn label(&self) -> String {
        let mut labels = Vec::from_iter(self.sources.iter().map(|source| source.label.as_str()));
        labels.dedup();
        labels.join(", ")
    }

    /// Returns the time of its oldest data.
    pub fn taken_at(&self) -> i64 {
        self.sources.iter().map(|source| source.taken_at).min().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(text: &str) -> i64 {
        text.parse::<Timestamp>().unwrap().as_millisecond()
    }

    #[test]
    fn password_is_what_the_manual_computes_with_sha256sum() {
        let keys = BackupKeys { passphrase: "secret".into(), ..Default::default() };

        assert_eq!(
            keys.password_of("project-shop"),
            "298b9fb69a5913894724abd697379e61cee66ca709402c938678b6fb08af2f09"
        );
    }

    #[test]
    fn night_follows_the_time_zone_through_the_year() {
        let policy = BackupPolicy { time_zone: "Europe/Berlin".into(), ..BackupPolicy::standard() };

        assert_eq!(policy.last_night(time("2027-01-08T03:15:00Z")), time("2027-01-08T03:15:00Z"));
        assert_eq!(policy.last_night(time("2027-01-08T03:14:59Z")), time("2027-01-07T03:15:00Z"));
        assert_eq!(policy.last_night(time("2027-07-08T03:00:00Z")), time("2027-07-08T02:15:00Z"));
    }

    #[test]
    fn set_has_no_complete_backup_until_each_item_is_saved() {
        let item = |saved_at| BackupItem { saved_at, ..Default::default() };
        let set = |items| BackupSet { items, ..Default::default() };

        assert_eq!(set(vec![item(5), item(0)]).complete_at(), None);
        assert_eq!(set(vec![item(5), item(3)]).complete_at(), Some(3));
    }

    #[test]
    fn policy_that_would_keep_nothing_is_refused() {
        let policy = BackupPolicy { retention: None, ..BackupPolicy::standard() };

        assert!(BackupPolicy::standard().check().is_ok());
        assert!(policy.check().is_err());
    }
}
