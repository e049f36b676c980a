//! When a transfer of [`DATA`] may stop `db`, which is in one group with `peer`.

use std::{sync::Arc, time::Duration};

use super::*;
use crate::local_volumes::{
    group_members::{awaits_other_member, outage_warnings},
    logic::group::VolumeGroup,
};

/// The volume that the service `peer` mounts.
const PEER_DATA: &str = "peer-data";

/// Returns a cluster in which `db` runs on `a`, and the task of `peer` on `b` has these states.
fn cluster_with_peer(desired: TaskState, observed: TaskState) -> Transaction {
    let mut tx = cluster_bound_to("a");
    add_service(&mut tx, "peer", &[PEER_DATA]);
    for name in ["db", "peer"] {
        let mut member = Service::clone(tx.service_named(name).unwrap());
        Arc::make_mut(&mut member.spec).edit_facts(|facts| facts.group = "etcd".into());
        tx.update(member).unwrap();
    }

    let mut of_peer = running_task(&tx, "b");
    of_peer.service_id = "peer".into();
    of_peer.spec = tx.service_named("peer").unwrap().spec.task.clone().unwrap().into();
    of_peer.desired_state = desired;
    of_peer.status.state = observed;

    tx.create(of_peer).unwrap();
    tx.create(running_task(&tx, "a")).unwrap();
    tx
}

fn waits_after(view: &View, seconds: u64) -> bool {
    awaits_other_member(view, &VolumeGroup::single(view, DATA, "a"), Duration::from_secs(seconds))
}

#[test]
fn member_stops_at_once_while_the_other_serves() {
    assert!(!waits_after(&cluster_with_peer(TaskState::RUNNING, TaskState::RUNNING), 0));
}

#[test]
fn transfer_waits_for_a_slow_start_of_the_other_member() {
    let tx = cluster_with_peer(TaskState::RUNNING, TaskState::STARTING);

    assert!(waits_after(&tx, 300));
    assert!(!waits_after(&tx, 600));

    let warnings = outage_warnings(&tx, &VolumeGroup::single(&tx, DATA, "a"), "backup");
    assert!(warnings[0].contains("waits up to ten minutes"), "{warnings:?}");
}

#[test]
fn transfer_waits_only_a_minute_for_a_member_that_is_down() {
    let tx = cluster_with_peer(TaskState::SHUTDOWN, TaskState::FAILED);

    assert!(waits_after(&tx, 59));
    assert!(!waits_after(&tx, 60));
}

#[test]
fn transfer_waits_for_a_member_that_another_transfer_has_just_told_to_stop() {
    assert!(waits_after(&cluster_with_peer(TaskState::SHUTDOWN, TaskState::RUNNING), 0));
}

#[test]
fn transfer_waits_as_long_as_another_transfer_holds_the_other_member() {
    let mut tx = cluster_with_peer(TaskState::RUNNING, TaskState::PENDING);
    assert!(!waits_after(&tx, 3600));

    let held = VolumeRecord { hold_id: "other".into(), ..Default::default() };
    tx.put_state(PEER_DATA, &held).unwrap();
    assert!(waits_after(&tx, 3600));

    let warnings = outage_warnings(&tx, &VolumeGroup::single(&tx, DATA, "a"), "backup");
    assert!(warnings[0].ends_with("the end of another transfer"), "{warnings:?}");
}
