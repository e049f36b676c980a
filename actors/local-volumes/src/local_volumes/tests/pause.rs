//! Which users of a volume a backup or an export may pause or stop.

use std::{slice, sync::Arc};

use protocol::{release::Release, swarm::ComposeService};

use super::*;
use crate::local_volumes::logic::{
    group::VolumeGroup,
    pause::{check_stoppable, obstacle_to_pause},
};

/// Returns a cluster whose node `a` can pause containers, and has the data of `db.1`.
fn cluster_that_can_pause() -> Transaction {
    let mut tx = cluster_bound_to("a");
    let mut node = Node::clone(tx.node(&"a".into()).unwrap());
    node.description = Some(Arc::new(wire::NodeDescription::of_swarmd(Release::own())));
    tx.update(node).unwrap();
    tx
}

fn obstacle(view: &View, copy: &LocalVolume) -> Option<String> {
    obstacle_to_pause(view, &VolumeGroup::single(view, DATA, "a"), slice::from_ref(copy))
}

#[test]
fn outside_container_is_neither_paused_nor_stopped() {
    let tx = cluster_that_can_pause();
    let copy = LocalVolume {
        driver: "local".into(),
        outside_containers: vec!["old-db".into()],
        ..copy_on("a")
    };

    assert!(obstacle(&tx, &copy).unwrap().contains("old-db"));

    let refusal = check_stoppable(&tx, &[copy]).unwrap_err().to_string();
    assert!(refusal.contains("stop it first, or use --live"), "{refusal}");
}

#[test]
fn task_of_a_global_service_is_paused_unless_its_service_forbids_that() {
    let mut tx = cluster_that_can_pause();
    update_db(&mut tx, |spec| spec.mode = Some(Mode::Global(wire::GlobalService {})));
    let task = Task { slot: 0, ..running_task(&tx, "a") };
    let copy = LocalVolume { task_ids: vec![task.id.to_string()], ..copy_on("a") };
    tx.create(task).unwrap();

    assert_eq!(obstacle(&tx, &copy), None);

    let stopping = ComposeService { stops_for_backup: true, ..Default::default() };
    update_db(&mut tx, |spec| spec.compose = Some(stopping.into()));
    assert_eq!(obstacle(&tx, &copy).unwrap(), "db has `backup: stop`");
}
