//! When runs begin, and what they may do to tasks.

use std::collections::BTreeSet;

use protocol::{
    backups::{CLUSTER_REPOSITORY, MINUTE},
    swarm::{BackupItem, BackupStanding, backup_item, backup_set::Kind},
};

use super::*;
use crate::backups::logic::schedule::{DueRun, Occasion, due_runs};

/// The standard time of the nightly backup after [`NOON`].
const NIGHT: i64 = NOON + 16 * HOUR + 15 * MINUTE;

fn saved_at(time: i64) -> BackupItem {
    BackupItem {
        key: "item".into(),
        first_seen_at: 1,
        saved_at: time,
        attempted_at: time,
        ..Default::default()
    }
}

fn nightly(item: BackupItem) -> BackupItem {
    BackupItem { nightly_reason: "it is a process".into(), ..item }
}

fn project(name: &str, item: BackupItem) -> BackupSet {
    BackupSet {
        kind: Kind::Project.into(),
        name: name.into(),
        items: vec![item],
        ..Default::default()
    }
}

fn requested(set: BackupSet) -> BackupSet {
    BackupSet { requested_run: 1, ..set }
}

fn state_saved_at(time: i64) -> BackupSet {
    BackupSet {
        items: vec![BackupItem { kind: backup_item::Kind::State.into(), ..saved_at(time) }],
        ..Default::default()
    }
}

fn view_of(sets: &[BackupSet]) -> Transaction {
    let mut tx = cluster();
    sets.iter().for_each(|set| tx.put_state(&set.repository(), set).unwrap());
    tx
}

fn runs(sets: &[BackupSet], running: &[&str], now: i64) -> Vec<DueRun> {
    let running = running.iter().map(|&name| name.to_owned()).collect();
    due_runs(&view_of(sets), &BackupSettings::default(), &running, &BTreeSet::new(), now)
}

fn occasion(item: BackupItem, now: i64) -> Option<Occasion> {
    runs(&[project("shop", item)], &[], now).pop()?.items.into_values().next()
}

#[test]
fn data_is_saved_once_in_each_hour() {
    assert_eq!(occasion(saved_at(NOON + MINUTE), NOON + 59 * MINUTE), None);
    assert_eq!(occasion(saved_at(NOON + MINUTE), NOON + HOUR), Some(Occasion::Interval));
}

#[test]
fn new_and_failed_data_waits_only_ten_minutes() {
    let new = BackupItem { first_seen_at: NOON, ..saved_at(0) };
    let failed = BackupItem { failure: "no space".into(), ..saved_at(NOON) };

    for item in [new, failed] {
        assert_eq!(occasion(item.clone(), NOON + 9 * MINUTE), None);
        assert_eq!(occasion(item, NOON + 10 * MINUTE), Some(Occasion::Interval));
    }
}

#[test]
fn clock_that_was_ahead_does_not_end_the_backups() {
    let future = saved_at(NOON + 700 * DAY);

    assert_eq!(occasion(future.clone(), NOON), Some(Occasion::Interval));
    assert_eq!(occasion(nightly(future), NIGHT), Some(Occasion::Night));
}

#[test]
fn tasks_are_stopped_only_at_night() {
    let item = nightly(saved_at(NIGHT - DAY));

    assert_eq!(occasion(item.clone(), NIGHT - MINUTE), Some(Occasion::Interval));
    assert_eq!(occasion(item.clone(), NIGHT), Some(Occasion::Night));
    assert_eq!(occasion(item, NIGHT + 5 * HOUR), Some(Occasion::Interval));
}

#[test]
fn failed_night_is_repeated_only_if_it_has_stopped_nothing() {
    let failed = BackupItem {
        attempted_at: NIGHT,
        failure: "no space".into(),
        ..nightly(saved_at(NIGHT - DAY))
    };
    let after_stop = BackupItem { interrupted_at: NIGHT, ..failed.clone() };

    assert_eq!(occasion(failed, NIGHT + 10 * MINUTE), Some(Occasion::Night));
    assert_eq!(occasion(after_stop, NIGHT + HOUR), Some(Occasion::Interval));
}

