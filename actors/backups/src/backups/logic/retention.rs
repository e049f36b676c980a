//! Decides which snapshots of a set are no longer kept.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{Timestamp, civil::Date};
use protocol::{
    backups::DAY,
    swarm::{BackupPolicy, BackupRetention, BackupSet, BackupSnapshot},
};

use super::plan::lineage_of;

/// The shortest time for which the data of a removed volume or project is kept.
pub(super) const ENDED_AGE_MIN: i64 = 7 * DAY;

/// How many earlier volumes of the same name keep their last snapshots.
const PREDECESSORS_MAX: usize = 3;

/// A rule that keeps the last snapshot in each of `count` periods.
struct PeriodRule {
    count: u32,
    /// Returns the same value for all days of one period.
    period_of: fn(Date) -> (i16, i16),
}

/// Returns the IDs of the snapshots to delete. `snapshots` has the newest first.
///
/// The rules count snapshots and not time, so an item whose backups fail loses none. Only the snapshots of an item that the
/// set no longer has expire with time, and only while the set has no failure.
pub fn expired(
    set: &BackupSet,
    snapshots: &[BackupSnapshot],
    policy: &BackupPolicy,
    now: i64,
) -> Vec<String> {
    let retention = policy.retention.unwrap_or_default();
    if retention.keeps_all {
        return Vec::new();
    }

    let mut by_item = BTreeMap::<&str, Vec<&BackupSnapshot>>::new();
    for snapshot in snapshots {
        for item in &snapshot.items {
            by_item.entry(&item.key).or_default().push(snapshot);
        }
    }

    let has_failure = set.failed_items().next().is_some();
    let mut kept = BTreeSet::new();
    for (key, of_item) in by_item {
        let is_young = |snapshot: &&BackupSnapshot| now - snapshot.taken_at <= horizon(&retention);
        let is_present =
            set.items.iter().any(|item| item.key == key) || set.ended_items.contains_key(key);

        if is_present || has_failure || of_item.iter().any(is_young) {
            kept.extend(kept_by_rules(&of_item, policy));
        }
        let of_predecessors = last_of_predecessors(key, &of_item).into_iter().filter(is_young);
        kept.extend(of_predecessors.map(|snapshot| snapshot.id.as_str()));
    }

    let ids = snapshots.iter().map(|snapshot| snapshot.id.as_str());
    ids.filter(|id| !kept.contains(id)).map(str::to_owned).collect()
}

/// Returns the last snapshot of each volume that an item has had before its present one, the newest first. After an accidental
/// `down -v` and `up`, the snapshots of the empty volume must not displace it.
pub(super) fn last_of_predecessors<'s>(
    key: &str,
    of_item: &[&'s BackupSnapshot],
) -> Vec<&'s BackupSnapshot> {
    let lineage = |snapshot: &'s BackupSnapshot| {
        let position = snapshot.items.iter().position(|item| item.key == key)?;
        lineage_of(snapshot.group.as_ref()?.volumes.get(position)?)
    };

    let changes =
        of_item.array_windows().filter(|[later, earlier]| lineage(later) != lineage(earlier));
    changes.map(|[_, earlier]| *earlier).take(PREDECESSORS_MAX).collect()
}

/// Returns how far back the rules reach.
fn horizon(retention: &BackupRetention) -> i64 {
    let BackupRetention { daily, weekly, monthly, yearly, .. } = *retention;
    let days = daily.max(7 * weekly).max(31 * monthly).max(366 * yearly);

    ENDED_AGE_MIN.max(i64::from(days) * DAY)
}

fn kept_by_rules<'s>(snapshots: &[&'s BackupSnapshot], policy: &BackupPolicy) -> Vec<&'s str> {
    let retention = policy.retention.unwrap_or_default();
    let zone = policy.zone();
    let day_of = |snapshot: &BackupSnapshot| {
        zone.to_datetime(Timestamp::from_millisecond(snapshot.taken_at).unwrap_or_default()).date()
    };

    let last = snapshots.iter().take(retention.last.max(1) as usize);
    let mut kept = Vec::from_iter(last.map(|snapshot| snapshot.id.as_str()));

    for rule in period_rules(&retention) {
        let mut seen = BTreeSet::new();
        let last_of_periods =
            snapshots.iter().filter(|snapshot| seen.insert((rule.period_of)(day_of(snapshot))));
        kept.extend(last_of_periods.take(rule.count as usize).map(|snapshot| snapshot.id.as_str()));
    }
    kept
}

fn period_rules(retention: &BackupRetention) -> [PeriodRule; 4] {
    [
        PeriodRule { count: retention.daily, period_of: |day| (day.year(), day.day_of_year()) },
        PeriodRule {
            count: retention.weekly,
            period_of: |day| (day.iso_week_date().year(), day.iso_week_date().week().into()),
        },
        PeriodRule { count: retention.monthly, period_of: |day| (day.year(), day.month().into()) },
        PeriodRule { count: retention.yearly, period_of: |day| (day.year(), 0) },
    ]
}
