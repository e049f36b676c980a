//! Which snapshots expire.

use protocol::swarm::{BackupItem, BackupPolicy, BackupRetention};

use super::*;
use crate::backups::logic::retention::expired;

/// Returns the snapshots of one item with these ages in hours, which are also their IDs.
fn snapshots(key: &str, ages: impl IntoIterator<Item = i64>) -> Vec<BackupSnapshot> {
    let snapshot = |age: i64| BackupSnapshot {
        id: format!("{key}{age}"),
        taken_at: NOON - age * HOUR,
        items: vec![SnapshotItem { key: key.into(), ..Default::default() }],
        ..Default::default()
    };
    ages.into_iter().map(snapshot).collect()
}

fn set_with(key: &str) -> BackupSet {
    BackupSet {
        items: vec![BackupItem { key: key.into(), ..Default::default() }],
        ..Default::default()
    }
}

fn kept(set: &BackupSet, snapshots: &[BackupSnapshot], policy: &BackupPolicy) -> Vec<String> {
    let expired = expired(set, snapshots, policy, NOON);
    snapshots.iter().map(|one| one.id.clone()).filter(|id| !expired.contains(id)).collect()
}

#[test]
fn standard_policy_keeps_twelve_hours_seven_days_and_four_weeks() {
    let hourly = snapshots("", 0..24 * 60);

    let last = 0..12;
    let ends_of_days = (0..6).map(|day| 13 + 24 * day);
    // The end of the last week is one of those days.
    let ends_of_weeks = [85 + 24 * 7, 85 + 24 * 14];
    let expected = last.chain(ends_of_days).chain(ends_of_weeks).map(|age| age.to_string());

    assert_eq!(kept(&set_with(""), &hourly, &BackupPolicy::standard()), Vec::from_iter(expected));
}

#[test]
fn item_without_new_snapshots_loses_none_however_often_the_others_are_saved() {
    let mut set = set_with("db");
    set.items.extend(set_with("files").items);
    let all = [snapshots("files", 0..100), snapshots("db", [2000, 2001])].concat();

    let kept = kept(&set, &all, &BackupPolicy::standard());

    assert!(kept.ends_with(&["db2000".into(), "db2001".into()]), "{kept:?}");
}

#[test]
fn data_of_a_removed_project_expires_after_four_weeks() {
    let policy = BackupPolicy::standard();

    assert_eq!(kept(&BackupSet::default(), &snapshots("", [27 * 24]), &policy).len(), 1);
    assert_eq!(kept(&BackupSet::default(), &snapshots("", [29 * 24]), &policy).len(), 0);
}

#[test]
fn renamed_data_keeps_its_old_snapshots_while_its_new_ones_fail() {
    let mut set = set_with("new");
    set.items[0].failure = "no space".into();

    assert_eq!(kept(&set, &snapshots("old", [1000]), &BackupPolicy::standard()), ["old1000"]);
}

#[test]
fn nothing_expires_if_all_is_to_be_kept() {
    let retention = BackupRetention { last: 1, keeps_all: true, ..Default::default() };
    let policy = BackupPolicy { retention: Some(retention), ..BackupPolicy::standard() };

    assert_eq!(kept(&BackupSet::default(), &snapshots("", 1000..1100), &policy).len(), 100);
}

#[test]
fn old_snapshots_stay_for_a_week_after_their_item_has_ended() {
    let set = BackupSet { ended_items: [(String::new(), NOON)].into(), ..Default::default() };

    assert_eq!(kept(&set, &snapshots("", [1000]), &BackupPolicy::standard()), ["1000"]);
}

#[test]
fn last_snapshot_of_a_deleted_volume_is_not_displaced_by_those_of_its_empty_successor() {
    let lineage = |snapshot: BackupSnapshot| {
        let is_new = NOON - snapshot.taken_at < 20 * HOUR;
        with_lineage(snapshot, if is_new { "second" } else { "first" })
    };
    let hourly = Vec::from_iter(snapshots("", 0..30).into_iter().map(lineage));

    let kept = kept(&set_with(""), &hourly, &BackupPolicy::standard());

    assert!(kept.ends_with(&["13".into(), "20".into()]), "{kept:?}");
}
