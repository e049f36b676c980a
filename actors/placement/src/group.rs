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
                earlier.push(&**other);
            } else if TaskCondition::of_stored(other).is_serving() {
                of_fellows.push(listening_ports(other));
            }
        }
    }

    if earlier.is_empty() {
        return Vec::new();
    }

    group::awaited_ports(&of_fellows, &newest_ports(earlier))
}

/// Returns the ports of the newest task that has reported any. An older one may have been the leader of the group, while a
/// fellow has that role now.
fn newest_ports(mut tasks: Vec<&Task>) -> BTreeSet<u32> {
    tasks.sort_by_key(|task| task.created_index);

    tasks.into_iter().map(listening_ports).rfind(|ports| !ports.is_empty()).unwrap_or_default()
}

fn listening_ports(task: &Task) -> BTreeSet<u32> {
    let reports = task.status.container.iter();
    reports.flat_map(|container| container.listening_ports.iter().copied()).collect()
}

#[cfg(test)]
mod tests {
    use protocol::wire::{self, task_status::RuntimeStatus};

    use super::*;

    fn task(created_index: u64, ports: &[u32]) -> Task {
        let container =
            wire::ContainerStatus { listening_ports: ports.to_vec(), ..Default::default() };
        let runtime_status = Some(RuntimeStatus::Container(container));
        let status = Some(wire::TaskStatus { runtime_status, ..Default::default() });

        Task { created_index, ..wire::Task { status, ..Default::default() }.into() }
    }

    #[test]
    fn ports_of_a_member_are_those_of_its_newest_task_that_has_listened() {
        let follower = task(2, &[2181]);
        let failed = task(3, &[]);
        let former_leader = task(1, &[2181, 2888]);

        assert_eq!(newest_ports(vec![&follower, &failed, &former_leader]), [2181].into());
    }
}
