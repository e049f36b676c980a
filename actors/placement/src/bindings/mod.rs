//! Bindings keep slots with the data of their local volumes. See
//! `docs/internals/design/local-volumes.md`.

mod changes;
mod claim;
mod user;

use actors_state::store::View;
use protocol::{
    objects::{Task, TaskState},
    reason::StatusReason,
    swarm::{VolumeBinding, VolumeRecord},
};

pub use self::{
    changes::{BindingChange, changes, reversals},
    claim::{Claim, VolumeHome, claim, doubt, ways_out},
    user::{UsedVolume, VolumeUser},
};

/// The user of the binding that says where new users of a volume go.
pub const MAIN: &str = "";

/// How many other users of a volume a decision considers.
const SHARERS_MAX: usize = 256;

/// The key of a binding.
pub fn key(volume: &str, user: &str) -> String {
    format!("{volume}/{user}")
}

/// The record of a volume, which is empty until the nodes were asked.
pub fn record(view: &View, volume: &str) -> VolumeRecord {
    view.state(volume).unwrap_or_default()
}

/// Returns the binding that holds for a user of a volume.
///
/// A node that has refused the user's only task there has no data, and perhaps can never run such a
/// task. The node before it then counts again; without one, the user has no binding.
pub fn binding(view: &View, volume: &str, user: &str) -> Option<VolumeBinding> {
    let mut binding: VolumeBinding = view.state(&key(volume, user))?;

    let only_task = view.task(&binding.task_id.as_str().into());
    if only_task.is_some_and(|task| was_refused(task)) {
        binding.node_id = binding.left_node_ids.pop()?;
        binding.task_id.clear();
    }
    Some(binding)
}

/// Whether the node of a task has rejected it before it ever ran. An eviction has the same state,
/// but is the decision of a manager.
fn was_refused(task: &Task) -> bool {
    task.status.state == TaskState::REJECTED
        && task.running_since == 0
        && task.reason() != Some(StatusReason::Evicted)
}

/// All bindings of a volume by their users, the main one first.
pub fn of_volume<'v>(
    view: &'v View,
    volume: &'v str,
) -> impl Iterator<Item = (&'v str, VolumeBinding)> {
    view.states::<VolumeBinding>(&key(volume, MAIN)).filter_map(move |(key, _)| {
        let (_volume, user) = key.split_once('/')?;
        Some((user, binding(view, volume, user)?))
    })
}

/// The users of a volume on a node whose services still mount it.
pub fn users_on<'v>(
    view: &'v View,
    volume: &'v str,
    node: &'v str,
) -> impl Iterator<Item = VolumeUser> {
    of_volume(view, volume)
        .filter(move |(_, binding)| binding.node_id == node)
        .filter_map(|(name, _)| VolumeUser::named(view, name))
        .filter(move |user| user.mounts(volume))
}

/// Returns the constraints of all known users of the volumes that a user shares. The others can
/// follow the user only to a node that satisfies them.
pub fn shared_constraints(view: &View, user: &VolumeUser) -> Vec<String> {
    let mut constraints = Vec::new();
    for volume in user.volumes.iter().filter(|volume| volume.follows_main) {
        // Before the first use, only the record knows the services that mount the volume.
        if binding(view, &volume.name, MAIN).is_none() {
            constraints.extend(record(view, &volume.name).constraints);
        }

        for (name, _) in of_volume(view, &volume.name).take(SHARERS_MAX) {
            if let Some(other) = VolumeUser::named(view, name) {
                constraints.extend_from_slice(other.constraints());
            }
        }
    }
    constraints
}
