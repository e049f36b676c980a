//! How restores are stored.

use protocol::swarm::{RestoreJob, RestoreSource, RestoreStep, restore_step::Outcome};

use super::*;
use crate::backups::logic::jobs;

fn saved_shop() -> Transaction {
    let mut tx = cluster();
    add_service(&mut tx, "shop_db", "a", &["shop_data"]);
    save_all(&mut tx, 100);
    save_all(&mut tx, 200);
    tx
}

fn job(id: &str, time: i64) -> RestoreJob {
    let volumes = vec![SavedVolume { name: "shop_data".into(), ..Default::default() }];
    let source = RestoreSource {
        repository: SHOP.into(),
        snapshot_id: format!("shop_data@{time}"),
        ..Default::default()
    };
    let step = RestoreStep {
        group: Some(SavedGroup { volumes, ..Default::default() }),
        sources: vec![source],
        ..Default::default()
    };

    RestoreJob { id: id.into(), steps: vec![step], ..Default::default() }
}

#[test]
fn repeated_command_follows_the_open_job() {
    let mut tx = saved_shop();
    jobs::start(&mut tx, job("first", 100)).unwrap();

    assert_eq!(jobs::start(&mut tx, job("second", 100)).unwrap().id, "first");
}

#[test]
fn other_snapshot_waits_for_the_open_job() {
    let mut tx = saved_shop();
    jobs::start(&mut tx, job("first", 100)).unwrap();

    assert!(jobs::start(&mut tx, job("second", 200)).is_err());
}

#[test]
fn snapshot_that_is_not_recorded_is_not_restored() {
    assert!(jobs::start(&mut saved_shop(), job("first", 150)).is_err());
}

#[test]
fn step_ends_only_once() {
    let mut tx = saved_shop();
    jobs::start(&mut tx, job("first", 100)).unwrap();
    let restored = RestoreStep { outcome: Outcome::Restored.into(), ..Default::default() };

    assert!(jobs::finish_step(&mut tx, "first", 0, restored.clone()).is_ok());
    assert!(jobs::finish_step(&mut tx, "first", 0, restored).is_err());
    assert_eq!(jobs::expired(&tx, 2 * DAY), ["first"]);
}

#[test]
fn data_of_a_replaced_node_is_not_restored_after_that_node_has_returned() {
    let mut tx = saved_shop();
    let replacement = RestoreJob { lost_node_id: "a".into(), ..job("first", 100) };
    assert!(jobs::check_node_is_lost(&tx, &replacement).is_err());
    assert!(jobs::check_node_is_lost(&tx, &job("other", 100)).is_ok());

    take_down(&mut tx, "a");
    assert!(jobs::check_node_is_lost(&tx, &replacement).is_ok());
}
