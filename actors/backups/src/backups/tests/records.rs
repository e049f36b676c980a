//! What the record says after attempts, and after changes of the data.

use protocol::backups::CLUSTER_REPOSITORY;

use super::*;
use crate::backups::logic::records::{Failure, expire, forget_some, snapshots_of};
use crate::backups::logic::schedule::due_runs;

const KEY: &str = "data/shop_data/";

fn saved_shop() -> Transaction {
    let mut tx = cluster();
    add_service(&mut tx, "shop_db", "a", &["shop_data"]);
    save_all(&mut tx, NOON);
    tx
}

fn attempt_at(began_at: i64, outcome: Result<Achievement, Failure>) -> Attempt {
    Attempt {
        keys: vec![KEY.into()],
        began_at,
        is_of_night: false,
        has_interrupted: false,
        outcome,
    }
}

fn failed_at(began_at: i64, cause: &str) -> Attempt {
    attempt_at(began_at, Err(Failure { cause: cause.into(), worthless_id: None }))
}

fn prevented_at(began_at: i64, obstacle: &str) -> Attempt {
    attempt_at(began_at, Ok(Achievement { obstacle: Some(obstacle.into()), ..Default::default() }))
}

fn remove_shop(tx: &mut Transaction) {
    tx.remove(protocol::objects::Kind::Service, &"shop_db".into()).unwrap();
    for key in ["shop_data/", "shop_data/shop_db.1"] {
        tx.remove_state::<VolumeBinding>(key).unwrap();
    }
}

#[test]
fn unchanged_cluster_needs_no_write() {
    let tx = saved_shop();

    assert_eq!(outdated_sets(&tx, &plan_of(&tx), NOON + HOUR), []);
}

#[test]
fn new_volume_ends_the_completeness_of_its_set_until_it_is_saved() {
    let mut tx = saved_shop();
    assert_eq!(stored_set(&tx, SHOP).complete_at(), Some(NOON));

    add_service(&mut tx, "shop_web", "b", &["shop_files"]);
    update_sets(&mut tx, NOON + 1);
    assert_eq!(stored_set(&tx, SHOP).complete_at(), None);

    save_nodes(&mut tx, &["b"], NOON + 2);
    assert_eq!(stored_set(&tx, SHOP).complete_at(), Some(NOON));
}

#[test]
fn failure_keeps_the_time_of_the_last_snapshot_and_a_success_ends_it() {
    let mut tx = saved_shop();

    let failed = failed_at(NOON + HOUR, "no space");
    record_attempt(&mut tx, SHOP, &failed).unwrap();
    let set = stored_set(&tx, SHOP);
    assert_eq!((set.failed_items().count(), set.complete_at()), (1, Some(NOON)));

    save_all(&mut tx, NOON + 2 * HOUR);
    assert_eq!(stored_set(&tx, SHOP).failed_items().count(), 0);
}

#[test]
fn obstacle_by_day_hides_no_failure_of_the_night() {
    let mut tx = saved_shop();
    let failed = failed_at(NOON + 16 * HOUR, "no space");
    let prevented = prevented_at(NOON + 17 * HOUR, "it is a process");

    record_attempt(&mut tx, SHOP, &failed).unwrap();
    record_attempt(&mut tx, SHOP, &prevented).unwrap();

    let item = &stored_set(&tx, SHOP).items[0];
    assert_eq!((&*item.failure, &*item.nightly_reason), ("no space", "it is a process"));
}

#[test]
fn snapshot_that_lacks_files_is_deleted_and_never_listed() {
    let mut tx = saved_shop();
    let failure = Failure { cause: "unreadable".into(), worthless_id: Some("bad".into()) };
    let defective = attempt_at(NOON + HOUR, Err(failure));

    record_attempt(&mut tx, SHOP, &defective).unwrap();

    assert_eq!(stored_set(&tx, SHOP).expired_ids, ["bad"]);
    assert_eq!(snapshots_of(&tx, SHOP).len(), 1);
}

