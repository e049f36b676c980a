//! Finds data of a slot that no binding records.

use actors_state::store::View;
use protocol::{id::NodeId, objects::Task};

use super::image_volumes;

/// Whether the slot of a task has volumes on a node that its image declares. With several replicas, no
/// binding records them.
pub(crate) fn has_image_volumes(view: &View, task: &Task, node: &NodeId) -> bool {
    let mut reports = view
        .tasks_in_slot(&task.service_id, task.slot)
        .filter(|other| other.node_id == *node)
        .filter_map(|other| other.status.container.as_ref()?.image_volumes.as_ref());

    reports.any(|volumes| !volumes.paths.is_empty()) && image_volumes::may_inherit(view, task)
}
