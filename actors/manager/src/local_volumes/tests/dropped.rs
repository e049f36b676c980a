//! Tests of the warning about volumes that an update has taken away.

use super::*;
use crate::local_volumes::logic::dropped;

/// Returns the warnings about a service that mounted [`DATA`], and now mounts `volumes`.
fn warnings_after_update(mut tx: Transaction, volumes: &[&str]) -> Vec<String> {
    add_service(&mut tx, "updated", volumes);
    let mut updated = Service::clone(tx.service_named("updated").unwrap());
    updated.previous_spec = Some(tx.service_named("db").unwrap().spec.clone());

    dropped::warnings(&tx, &updated)
}

#[test]
fn renamed_volume_is_reported_with_its_node() {
    let warnings = warnings_after_update(cluster_bound_to("a"), &["renamed"]);

    assert!(warnings[0].contains("volume data, which stays on a"), "{warnings:?}");
}

#[test]
fn added_volume_causes_no_warning() {
    assert!(warnings_after_update(cluster_bound_to("a"), &["added", DATA]).is_empty());
}

#[test]
fn volume_that_was_never_used_causes_no_warning() {
    assert!(warnings_after_update(cluster(), &["renamed"]).is_empty());
}