#[test]
fn new_snapshot_makes_the_state_due() {
    let state = stored_set(&saved_shop(), CLUSTER_REPOSITORY);

    assert!(state.requested_run > state.finished_run);
}

#[test]
fn set_of_a_removed_project_stays_until_its_snapshots_are_deleted() {
    let mut tx = saved_shop();
    remove_shop(&mut tx);
    update_sets(&mut tx, NOON + HOUR);
    assert_eq!(stored_set(&tx, SHOP).items, []);
    assert_eq!(stored_set(&tx, SHOP).ended_items[KEY], NOON + HOUR);

    expire(&mut tx, SHOP, &[format!("shop_data@{NOON}")]).unwrap();
    update_sets(&mut tx, NOON + HOUR);
    let cleaned = BackupSet { expired_ids: Vec::new(), ..stored_set(&tx, SHOP) };

    tx.put_state(SHOP, &cleaned).unwrap();
    update_sets(&mut tx, NOON + HOUR);
    assert_eq!(tx.state::<BackupSet>(SHOP), None);
}

#[test]
fn nightly_item_cannot_fail_by_day() {
    let mut tx = saved_shop();
    let prevented = prevented_at(NOON + HOUR, "it is a process");
    let failed = failed_at(NOON + 2 * HOUR, "no answer");
    record_attempt(&mut tx, SHOP, &prevented).unwrap();

    record_attempt(&mut tx, SHOP, &failed).unwrap();
    assert_eq!(stored_set(&tx, SHOP).failed_items().count(), 0);

    record_attempt(&mut tx, SHOP, &Attempt { is_of_night: true, ..failed }).unwrap();
    assert_eq!(stored_set(&tx, SHOP).failed_items().count(), 1);
}

#[test]
fn snapshots_are_listed_in_the_order_of_their_records_whatever_the_clock_said() {
    let mut tx = saved_shop();
    save_all(&mut tx, NOON + 700 * DAY);
    save_all(&mut tx, NOON + HOUR);

    let times = Vec::from_iter(snapshots_of(&tx, SHOP).iter().map(|snapshot| snapshot.taken_at));

    assert_eq!(times, [NOON + HOUR, NOON + 700 * DAY, NOON]);
}

#[test]
fn snapshots_stay_listed_while_too_many_wait_for_their_deletion() {
    let mut tx = saved_shop();
    let expired_ids = Vec::from_iter((0..2000).map(|number| number.to_string()));
    tx.put_state(SHOP, &BackupSet { expired_ids, ..stored_set(&tx, SHOP) }).unwrap();

    expire(&mut tx, SHOP, &[format!("shop_data@{NOON}")]).unwrap();

    assert_eq!(snapshots_of(&tx, SHOP).len(), 1);
    assert_eq!(stored_set(&tx, SHOP).expired_ids.len(), 2000);
}

#[test]
fn new_snapshot_is_the_newest_after_an_interrupted_change_of_the_destination() {
    let mut tx = saved_shop();
    (1..=3).for_each(|hours| save_all(&mut tx, NOON + hours * HOUR));
    assert!(forget_some(&mut tx, 2).unwrap());

    save_all(&mut tx, NOON + DAY);

    assert_eq!(snapshots_of(&tx, SHOP)[0].taken_at, NOON + DAY);
}

#[test]
fn failed_data_is_tried_again_as_soon_as_it_is_on_another_node() {
    let mut tx = saved_shop();
    let now = NOON + HOUR;
    record_attempt(&mut tx, SHOP, &failed_at(now, "node a is down")).unwrap();
    let is_due = |tx: &Transaction| {
        let runs = due_runs(tx, &BackupSettings::default(), &[].into(), &[].into(), now + 1);
        runs.iter().any(|run| run.items.contains_key(KEY))
    };
    assert!(!is_due(&tx));

    remove_shop(&mut tx);
    add_service(&mut tx, "shop_db", "b", &["shop_data"]);
    update_sets(&mut tx, now + 1);

    assert!(is_due(&tx));
}