#[test]
fn dump_is_made_once_a_night_and_repeated_after_a_failure() {
    let dump = |item| BackupItem { kind: backup_item::Kind::Dump.into(), ..item };
    let failed =
        BackupItem { attempted_at: NIGHT, failure: "exit code 1".into(), ..saved_at(NOON) };

    assert_eq!(occasion(dump(saved_at(NOON)), NIGHT - MINUTE), None);
    assert!(occasion(dump(saved_at(NOON)), NIGHT).is_some());
    assert_eq!(occasion(dump(saved_at(NIGHT)), NIGHT + 5 * HOUR), None);
    assert_eq!(occasion(dump(failed.clone()), NIGHT + MINUTE), None);
    assert!(occasion(dump(failed), NIGHT + 5 * HOUR).is_some());
}

#[test]
fn run_by_hand_saves_everything_as_at_night() {
    let run = runs(&[requested(project("shop", saved_at(NOON)))], &[], NOON).pop().unwrap();

    assert_eq!((run.items["item"], run.request), (Occasion::Night, Some(1)));
}

#[test]
fn state_waits_for_the_other_runs_but_not_for_ever() {
    let sets = [requested(state_saved_at(NOON)), project("shop", saved_at(NOON))];

    assert_eq!(runs(&sets, &[SHOP], NOON + MINUTE), []);
    assert_eq!(runs(&sets, &[], NOON + MINUTE)[0].repository, CLUSTER_REPOSITORY);
    assert_eq!(runs(&sets, &[SHOP], NOON + 5 * MINUTE)[0].repository, CLUSTER_REPOSITORY);
}

#[test]
fn state_that_precedes_a_run_by_hand_does_not_end_that_request() {
    let sets = [requested(state_saved_at(NOON)), requested(project("shop", saved_at(NOON)))];

    assert_eq!(runs(&sets, &[SHOP], NOON + HOUR)[0].request, None);
}

#[test]
fn sets_that_have_waited_longest_take_the_free_turns() {
    let sets =
        Vec::from_iter((1..=6).map(|age| project(&format!("p{age}"), saved_at(NOON - age * HOUR))));

    let started = runs(&sets, &["project-x", "project-y"], NOON);

    assert_eq!(
        Vec::from_iter(started.iter().map(|run| &run.repository)),
        ["project-p6", "project-p5"]
    );
}

#[test]
fn set_that_a_restore_reads_has_no_run() {
    let view = view_of(&[project("shop", saved_at(NOON))]);
    let reserved = BTreeSet::from([SHOP.to_owned()]);

    assert_eq!(due_runs(&view, &BackupSettings::default(), &BTreeSet::new(), &reserved, NIGHT), []);
}

#[test]
fn cluster_that_only_reads_has_no_run() {
    let view = view_of(&[requested(project("shop", saved_at(NOON)))]);

    for standing in
        [BackupStanding::Restored, BackupStanding::Superseded, BackupStanding::Rehearsal]
    {
        let settings = BackupSettings { standing: standing.into(), ..Default::default() };
        assert_eq!(due_runs(&view, &settings, &BTreeSet::new(), &BTreeSet::new(), NIGHT), []);
    }
}

#[test]
fn repository_is_cleaned_once_a_night() {
    let cleans = |cleaned_at, now| {
        let set = BackupSet { has_repository: true, cleaned_at, ..project("shop", saved_at(now)) };
        runs(&[set], &[], now).pop().is_some_and(|run| run.cleans)
    };

    assert!(!cleans(NIGHT - DAY, NIGHT - MINUTE));
    assert!(cleans(NIGHT - DAY, NIGHT));
    assert!(!cleans(NIGHT, NIGHT + 20 * HOUR));
}

#[test]
fn failed_night_causes_no_extra_pauses_by_day() {
    let failed = BackupItem { failure: "no space".into(), ..nightly(saved_at(NOON)) };

    assert_eq!(occasion(failed, NOON + 10 * MINUTE), None);
}

#[test]
fn repository_with_a_full_list_of_expired_snapshots_is_cleaned_by_day() {
    let set = BackupSet {
        has_repository: true,
        cleaned_at: NIGHT,
        expired_ids: vec![String::new(); 2000],
        ..project("shop", saved_at(NIGHT + 2 * HOUR))
    };

    assert!(runs(&[set], &[], NIGHT + 2 * HOUR)[0].cleans);
}
