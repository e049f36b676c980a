//! What `swarmctl volume ls` shows.
//!
//! In all fixtures, the slot `db.1` mounts the only volume. A *copy* is the data of that volume on one node.

use super::*;
use crate::local_volumes::logic::listing;

/// Returns the listing of a node that has answered with these copies.
fn listing_of(view: &View, node: &str, mut copies: Vec<LocalVolume>) -> Vec<LocalVolume> {
    listing::complete(view, Some(node), &mut copies);
    copies
}

#[test]
fn copy_is_shown_with_its_binding_and_its_users() {
    let tx = cluster_bound_to("a");

    for (node, copies, state, users) in [
        ("a", vec![copy_on("a")], "bound", vec!["db.1"]),
        ("a", vec![], "not listed", vec!["db.1"]),
        ("b", vec![copy_on("b")], "left behind", vec![]),
    ] {
        let shown = listing_of(&tx, node, copies);

        assert_eq!(shown.len(), 1, "{state}");
        assert_eq!(shown[0].binding, state);
        assert_eq!(shown[0].users, users);
    }
}

#[test]
fn copy_is_shown_as_held_during_a_transfer() {
    let mut tx = cluster_bound_to("a");
    hold(&mut tx, "move");

    assert_eq!(listing_of(&tx, "a", vec![copy_on("a")])[0].binding, "held");
}

#[test]
fn foreign_copy_is_shown_only_where_tasks_have_used_it() {
    let tx = cluster_with_data_left_behind();

    // `db.1` has moved from node `a` to node `b`. A foreign copy is one that no task has created.
    for (node, is_shown) in [("a", true), ("b", true), ("other", false)] {
        let foreign = LocalVolume { is_foreign: true, ..copy_on(node) };
        let shown = listing_of(&tx, node, vec![foreign]);
        assert_eq!(shown.iter().any(|copy| copy.is_foreign), is_shown, "{node}");
    }
}

#[test]
fn driver_options_are_not_shown() {
    let copy = LocalVolume { options: [("o".into(), "password=x".into())].into(), ..copy_on("a") };

    assert!(listing_of(&cluster(), "a", vec![copy])[0].options.is_empty());
}
