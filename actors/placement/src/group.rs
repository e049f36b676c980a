//! The services that form one clustered program, and should therefore run on different nodes.

use actors_state::store::View;
use protocol::{id::ServiceId, objects::Task};
use rollout::group::group_of;

/// Whether a task was created for a member of a group.
pub(crate) fn is_member(task: &Task) -> bool {
    !task.facts().group.is_empty()
}

/// Returns all services of a task's group, or none if it has no group.
pub(crate) fn members<'v>(view: &'v View, task: &Task) -> Vec<&'v ServiceId> {
    let Some(group) = view.service(&task.service_id).and_then(|service| group_of(&service.spec))
    else {
        return Vec::new();
    };

    let members = view.services().filter(|service| group_of(&service.spec) == Some(group));
    members.map(|service| &service.id).collect()
}
