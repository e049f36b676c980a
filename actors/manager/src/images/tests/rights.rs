//! Who may move, remove and read images, and which managers may leave or join.

use actors_state::{api::Caller, store::Transaction};
use protocol::{
    objects::{Node, Service, Task},
    release::{NodeProgram, ReleaseAge},
    wire::{self, NodeRole},
};

use super::{admin_image, image, spec, with_images};
use crate::{
    control::logic::{docker_managers::check_manager, node::check_image_copies},
    images::{
        catalog::{check_reader, commit, find},
        retention::remove,
    },
};

const AS_ADMIN: bool = true;
const AS_DEPLOYER: bool = false;

/// Returns a store with three versions of the image `a`. A deployer has pushed versions 0 and 1. An admin has pushed
/// version 2 as `latest`, and that version stays an admin's although a deployer has pushed it again.
fn with_admin_image() -> Transaction {
    let mut tx = with_images(2);
    commit(&mut tx, admin_image(2)).unwrap();
    commit(&mut tx, image(2)).unwrap();
    tx
}

#[test]
fn deployer_cannot_move_the_tag_of_an_admin() {
    let mut tx = with_admin_image();

    // `image(3)` is a deployer's push of `a:latest`. An admin has given that tag to version 2.
    let refusal = commit(&mut tx, image(3)).unwrap_err();

    assert!(refusal.to_string().contains("cannot move"));
    assert_eq!(find(&tx, "swarm.invalid/a").unwrap().digest, admin_image(2).digest);
}

#[test]
fn deployer_cannot_move_its_own_tag_once_a_service_of_admins_names_it() {
    for (option, may_move) in [("shm-size=1", true), ("privileged=true", false)] {
        let mut tx = with_images(1);
        let mut spec = spec(0);
        let container = spec.container_mut().unwrap();
        container.image = format!("swarm.invalid/a:latest@{}", image(0).digest);
        container.options = vec![option.into()];
        let service = wire::Service { id: "s".into(), spec: Some(spec), ..Default::default() };
        tx.create(Service::from(service)).unwrap();

        assert_eq!(commit(&mut tx, image(1)).is_ok(), may_move, "{option}");
    }
}

#[test]
fn deployer_cannot_remove_the_image_of_an_admin() {
    assert!(remove(&with_admin_image(), "swarm.invalid/a:latest", AS_DEPLOYER).is_err());
}

#[test]
fn removal_of_a_name_takes_the_versions_that_the_caller_may_remove() {
    let tx = with_admin_image();

    // The store has two versions from a deployer, and one from an admin.
    assert_eq!(remove(&tx, "swarm.invalid/a", AS_DEPLOYER).unwrap().len(), 2);
    assert_eq!(remove(&tx, "swarm.invalid/a", AS_ADMIN).unwrap().len(), 3);
}

#[test]
fn worker_reads_only_the_blobs_of_its_tasks() {
    let mut tx = with_images(2);
    let needed = image(0);
    let other = image(1);
    let task = wire::Task {
        id: "t".into(),
        node_id: "busy".into(),
        spec: spec(0).task,
        ..Default::default()
    };
    tx.create(Task::from(task)).unwrap();

    let can_read = |node: &str, image: String, blob: &str| {
        let caller = Caller::Node { id: node.into(), role: NodeRole::Worker };
        check_reader(&tx, &caller, &image, Some(blob)).is_ok()
    };

    assert!(can_read("busy", needed.pinned(), &needed.blobs[0].digest));
    assert!(!can_read("busy", needed.pinned(), &other.blobs[0].digest));
    assert!(!can_read("busy", other.pinned(), &other.blobs[0].digest));
    assert!(!can_read("idle", needed.pinned(), &needed.blobs[0].digest));
}

#[test]
fn last_holder_of_an_image_cannot_be_demoted() {
    let mut tx = with_images(1);
    for id in ["holder", "other"] {
        let spec = wire::NodeSpec { desired_role: NodeRole::Manager.into(), ..Default::default() };
        let node = wire::Node { id: id.into(), spec: Some(spec), ..Default::default() };
        tx.create(Node::from(node)).unwrap();
    }
    // `with_images` records raft ID 1 as the only holder. `leader: true` only makes both managers count as reachable.
    let status = |raft_id| wire::ManagerStatus { raft_id, leader: true, ..Default::default() };
    let managers = [("holder".into(), status(1)), ("other".into(), status(2))].into();

    assert!(check_image_copies(&tx, &"holder".into(), &managers).is_err());
    assert!(check_image_copies(&tx, &"other".into(), &managers).is_ok());
}

#[test]
fn docker_cannot_join_a_cluster_with_images_as_a_manager() {
    let tx = with_images(1);
    let can_join = |program| check_manager(&tx, "new", program).is_ok();

    assert!(!can_join(NodeProgram::Docker));
    assert!(can_join(NodeProgram::Swarmd(ReleaseAge::Current)));
}
