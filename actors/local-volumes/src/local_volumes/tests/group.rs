//! Which volumes change their node together, and what that writes.
//!
//! In all fixtures, the slot `db.1` mounts the volume `DATA`. In `cluster_with_data_left_behind()`, that slot is on
//! node `b`, and has left its data on node `a`. A *user* of a volume is a slot (such as `db.1`) or a job that mounts
//! the volume.

use super::*;
use crate::local_volumes::logic::group::{RebindCause, VolumeGroup};

#[test]
fn group_has_the_volumes_that_are_connected_through_users_on_its_node() {
    let mut tx = cluster_bound_to("a");
    add_service(&mut tx, "backup", &[DATA, "dumps"]);
    add_service(&mut tx, "upload", &["dumps", "queue", "elsewhere"]);
    add_service(&mut tx, "web", &["unrelated"]);
    for (volume, node) in [("dumps", "a"), ("queue", "a"), ("unrelated", "a"), ("elsewhere", "b")] {
        bind(&mut tx, volume, MAIN, node);
    }

    // `backup` connects `DATA` to `dumps`, and `upload` connects `dumps` to `queue`. `elsewhere` is on another node.
    let group = VolumeGroup::around(&tx, DATA, "a").unwrap();

    assert_eq!(group.volumes, [DATA, "dumps", "queue"]);
}

#[test]
fn new_user_outdates_a_group() {
    let mut tx = cluster_bound_to("a");
    let group = VolumeGroup::around(&tx, DATA, "a").unwrap();
    assert_eq!(group.check_current(&tx), Ok(()));

    add_service(&mut tx, "backup", &[DATA]);

    assert!(group.check_current(&tx).is_err());
}

#[test]
fn second_transfer_cannot_hold_a_group() {
    let mut tx = cluster_bound_to("a");
    let group = VolumeGroup::single(&tx, DATA, "a");
    group.hold(&mut tx, "first").unwrap();

    assert!(group.hold(&mut tx, "second").is_err());
    assert_eq!(record(&tx, DATA).hold_id, "first");
}

#[test]
fn move_must_not_replace_data_that_was_left_behind() {
    let tx = cluster_with_data_left_behind();
    let group = VolumeGroup::single(&tx, DATA, "b");

    // `rival` returns the reason why a move must not overwrite the copy on a node.
    assert!(group.rival(&tx, "a").is_some());
    assert_eq!(group.rival(&tx, "new"), None);
}

/// The slot goes from node `b` to node `new`, by `volume move` or by the choice of `volume use`. Operators are warned
/// about the data on the `left_behind` nodes; the copies on the `former` nodes are given up.
#[test]
fn only_the_choice_of_an_admin_gives_up_data_that_was_left_behind() {
    for (cause, left_behind, former) in
        [(RebindCause::Move, vec!["a"], vec!["b"]), (RebindCause::Choice, vec![], vec!["a", "b"])]
    {
        let mut tx = cluster_with_data_left_behind();

        VolumeGroup::single(&tx, DATA, "b").rebind(&mut tx, "new", cause).unwrap();

        let rebound = binding(&tx, DATA, "db.1").unwrap();
        assert_eq!(rebound.node_id, "new");
        assert_eq!(rebound.left_node_ids, left_behind);
        assert_eq!(record(&tx, DATA).former_node_ids, former);
    }
}
