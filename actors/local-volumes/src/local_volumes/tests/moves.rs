//! Tests of the stored phases of a move. The move `first` takes `data` from node `a` to node `b`.

use std::sync::Arc;

use protocol::swarm::{
    BindVolumeRequest, CancelMoveRequest, CopyRecord, CopyReport, VolumeMove, volume_move::Phase,
};
use rand::{SeedableRng, rngs::StdRng};

use super::{NOW, *};
use crate::{
    control::Error,
    local_volumes::logic::{
        group::VolumeGroup, move_reports::progress_since, moves, relocation::GroupMove,
    },
};

const ID: &str = "first";

fn move_to(node: &str) -> BindVolumeRequest {
    BindVolumeRequest { name: DATA.into(), node_id: node.into(), ..Default::default() }
}

fn cluster_with_move() -> Transaction {
    let mut tx = cluster_bound_to("a");
    moves::create(&mut tx, ID, &move_to("b")).unwrap();
    hold(&mut tx, ID);
    tx
}

fn commit(tx: &mut Transaction) -> Result<(), Error> {
    let group = VolumeGroup::single(tx, DATA, "a");
    let moved = GroupMove { group, found_paths: Vec::new() };
    moves::commit(tx, ID, &moved, "b", NOW, &mut StdRng::seed_from_u64(1))
}

fn cancel(tx: &mut Transaction) -> Result<String, Error> {
    moves::cancel(tx, &CancelMoveRequest { name: DATA.into(), move_id: ID.into() })
}

#[test]
fn manager_of_the_previous_release_refuses_only_new_moves() {
    let mut tx = cluster_with_move();
    actors_state::store::testing::add_manager(&mut tx, "old", "0.6.0");

    commit(&mut tx).unwrap();
    let refusal = moves::create(&mut tx, "second", &move_to("a")).unwrap_err().to_string();

    assert!(refusal.contains("manager old runs an older swarmd"), "{refusal}");
}

#[test]
fn cancelled_move_cannot_commit() {
    let mut tx = cluster_with_move();
    cancel(&mut tx).unwrap();

    assert!(commit(&mut tx).is_err());
    assert_eq!(bound_node(&tx, MAIN).unwrap(), "a");
}

#[test]
fn committed_move_cannot_be_cancelled() {
    let mut tx = cluster_with_move();
    commit(&mut tx).unwrap();

    assert!(cancel(&mut tx).unwrap_err().to_string().contains("too late"));
}

#[test]
fn failure_does_not_hide_a_commit_whose_outcome_was_unknown() {
    let mut tx = cluster_with_move();
    commit(&mut tx).unwrap();

    moves::fail(&mut tx, ID, "outcome unknown".into()).unwrap();

    assert_eq!(tx.state::<VolumeMove>(ID).unwrap().phase(), Phase::Moved);
}

#[test]
fn second_move_is_refused_before_the_first_has_a_hold() {
    let mut tx = cluster_bound_to("a");
    moves::create(&mut tx, ID, &move_to("b")).unwrap();

    let error = moves::create(&mut tx, "second", &move_to("down")).unwrap_err();

    assert!(error.to_string().contains("`swarmctl volume move data --cancel`"), "{error}");
}

#[test]
fn request_with_another_target_does_not_follow_an_open_move() {
    let tx = cluster_with_move();

    for (target, follows) in [("b", true), ("", true), ("down", false)] {
        assert_eq!(moves::repeated_by(&tx, &move_to(target)).is_some(), follows, "{target}");
    }
}

#[test]
fn ended_move_answers_a_repeated_request_only_while_its_result_holds() {
    let mut tx = cluster_with_move();
    commit(&mut tx).unwrap();
    assert!(moves::repeated_by(&tx, &move_to("b")).is_some());

    bind(&mut tx, DATA, MAIN, "a");

    assert!(moves::repeated_by(&tx, &move_to("b")).is_none());
}

#[test]
fn number_of_ended_moves_is_limited() {
    let mut tx = cluster_bound_to("a");
    for number in 0..moves::ENDED_MAX + 5 {
        let id = number.to_string();
        moves::create(&mut tx, &id, &move_to("b")).unwrap();
        moves::fail(&mut tx, &id, "no space".into()).unwrap();
    }

    assert_eq!(moves::history(&tx).len(), moves::ENDED_MAX + 1);
}

#[test]
fn slow_reader_gets_every_step_once() {
    let after = |steps: &[&str]| VolumeMove {
        steps: steps.iter().map(ToString::to_string).collect(),
        ..Default::default()
    };

    let reports = progress_since(&after(&["stop"]), &after(&["stop", "copy", "set aside"]));

    let messages: Vec<_> = reports.iter().map(|report| report.message.as_str()).collect();
    assert_eq!(messages, ["copy", "set aside"]);
}

#[test]
fn move_does_not_commit_to_a_node_that_was_drained_meanwhile() {
    let mut tx = cluster_with_move();
    let mut target = Node::clone(tx.node(&"b".into()).unwrap());
    Arc::make_mut(&mut target.spec).set_availability(wire::node_spec::Availability::Drain);
    tx.update(target).unwrap();

    assert!(commit(&mut tx).unwrap_err().to_string().contains("not ready and active"));
}

#[test]
fn restored_binding_is_not_moved_before_the_nodes_have_reported() {
    let mut tx = cluster_bound_to("a");
    tx.put_state(DATA, &VolumeRecord { is_restored: true, ..Default::default() }).unwrap();

    let error = moves::create(&mut tx, ID, &move_to("b")).unwrap_err();

    assert!(error.to_string().contains("since the backup"), "{error}");
}

#[test]
fn copy_that_is_newer_than_the_backup_is_not_replaced() {
    let mut tx = cluster_bound_to("a");
    let report = Some(CopyReport { exists: true, ..Default::default() });
    let newer = CopyRecord { report, is_newer_than_backup: true, ..Default::default() };
    tx.put_state(&key(DATA, "b"), &newer).unwrap();

    let reason = moves::newer_copy_on(&tx, &VolumeGroup::single(&tx, DATA, "a"), "b").unwrap();

    assert!(reason.contains("keep that copy with `swarmctl volume use data --node b`"), "{reason}");
}
