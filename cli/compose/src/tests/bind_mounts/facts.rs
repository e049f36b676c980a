//! The IDs of places, and the facts that a plan gives to the specs.

use protocol::swarm::PlacedMount;

use super::{Cluster, LAPTOP, N1, checkout};

#[test]
fn spec_names_its_pin_and_the_places_of_its_mounts() {
    let folder = checkout("volumes: [./dir:/b, ./compose.yml:/a:ro, /etc/localtime:/c:ro]");
    let mut cluster = Cluster::default();

    let stack = cluster.plan(folder.path(), N1).unwrap().stack;

    let place_id = cluster.record.places["./dir"].id.clone();
    let read =
        PlacedMount { target: "/a".into(), key: "./compose.yml".into(), ..Default::default() };
    let written = PlacedMount { target: "/b".into(), key: "./dir".into(), place_id };
    let facts = stack.services[0].spec.places().unwrap();
    assert_eq!(facts.pinned_node_id, "n1");
    assert_eq!(facts.mounts, [read, written]);
}

#[test]
fn sent_file_is_no_placed_mount() {
    let folder = checkout("volumes: [./compose.yml:/a:ro]");

    let stack = Cluster::default().plan(folder.path(), LAPTOP).unwrap().stack;

    assert!(stack.services[0].spec.places().unwrap().mounts.is_empty());
}

#[test]
fn place_gets_a_new_id_only_with_a_new_location() {
    let first = checkout("volumes: [./dir:/a]");
    let second = checkout("volumes: [./dir:/a]");
    let mut cluster = Cluster { resets_places: true, ..Cluster::default() };

    let ids = [&first, &first, &second].map(|folder| {
        cluster.plan(folder.path(), N1).unwrap();
        cluster.record.places["./dir"].id.clone()
    });

    assert_eq!(ids[0], ids[1]);
    assert_ne!(ids[1], ids[2]);
}
