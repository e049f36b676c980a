//! The services that form one clustered program, and should therefore run on different nodes.

use std::collections::BTreeSet;

use actors_state::store::View;
use protocol::{id::ServiceId, objects::Task, wire::update_status::UpdateState};
use rollout::{
    group::{self, group_of},
    health::TaskCondition,
};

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

/// Returns the ports on which a new task of a project's group must listen before it counts as ready. Its node ignores them
/// if the container has a health check. A new member waits for none, because it may be another program than the others.
/// Neither does a task outside an update, for which no other member waits.
pub fn awaited_ports(view: &View, task: &Task) -> Vec<u32> {
    let is_updated = || {
        let status =
            view.service(&task.service_id).and_then(|service| service.update_status.as_ref());
        status.is_some_and(|status| {
            matches!(status.state(), UpdateState::Updating | UpdateState::RollbackStarted)
        })
    };
    if !is_member(task) || !task.is_of_project() || !is_updated() {
        return Vec::new();
    }

    let mut earlier = Vec::new();
    let mut of_fellows = Vec::new();
    for service_id in members(view, task) {
        for other in view.tasks_of_service(service_id).filter(|other| other.id != task.id) {
            if other.service_id == task.service_id {
                earlier.push(other);
            } else if TaskCondition::of_stored(other).is_serving() {
                of_fellows.push(listening_ports(other));
            }
        }
    }

    if earlier.is_empty() {
        return Vec::new();
    }

    // An older task may have been the leader, while a fellow has that role now.
    earlier.sort_by_key(|other| other.created_index);
    let own = earlier.iter().map(|other| listening_ports(other)).rfind(|ports| !ports.is_empty());
    group::awaited_ports(&of_fellows, &own.unwrap_or_default())
}

fn listening_ports(task: &Task) -> BTreeSet<u32> {
    let reports = task.status.container.iter();
    reports.flat_map(|container| container.listening_ports.iter().copied()).collect()
}
