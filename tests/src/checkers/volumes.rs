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
    [SINGLE, SHARED].into_iter().find_map(|volume| {
        let users = view.tasks().filter(|task| {
            (TaskState::ASSIGNED..=TaskState::RUNNING).contains(&task.status.state)
                && mounts(task, volume)
        });
        let users = Vec::from_iter(users);
        let is_reachable = |task: &Task| {
            view.node(&task.node_id).is_some_and(|node| node.status.state() != State::Down)
        };
        if let Some(task) = users
            .iter()
            .find(|task| task.desired_state >= TaskState::SHUTDOWN && is_reachable(task))
        {
            return Some(format!("task {} has yet to release {volume}", task.id));
        }
        let needed: BTreeSet<_> = users.iter().map(|task| task.node_id.to_string()).collect();
        let attached = cluster.fleet().storage.nodes(volume);
        // A call that has failed is repeated, also for a task that is gone.
        let statuses =
            view.volume(&volume.into()).into_iter().flat_map(|it| &it.body.publish_status);
        let planned = BTreeSet::from_iter(statuses.map(|status| status.node_id.clone()));
        (attached != needed || !planned.is_subset(&needed)).then(|| {
            format!(
                "{volume} is attached to {attached:?} and meant for {planned:?}, not {needed:?}"
            )
        })
    })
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
