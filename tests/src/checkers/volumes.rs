//! A task runs only while its volume is attached to its node, and a volume for one node is never attached to
//! two. In the end, a volume is attached exactly where tasks use it.

use std::collections::BTreeSet;

use actors::store::View;
use protocol::{
    objects::{Task, TaskState},
    wire::{node_status::State, task_spec::Runtime},
};

use crate::{
    cluster::Cluster,
    storage::{SHARED, SINGLE},
};

/// Compares the running tasks with the storage.
pub(super) fn check(cluster: &Cluster) {
    let fleet = cluster.fleet();
    let nodes = fleet.storage.nodes(SINGLE);
    assert!(nodes.len() <= 1, "volumes: {SINGLE} is attached to {nodes:?}");
    for (volume, node) in fleet.mounts() {
        let is_attached = fleet.storage.nodes(&volume).contains(node.as_str());
        assert!(is_attached, "volumes: a task runs on {node}, which does not have {volume}");
        cluster.counts.count("check: tasks have their volumes");
    }
}

/// A volume that is attached to other nodes than those of its tasks. Services that may go on can change that.
pub(super) fn unfit(cluster: &Cluster, view: &View) -> Option<String> {
    [SINGLE, SHARED].into_iter().find_map(|volume| unfit_volume(cluster, view, volume))
}

/// Returns why the attachments of one volume are wrong, or are still going to change.
fn unfit_volume(cluster: &Cluster, view: &View, volume: &str) -> Option<String> {
    let active = TaskState::ASSIGNED..=TaskState::RUNNING;
    let users = Vec::from_iter(
        view.tasks().filter(|task| active.contains(&task.status.state) && mounts(task, volume)),
    );
    if let Some(task) = users.iter().find(|task| is_about_to_stop(view, task)) {
        return Some(format!("task {} has yet to release {volume}", task.id));
    }

    let needed: BTreeSet<_> = users.iter().map(|task| task.node_id.to_string()).collect();
    let attached = cluster.fleet().storage.nodes(volume);
    let planned = planned_nodes(view, volume);
    if attached == needed && planned.is_subset(&needed) {
        return None;
    }

    Some(format!("{volume} is attached to {attached:?} and meant for {planned:?}, not {needed:?}"))
}

/// Whether a task is asked to stop, and its node is not down and so can receive that request.
fn is_about_to_stop(view: &View, task: &Task) -> bool {
    let is_reachable =
        view.node(&task.node_id).is_some_and(|node| node.status.state() != State::Down);
    task.desired_state >= TaskState::SHUTDOWN && is_reachable
}

/// Returns the nodes in the stored publish status of a volume. The volume may yet be attached to
/// any of these nodes, because the leader retries a failed attachment even if the task is gone.
fn planned_nodes(view: &View, volume: &str) -> BTreeSet<String> {
    let Some(volume) = view.volume(&volume.into()) else { return BTreeSet::new() };
    volume.body.publish_status.iter().map(|status| status.node_id.clone()).collect()
}

/// Whether the volume of a task allows a node: it is for all nodes, or no other one has it.
pub(super) fn allows(view: &View, task: &Task, node: &str) -> bool {
    let statuses = view.volume(&SINGLE.into()).map(|volume| &volume.body.publish_status);
    !mounts(task, SINGLE) || statuses.into_iter().flatten().all(|status| status.node_id == node)
}

/// Whether a task mounts this volume.
pub(super) fn mounts(task: &Task, volume: &str) -> bool {
    matches!(&task.spec.runtime, Some(Runtime::Container(container)) if container.mounts.iter().any(|mount| mount.source == volume))
}
