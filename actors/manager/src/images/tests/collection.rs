//! How long images stay, and what `swarmctl image rm` removes.
//!
//! The tests push versions of the image `a:latest`, numbered from 0. A collection marks the unused versions, and
//! removes those that were marked at least a day earlier.

use actors_state::store::Transaction;
use prost_types::Timestamp;
use protocol::{objects::Service, swarm::StoredImage, wire};

use super::{admin_image, image, spec, with_images};
use crate::images::{
    catalog::{commit, find},
    retention::{collect, remove},
};

const DAY: i64 = 24 * 60 * 60;

/// Creates a service that runs version 0, and can roll back to version 1.
fn create_service(tx: &mut Transaction) {
    let service = wire::Service {
        id: "s".into(),
        spec: Some(spec(0)),
        previous_spec: Some(spec(1)),
        ..Default::default()
    };
    tx.create(Service::from(service)).unwrap();
}

/// Runs a collection at a time, and returns the versions that are left.
fn collect_at(tx: &mut Transaction, seconds: i64) -> Vec<u8> {
    for change in collect(tx, Timestamp { seconds, nanos: 0 }) {
        change.apply(tx).unwrap();
    }

    (0..=u8::MAX).filter(|version| find(tx, &image(*version).pinned()).is_ok()).collect()
}

#[test]
fn unused_image_goes_after_a_day_unless_it_is_among_the_last_three() {
    let mut tx = with_images(4);

    // The day counts from this first collection, which marks version 0, and not from the push.
    assert_eq!(collect_at(&mut tx, 2 * DAY), [0, 1, 2, 3]);
    assert_eq!(collect_at(&mut tx, 3 * DAY - 1), [0, 1, 2, 3]);
    assert_eq!(collect_at(&mut tx, 3 * DAY), [1, 2, 3]);
    assert_eq!(collect_at(&mut tx, 10 * DAY), [1, 2, 3]);
}

/// The first collection marks version 2, the only unused version, and the second removes it.
#[test]
fn images_of_a_service_and_of_its_previous_spec_stay() {
    let mut tx = with_images(6);
    create_service(&mut tx);

    collect_at(&mut tx, DAY);

    // The service keeps versions 0 and 1. Versions 3 to 5 are the last three pushes.
    assert_eq!(collect_at(&mut tx, 2 * DAY), [0, 1, 3, 4, 5]);
}

#[test]
fn last_push_goes_if_its_name_has_no_tag_or_user() {
    let mut tx = with_images(0);
    commit(&mut tx, StoredImage { tags: Vec::new(), ..admin_image(0) }).unwrap();

    assert_eq!(collect_at(&mut tx, DAY), [0]);
    assert!(collect_at(&mut tx, 2 * DAY).is_empty());
}

#[test]
fn all_versions_with_the_tag_of_an_admin_stay() {
    let mut tx = with_images(0);
    for version in 0..5 {
        let tagged = StoredImage { tags: vec![version.to_string()], ..admin_image(version) };
        commit(&mut tx, tagged).unwrap();
    }

    // No version is marked as unused, although only three of the five are kept for being recent.
    assert!(collect(&tx, Timestamp::default()).is_empty());
}

#[test]
fn planned_removal_fails_if_a_service_has_begun_to_use_the_image() {
    let mut tx = with_images(1);
    let is_admin = true;
    let planned = remove(&tx, &image(0).pinned(), is_admin).unwrap();

    create_service(&mut tx);

    assert!(planned[0].apply(&mut tx).is_err());
}

#[test]
fn removal_of_one_of_two_tags_keeps_the_image() {
    let mut tx = with_images(1);
    commit(&mut tx, StoredImage { tags: vec!["second".into()], ..image(0) }).unwrap();

    let is_admin = true;
    let planned = remove(&tx, "swarm.invalid/a:second", is_admin).unwrap();

    assert_eq!(planned[0].after.as_ref().unwrap().tags, ["latest"]);
}
