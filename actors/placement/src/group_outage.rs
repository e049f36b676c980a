//! Reads the members of all groups from a view, for the rule that says when a member may stop.

use std::collections::BTreeMap;

use actors_state::store::View;
use protocol::{
    objects::{Service, Task, TaskState},
    wire,
};
use rollout::{
    group::{Group, GroupOutage, Member, MemberState, group_of, outages},
    health::{ObstacleKind, TaskCondition},
};

use crate::{
    bindings::{VolumeUser, pinned::pinned_service, record},
    lost::{condition, is_lost},
};

/// Returns the groups that may stop serving if the tasks stop that `stops` selects.
pub fn outages_of_stop(view: &View, stops: impl Fn(&Task) -> bool) -> Vec<GroupOutage> {
    let mut groups = BTreeMap::<Group<'_>, Vec<Member<'_>>>::new();
    for service in view.services() {
        if let Some(group) = group_of(&service.spec) {
            groups.entry(group).or_default().push(member(view, service, &stops));
        }
    }

    outages(groups.into_iter().map(|(group, members)| (group.name, members)))
}

fn member<'v>(view: &View, service: &'v Service, stops: &dyn Fn(&Task) -> bool) -> Member<'v> {
    let mut stopping = Vec::new();
    let mut staying = Vec::new();
    for task in view.tasks_of_service(&service.id).filter(|task| !is_lost(view, task)) {
        let tasks = if stops(task) { &mut stopping } else { &mut staying };
        tasks.push(wire::Task::from(task.as_ref()));
    }

    let state = MemberState::of(stopping.iter().chain(&staying), 1);
    // A start that the operation would interrupt anyway is not worth a wait.
    let spared = || view.tasks_of_service(&service.id).filter(|task| !stops(task));
    Member {
        name: service.name(),
        state,
        stops: MemberState::of(&staying, 1) != state,
        is_starting: spared().any(|task| is_starting(view, task)),
        is_held: state == MemberState::Unready && spared().any(|task| is_held(view, task)),
    }
}

/// Whether a task is to run, but a transfer holds one of its volumes or paths.
fn is_held(view: &View, task: &Task) -> bool {
    if task.desired_state > TaskState::RUNNING {
        return false;
    }

    let has_hold = |name: &str| !record(view, name).hold_id.is_empty();
    let user = VolumeUser::of(view, task);
    let pinned = view.service(&task.service_id).and_then(|service| pinned_service(view, service));

    let has_held_volume =
        user.is_some_and(|user| user.volumes.iter().any(|volume| has_hold(&volume.name)));
    let has_held_path =
        pinned.is_some_and(|pinned| pinned.paths.iter().any(|path| has_hold(&path.name())));
    has_held_volume || has_held_path
}

/// Whether a task is on its way to serving. One that waits for a node or for its restart delay is not.
fn is_starting(view: &View, task: &Task) -> bool {
    let condition = condition(view, task);
    let is_in_first_start = task.status.state < TaskState::RUNNING
        && matches!(condition, TaskCondition::Starting | TaskCondition::Unready(_));

    task.desired_state == TaskState::RUNNING
        && (is_in_first_start || condition.is_held_by(ObstacleKind::Restarted))
}
