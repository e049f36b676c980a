//! What `volume import` and `volume rm` say about their effect on other copies and on tasks.

use protocol::{objects::Kind, swarm::CopyIdentity};

use super::*;
use crate::local_volumes::logic::{
    generations::record_report, group::VolumeGroup, standing::describe_removal,
    transfer::accept_import,
};

/// Returns a store in which the volume is bound to the node `a`, and `b` has another marked copy.
fn cluster_with_second_copy() -> Transaction {
    let mut tx = cluster_bound_to("a");
    let identity = Some(CopyIdentity { id: "x".into(), generation: 2, is_superseded: false });
    record_report(&mut tx, &LocalVolume { identity, can_be_marked: true, ..copy_on("b") }).unwrap();
    tx
}

fn import_on_a(tx: &mut Transaction) -> String {
    let group = VolumeGroup::single(tx, DATA, "a");
    accept_import(tx, &group, None).unwrap().concat()
}

#[test]
fn import_names_the_copy_that_it_supersedes() {
    let said = import_on_a(&mut cluster_with_second_copy());

    assert!(said.starts_with("the copy on b is now superseded"), "{said}");
}

#[test]
fn import_does_not_name_a_copy_that_was_superseded_before() {
    let mut tx = cluster_with_second_copy();
    import_on_a(&mut tx);

    assert_eq!(import_on_a(&mut tx), "");
}

#[test]
fn removal_warns_of_an_empty_start_only_while_the_service_exists() {
    let mut tx = cluster_bound_to("a");
    assert!(describe_removal(&tx, DATA, "a").unwrap().contains("empty volume"));

    tx.remove(Kind::Service, &"db".into()).unwrap();
    assert_eq!(describe_removal(&tx, DATA, "a"), None);
}
