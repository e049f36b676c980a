//! Bindings keep slots with the data of their local volumes. See
//! `docs/internals/design/local-volumes.md`.
//!
//! A *user* of a volume is a slot or a job that mounts it, and its binding names the node with its
//! data. Several nodes can have a volume of the same name. The *main copy* is the one to which new
//! users go, and has a binding of its own.

pub mod admission;
mod changes;
mod claim;
pub mod copies;
mod external_volumes;
mod global_runs;
pub mod hook_volumes;
pub mod image_volumes;
mod keeping;
pub mod lost_switches;
pub mod pinned;
pub mod project_paths;
pub mod remedies;
pub mod reports;
mod sharing;
pub mod unbound;
pub mod unfinished_restores;
pub mod unmarked_originals;
mod user;

use std::sync::Arc;

use actors_state::store::View;
use protocol::{
    objects::{Node, Task, TaskState},
    reason::StatusReason,
    swarm::{CopyExpectation, VolumeBinding, VolumeRecord},
    wire::node_status::State,
};

pub(crate) use self::unbound::has_image_volumes;
pub use self::{
    changes::{BindingChange, changes, reversals},
    claim::{Claim, VolumeHome, claim, describe_ambiguity, describe_unfit_copy},
    user::{UsedVolume, VolumeUser},
};

/// The user name under which the binding of the main copy is stored.
pub const MAIN: &str = "";

/// How many other users of a volume a decision considers.
const SHARERS_MAX: usize = 256;

/// Returns the key of a binding in the store: `data/db.1` for a slot, or `data/` for the main copy.
pub fn key(volume: &str, user: &str) -> String {
    format!("{volume}/{user}")
}

/// Returns what the nodes have answered when they were asked whether they have a volume. The record
/// is empty before that search.
pub fn record(view: &View, volume: &str) -> VolumeRecord {
    view.state(volume).unwrap_or_default()
}

/// Returns the nodes that have not reported on a volume since a restore of the managers, and are neither down nor removed.
pub fn awaited_nodes<'v>(view: &'v View, volume: &str) -> Vec<&'v Arc<Node>> {
    let silent = record(view, volume).silent_node_ids;
    let nodes = silent.iter().filter_map(|id| view.node(&id.as_str().into()));
    nodes.filter(|node| node.status.state() != State::Down).collect()
}

/// Returns the binding that holds for a user of a volume.
///
/// If the bound node has refused the only task that the user had there, the node has no data and
/// perhaps can never run such a task. The user is then bound to its previous node again, or has no
/// binding if there is no previous node.
pub fn binding(view: &View, volume: &str, user: &str) -> Option<VolumeBinding> {
    let mut binding: VolumeBinding = view.state(&key(volume, user))?;

    let only_task = view.task(&binding.task_id.as_str().into());
    if only_task.is_some_and(|task| was_refused(task)) {
        binding.node_id = binding.left_node_ids.pop()?;
        binding.task_id.clear();
    }
    Some(binding)
}

/// Whether a task was rejected by its node before it ever ran, and so has written no data there. An evicted
/// task is also REJECTED, but by a manager, so it does not count.
fn was_refused(task: &Task) -> bool {
    task.status.state == TaskState::REJECTED
        && task.running_since == 0
        && !task.status.message.is(StatusReason::Evicted)
}

/// Returns all bindings of a volume, each with the name of its user. The main binding comes first.
pub fn of_volume<'v>(
    view: &'v View,
    volume: &'v str,
) -> impl Iterator<Item = (&'v str, VolumeBinding)> {
    // The main key, `VOLUME/`, is the prefix of every `VOLUME/USER`.
    view.states::<VolumeBinding>(&key(volume, MAIN)).filter_map(move |(key, _)| {
        let (_volume, user) = key.split_once('/')?;
        Some((user, binding(view, volume, user)?))
    })
}

/// Whether a user of a volume is bound to a node, or has left its data behind there.
pub fn has_data_on(view: &View, volume: &str, node: &str) -> bool {
    of_volume(view, volume).any(|(_, binding)| {
        binding.node_id == node || binding.left_node_ids.iter().any(|left| left == node)
    })
}

/// Returns constraints that exclude the nodes with superseded copies, on which a released volume would not start empty.
fn avoid_superseded_copies(view: &View, volume: &str) -> impl Iterator<Item = String> {
    copies::all(view, volume)
        .filter(|(_, copy)| copy.expected.as_ref().is_some_and(CopyExpectation::is_superseded))
        .map(|(node, _)| format!("node.id!={node}"))
}

/// Returns the users that are bound to a node for a volume. Bindings outlive specs and services, so
/// users that no longer mount the volume are left out.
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

/// Returns the placement constraints of all known users of the volumes that `user` shares. The
/// other users can join `user` only on a node that satisfies their constraints.
pub fn shared_constraints(view: &View, user: &VolumeUser) -> Vec<String> {
    let mut constraints = Vec::new();
    for volume in user.volumes.iter().filter(|volume| volume.follows_main) {
        // Before the first use, only the record knows the services that mount the volume.
        if binding(view, &volume.name, MAIN).is_none() {
            constraints.extend(record(view, &volume.name).constraints);
            constraints.extend(avoid_superseded_copies(view, &volume.name));
        }

        for (name, _) in of_volume(view, &volume.name).take(SHARERS_MAX) {
            if let Some(other) = VolumeUser::named(view, name) {
                constraints.extend_from_slice(other.constraints());
            }
        }
    }
    constraints
}
