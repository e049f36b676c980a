//! How a service that belongs to no project stays with its data. Its spec never asks for that.

use std::{collections::BTreeMap, sync::Arc};

use actors_loops::orchestrator::task::awaits_its_node;
use actors_placement::bindings::{Claim, VolumeUser, claim, image_volumes};
use protocol::{
    image_volume::VolumeOwner,
    objects::Kind,
    swarm::{DeclaredVolumes, Sticky},
    wire::{NodeRole, update_config::UpdateOrder},
};

use super::*;
use crate::local_volumes::logic::keys::BinderKey;

const PATH: &str = "/db/data";

fn generated_name(digit: &str) -> String {
    digit.repeat(64)
}

/// Returns a cluster in which `db` mounts nothing.
fn without_mounts() -> Transaction {
    let mut tx = cluster();
    update_db(&mut tx, |spec| spec.container_mut().unwrap().mounts.clear());
    tx
}

/// Adds a task of `db.1` on the node `down`, whose container has an anonymous volume at [`PATH`].
fn add_task(tx: &mut Transaction, mut task: Task, volume: &str) -> Task {
    let report = DeclaredVolumes {
        paths: vec![PATH.into()],
        anonymous_paths: vec![PATH.into()],
        generated_names: [(PATH.into(), volume.into())].into(),
    };
    let image_volumes = Some(Box::new(report));

    task.id = volume.into();
    task.created_index = u64::try_from(tx.tasks().count()).unwrap() + 1;
    task.status.container =
        Some(Arc::new(wire::ContainerStatus { image_volumes, ..Default::default() }));
    tx.create(task.clone()).unwrap();
    task
}

fn add_running_task(tx: &mut Transaction, volume: &str) -> Task {
    let task = running_task(tx, "down");
    add_task(tx, task, volume)
}

fn run_binder(tx: &mut Transaction) {
    BinderKey::Slot { service: "db".into(), slot: 1 }.write(tx, &BTreeMap::new()).unwrap();
}

fn next_task_mounts(view: &View, volume: &str) -> bool {
    VolumeUser::named(view, "db.1").is_some_and(|user| user.mounts(volume))
}

/// Lets a node describe itself as a Docker engine.
fn make_docker(tx: &mut Transaction, id: &str, role: NodeRole) {
    let mut node = wire::Node::from(&**tx.node(&id.into()).unwrap());
    node.set_role(role);
    node.description.get_or_insert_default().engine = Some(Default::default());
    tx.update(Node::from(node)).unwrap();
}

fn set_sticky(tx: &mut Transaction, sticky: Sticky) {
    update_db(tx, |spec| {
        spec.task.as_mut().unwrap().placement.get_or_insert_default().set_sticky(sticky);
    });
}

fn scale(tx: &mut Transaction, replicas: u64) {
    update_db(tx, |spec| spec.mode = Some(Mode::Replicated(wire::ReplicatedService { replicas })));
}

#[test]
fn single_replica_waits_for_its_node() {
    let tx = cluster_bound_to("down");

    assert!(awaits_its_node(&tx, &running_task(&tx, "down")));
}

#[test]
fn replica_does_not_wait_with_prefer_or_with_docker() {
    let changes: [fn(&mut Transaction); 4] = [
        |tx| set_sticky(tx, Sticky::Prefer),
        |tx| scale(tx, 2),
        |tx| make_docker(tx, "a", NodeRole::Manager),
        |tx| make_docker(tx, "down", NodeRole::Worker),
    ];

    for (index, change) in changes.iter().enumerate() {
        let mut tx = cluster_bound_to("down");
        change(&mut tx);

        assert!(!awaits_its_node(&tx, &running_task(&tx, "down")), "{index}");
    }
}

#[test]
fn new_volume_does_not_wait_for_an_answer_of_a_docker_worker() {
    let mut tx = cluster();
    let record = VolumeRecord { unasked_node_ids: vec!["b".into()], ..Default::default() };
    tx.put_state(DATA, &record).unwrap();
    let next_index = tx.index() + 1;
    let mut tx = Transaction::begin(&tx.seal(next_index, NOW).view);
    let pending = running_task(&tx, "");
    assert!(matches!(claim(&tx, &pending), Claim::Wait(_)));

    make_docker(&mut tx, "b", NodeRole::Worker);

    assert_eq!(claim(&tx, &pending), Claim::Prefer(Vec::new()));
}

#[test]
fn new_task_is_told_to_keep_the_volumes_of_its_image() {
    let mut tx = without_mounts();
    assert!(image_volumes::for_assignment(&tx, &running_task(&tx, "a")).is_some());

    set_sticky(&mut tx, Sticky::Prefer);
    assert_eq!(image_volumes::for_assignment(&tx, &running_task(&tx, "a")), None);
}

#[test]
fn anonymous_volume_is_adopted_before_the_binder_has_seen_it() {
    let mut tx = without_mounts();
    let volume = generated_name("a");

    let task = add_running_task(&mut tx, &volume);

    let next = image_volumes::for_assignment(&tx, &running_task(&tx, "down")).unwrap();
    assert_eq!(next.adopted_names[PATH], volume);
    assert!(awaits_its_node(&tx, &task));
}

#[test]
fn adopted_volume_is_bound_and_outlasts_its_task() {
    let mut tx = without_mounts();
    let volume = generated_name("a");
    let task = add_running_task(&mut tx, &volume);

    run_binder(&mut tx);
    tx.remove(Kind::Task, task.id.as_id()).unwrap();

    assert_eq!(binding(&tx, &volume, "db.1").unwrap().node_id, "down");
    assert!(next_task_mounts(&tx, &volume));
}

#[test]
fn only_the_newest_container_leaves_its_volume() {
    let mut tx = without_mounts();
    let ended = ended_task(&tx, "down");
    let earlier = add_task(&mut tx, ended, &generated_name("a"));
    let newest = add_running_task(&mut tx, &generated_name("b"));

    assert_eq!(image_volumes::for_assignment(&tx, &earlier), None);
    assert!(image_volumes::for_assignment(&tx, &newest).is_some());
}

#[test]
fn other_name_than_a_generated_one_is_not_adopted() {
    let mut tx = without_mounts();

    add_running_task(&mut tx, "shop_data");

    assert!(next_task_mounts(&tx, &VolumeOwner::new("db", 1, "db").volume_at(PATH)));
}

#[test]
fn scaling_up_does_not_empty_a_kept_volume() {
    let mut tx = without_mounts();
    let volume = generated_name("a");
    add_running_task(&mut tx, &volume);
    run_binder(&mut tx);

    scale(&mut tx, 2);

    assert_eq!(
        image_volumes::kept_by_service(&tx, tx.service_named("db").unwrap())[0].name,
        volume
    );
}

#[test]
fn kept_volume_rules_out_start_first() {
    let mut tx = without_mounts();
    update_db(&mut tx, |spec| {
        spec.update.get_or_insert_default().set_order(UpdateOrder::StartFirst)
    });
    let forbids =
        |view: &View| image_volumes::forbids_overlap(view, view.service_named("db").unwrap());
    assert!(!forbids(&tx));

    add_running_task(&mut tx, &generated_name("a"));

    assert!(forbids(&tx));
}
