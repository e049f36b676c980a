//! What the binder examines, searches for and writes.
//!
//! In `cluster()`, the slot `db.1` mounts the volume `DATA`. The binding `MAIN` says where new slots go. The *record*
//! of a volume stores what the nodes answered when the leader searched them for the volume. A *hold* keeps the tasks of
//! a volume from starting during a transfer, which is a move or an export.

use std::collections::BTreeMap;

use protocol::objects::Kind;

use super::*;
use crate::local_volumes::logic::{
    keys::{self, BinderKey},
    search::{self, NodeAnswer},
};

fn slot_of_db() -> BinderKey {
    BinderKey::Slot { service: "db".into(), slot: 1 }
}

/// Writes a key for which no search has a result.
fn reconcile(tx: &mut Transaction, key: BinderKey) {
    key.write(tx, &BTreeMap::new()).unwrap();
}

fn answer(node_id: &str, copies: impl Into<Vec<LocalVolume>>) -> NodeAnswer<'_> {
    NodeAnswer { node_id, copies: Some(copies.into()) }
}

/// Writes the result of a search for [`DATA`], for a task that is newer than any record.
fn write_search(tx: &mut Transaction, answers: &[NodeAnswer<'_>]) {
    let results = search::results(tx, [(DATA.to_owned(), u64::MAX)].into(), answers);
    BinderKey::Found { volume: DATA.into() }.write(tx, &results).unwrap();
}

#[test]
fn changes_queue_slots_holds_and_the_volumes_of_removed_services() {
    let mut tx = Transaction::begin(&cluster().seal(1, NOW).view);
    tx.create(running_task(&tx, "a")).unwrap();
    hold(&mut tx, "move");
    tx.remove(Kind::Service, &"db".into()).unwrap();
    let committed = tx.seal(2, NOW);

    let queued: Vec<_> = keys::affected(&committed.view, &committed.changes).collect();

    let held = BinderKey::Hold { volume: DATA.into(), id: "move".into() };
    assert_eq!(queued, [slot_of_db(), held, BinderKey::Unused { volume: DATA.into() }]);
}

#[test]
fn slot_is_bound_to_the_node_of_its_live_task() {
    let mut tx = cluster();
    tx.create(running_task(&tx, "a")).unwrap();
    tx.create(ended_task(&tx, "b")).unwrap();

    reconcile(&mut tx, slot_of_db());

    assert_eq!(bound_node(&tx, "db.1").unwrap(), "a");
    assert_eq!(bound_node(&tx, MAIN).unwrap(), "a");
}

/// A volume without a record stands for one that was used under an older release, which stored no bindings. A volume
/// with a record may be unbound on purpose, as after `volume release`.
#[test]
fn ended_task_binds_only_a_volume_without_a_record() {
    for (has_record, expected) in [(false, Some("a")), (true, None)] {
        let mut tx = cluster();
        tx.create(ended_task(&tx, "a")).unwrap();
        if has_record {
            tx.put_state(DATA, &VolumeRecord::default()).unwrap();
        }

        reconcile(&mut tx, slot_of_db());

        assert_eq!(bound_node(&tx, "db.1").as_deref(), expected);
    }
}

#[test]
fn volume_of_a_running_task_is_searched_for_until_it_has_a_record() {
    let mut tx = cluster();
    tx.create(running_task(&tx, "a")).unwrap();
    let unknown_in_first_slot = |view: &View| search::unknown_volumes(view, &"db".into(), 1);
    assert_eq!(unknown_in_first_slot(&tx)[0].name, DATA);

    // Even a search without any answer leaves a record.
    write_search(&mut tx, &[]);

    assert!(unknown_in_first_slot(&tx).is_empty());
}

#[test]
fn search_binds_only_a_local_copy_that_is_certainly_the_only_one() {
    let on_nfs = LocalVolume { options: [("type".into(), "nfs".into())].into(), ..copy_on("a") };
    let used_outside = LocalVolume { outside_containers: vec!["backup".into()], ..copy_on("a") };
    let unasked = NodeAnswer { node_id: "b", copies: None };

    for (case, answers, expected) in [
        ("one copy", [answer("a", [copy_on("a")]), answer("b", [])], Some("a")),
        ("no copy", [answer("a", []), answer("b", [])], None),
        ("two copies", [answer("a", [copy_on("a")]), answer("b", [copy_on("b")])], None),
        ("a node has not answered", [answer("a", [copy_on("a")]), unasked], None),
        ("the data is remote", [answer("a", [on_nfs]), answer("b", [])], None),
        ("another container uses it", [answer("a", [used_outside]), answer("b", [])], None),
    ] {
        let mut tx = cluster();
        write_search(&mut tx, &answers);
        assert_eq!(bound_node(&tx, MAIN).as_deref(), expected, "{case}");
    }
}

/// The search has found the only copy on node `a`, but the volume was bound to node `b` before the result is written.
#[test]
fn search_keeps_a_binding_from_the_meantime() {
    let mut tx = cluster_bound_to("b");

    write_search(&mut tx, &[answer("a", [copy_on("a")])]);

    assert_eq!(bound_node(&tx, MAIN).unwrap(), "b");
}

#[test]
fn search_keeps_a_hold_from_the_meantime() {
    let mut tx = cluster();
    hold(&mut tx, "move");

    write_search(&mut tx, &[answer("a", [copy_on("a")])]);

    assert_eq!(record(&tx, DATA).hold_id, "move");
}

/// `move` and `earlier move` are the IDs of two transfers. The volume is held by `move`.
#[test]
fn abandoned_transfer_ends_only_its_own_hold() {
    for (abandoned, has_ended) in [("move", true), ("earlier move", false)] {
        let mut tx = cluster();
        hold(&mut tx, "move");

        reconcile(&mut tx, BinderKey::Hold { volume: DATA.into(), id: abandoned.into() });

        assert_eq!(record(&tx, DATA).hold_id.is_empty(), has_ended, "{abandoned}");
    }
}

/// The main binding names node `a`, and `db` is the only service that still exists.
#[test]
fn only_removed_jobs_and_first_slots_lose_bindings_that_repeat_the_main_one() {
    for (user, node, is_pruned) in [
        ("removed-job", "a", true),
        ("removed.1", "a", true),
        ("removed.1", "b", false),
        // A second replica gets separate data, so the main binding would not lead it back to its node.
        ("removed.2", "a", false),
        ("db.1", "a", false),
        (MAIN, "a", false),
    ] {
        let mut tx = cluster_bound_to("a");
        bind(&mut tx, DATA, user, node);

        reconcile(&mut tx, BinderKey::Unused { volume: DATA.into() });

        assert_eq!(bound_node(&tx, user).is_none(), is_pruned, "{user} on {node}");
    }
}

#[test]
fn removed_service_queues_the_expanded_name_of_its_volume() {
    let mut tx = cluster();
    add_service(&mut tx, "cache", &["{{.Service.Name}}-{{.Task.Slot}}"]);
    let mut tx = Transaction::begin(&tx.seal(1, NOW).view);
    tx.remove(Kind::Service, &"cache".into()).unwrap();
    let committed = tx.seal(2, NOW);

    let queued: Vec<_> = keys::affected(&committed.view, &committed.changes).collect();

    assert_eq!(queued, [BinderKey::Unused { volume: "cache-1".into() }]);
}
