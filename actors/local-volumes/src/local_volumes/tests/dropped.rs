//! Tests of the warning about data that an update has taken away.

use prost_types::Timestamp;
use protocol::{
    restore::INDEX_GAP,
    swarm::{PlacedMount, ServicePlaces},
};

use super::*;
use crate::local_volumes::logic::dropped;

/// Returns a spec with mounts in the notation of compose files, `SOURCE:TARGET`.
fn spec_with(mounts: &[&str]) -> wire::ServiceSpec {
    let mounts = mounts.iter().map(|text| {
        let (source, target) = text.split_once(':').unwrap();
        let kind = if source.starts_with('/') { mount::Type::Bind } else { mount::Type::Volume };
        wire::Mount {
            r#type: kind.into(),
            source: source.into(),
            target: target.into(),
            ..Default::default()
        }
    });

    let container = wire::ContainerSpec { mounts: mounts.collect(), ..Default::default() };
    let runtime = Some(Runtime::Container(container));
    let task = Some(wire::TaskSpec { runtime, ..Default::default() });
    wire::ServiceSpec { task, ..Default::default() }
}

/// Returns the warnings about a change of mounts. Only the volume `data` has been used, on the node `a`.
fn warnings(before: &[&str], after: &[&str]) -> String {
    let service = Service::from(wire::Service {
        previous_spec: Some(spec_with(before)),
        spec: Some(spec_with(after)),
        ..Default::default()
    });

    dropped::warnings(&cluster_bound_to("a"), &service).concat()
}

#[test]
fn renamed_volume_is_reported_with_its_node() {
    assert!(warnings(&["data:/db"], &["renamed:/db"]).contains("volume data on a"));
}

#[test]
fn changed_target_is_reported() {
    assert!(warnings(&["data:/db"], &["data:/other"]).contains("/db no longer has"));
}

#[test]
fn folder_that_a_volume_replaces_is_reported() {
    assert!(warnings(&["/srv/db:/db"], &["data:/db"]).contains("path /srv/db"));
}

#[test]
fn restored_managers_do_not_advise_a_return_to_the_earlier_folder() {
    let service = Service::from(wire::Service {
        previous_spec: Some(spec_with(&["/old:/db"])),
        spec: Some(spec_with(&["/new:/db"])),
        ..Default::default()
    });
    let restored = cluster_bound_to("a").seal(INDEX_GAP, Timestamp::default()).view;

    let warning = dropped::warnings(&restored, &service).concat();

    assert!(warning.ends_with("path /old; nothing was deleted"), "{warning}");
    assert!(warnings(&["/old:/db"], &["/new:/db"]).contains("undo that change"));
}

#[test]
fn change_of_a_spec_from_after_the_restore_may_be_undone() {
    let service = Service::from(wire::Service {
        previous_spec: Some(spec_with(&["/old:/db"])),
        previous_spec_version: Some(wire::Version { index: INDEX_GAP + 1 }),
        spec: Some(spec_with(&["/new:/db"])),
        ..Default::default()
    });
    let restored = cluster_bound_to("a").seal(INDEX_GAP + 2, Timestamp::default()).view;

    assert!(dropped::warnings(&restored, &service).concat().contains("undo that change"));
}

#[test]
fn removed_volumes_of_slots_are_reported() {
    assert!(warnings(&["db-{{.Task.Slot}}:/db"], &[]).contains("volumes db-"));
}

#[test]
fn added_volume_causes_no_warning() {
    assert_eq!(warnings(&["data:/db"], &["logs:/logs", "data:/db"]), "");
}

#[test]
fn trailing_slash_of_a_target_causes_no_warning() {
    assert_eq!(warnings(&["data:/db"], &["data:/db/"]), "");
}

#[test]
fn removed_bind_mount_causes_no_warning() {
    assert_eq!(warnings(&["/src:/code"], &[]), "");
}

#[test]
fn volume_that_was_never_used_causes_no_warning() {
    assert_eq!(warnings(&["unused:/db"], &["data:/db"]), "");
}

#[test]
fn only_a_path_with_another_place_is_reported() {
    let placed = |mount: &str, place_id: &str| {
        let fact =
            PlacedMount { target: "/db".into(), key: "./db".into(), place_id: place_id.into() };
        let mut spec = spec_with(&[mount]);
        spec.set_places(ServicePlaces { mounts: vec![fact], ..Default::default() });
        Some(spec)
    };

    for (place_id, count) in [("first", 0), ("second", 1)] {
        let service = Service::from(wire::Service {
            previous_spec: placed("/old/db:/db", "first"),
            spec: placed("/new/db:/db", place_id),
            ..Default::default()
        });

        assert_eq!(dropped::warnings(&cluster_bound_to("a"), &service).len(), count);
    }
}
