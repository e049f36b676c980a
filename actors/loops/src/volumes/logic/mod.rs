//! The decisions of the volume manager: `calls` selects the next calls of a volume, `changes`
//! writes their results, `refusals` holds back those that must not be repeated, and `drain` rejects
//! the tasks of a drained or removed volume.

pub(super) mod calls;
pub(super) mod changes;
pub(super) mod drain;
pub(super) mod refusals;

use std::{collections::BTreeSet, sync::Arc};

use actors_state::store::{Changes, View};
use protocol::{
    id::{NodeId, VolumeId},
    objects::{Task, TaskState, Volume},
};

/// Returns the volumes whose next step may depend on these changes.
pub(super) fn affected_volumes(view: &View, changes: &Changes) -> BTreeSet<VolumeId> {
    let mut affected: BTreeSet<_> = changes.volumes.keys().cloned().collect();
    let tasks = changes.tasks.values().flat_map(|task| task.before.iter().chain(&task.after));
    let attachments = tasks.flat_map(|task| task.volumes.iter());
    affected.extend(attachments.map(|attachment| VolumeId::from(attachment.id.as_str())));
    if !changes.nodes.is_empty() {
        let is_on_changed_node = |volume: &&Arc<Volume>| {
            let mut statuses = volume.body.publish_status.iter();
            statuses.any(|status| changes.nodes.contains_key(&NodeId::from(&*status.node_id)))
        };
        affected.extend(view.volumes().filter(is_on_changed_node).map(|one| one.id.clone()));
    }
    affected
}

/// The tasks on a node that have a volume and have not ended.
fn users<'a>(
    view: &'a View,
    volume: &'a Volume,
    node: &str,
) -> impl Iterator<Item = &'a Arc<Task>> + use<'a> {
    view.tasks_on_node(&node.into()).filter(move |task| {
        task.status.state <= TaskState::RUNNING
            && task.volumes.iter().any(|attachment| attachment.id == volume.id.as_str())
    })
}
