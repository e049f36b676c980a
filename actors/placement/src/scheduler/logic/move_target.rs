//! Judges a node as the target of a move. The leader's moves and the advice to move both ask here, so that the advice
//! names no node that the move would refuse or avoid.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use actors_state::store::View;
use protocol::objects::{Node, Service, Task, TaskState};
use rollout::group::group_of;

use super::substitution::first_failure_on;
use crate::{
    bindings::{
        VolumeHome, VolumeUser, binding, copies,
        remedies::{is_usable, use_command},
    },
    spec::satisfies_constraints,
};

/// Says why some services cannot all run on a node. Their `tasks` must fit beside the present tasks of the node.
pub fn obstacle_on(
    view: &View,
    node: &Arc<Node>,
    services: &[&Arc<Service>],
    tasks: &[&Task],
) -> Option<String> {
    if !is_usable(node) {
        return Some("it is not ready and active".to_owned());
    }

    for service in services {
        if service.task_spec().is_some_and(|spec| !satisfies_constraints(spec, node)) {
            return Some(format!(
                "the constraints of {} exclude it; remove them first, and add new ones only \
                 afterwards",
                service.name()
            ));
        }
    }

    let successors = Vec::from_iter(tasks.iter().map(|task| with_present_placement(view, task)));
    let successors = Vec::from_iter(&successors);

    let leaves_node = |_: &Task| false;
    first_failure_on(view, node, &successors, leaves_node).map(|filter| filter.phrase().to_owned())
}

/// Returns a task with the placement that its successor gets. A task keeps its old constraints through an update that
/// changes nothing else, and must not prevent the move for which they were removed.
fn with_present_placement(view: &View, task: &Task) -> Task {
    let mut successor = task.clone();

    if let Some(present) = view.service(&task.service_id).and_then(|service| service.task_spec()) {
        Arc::make_mut(&mut successor.spec).placement.clone_from(&present.placement);
    }
    successor
}

/// Says why a move must not replace the copy on `target`, if that copy may have writes that the one in `home` lacks.
pub fn newer_copy_on(view: &View, home: &VolumeHome, target: &str) -> Option<String> {
    let on_source = copies::stored(view, &home.volume, &home.node_id);
    if !copies::is_rival(&copies::stored(view, &home.volume, target), &on_source) {
        return None;
    }

    Some(format!(
        "its copy of {} may be newer; keep that copy with {}, or give it up with {}",
        home.volume,
        use_command(view, home, target),
        use_command(view, home, &home.node_id)
    ))
}

/// Counts the other members of the groups of some services, by the IDs of their nodes. On such a node, a moved member
/// would fail together with its fellow.
pub fn fellows_by_node(view: &View, moved: &[&Arc<Service>]) -> BTreeMap<String, usize> {
    let groups = BTreeSet::from_iter(moved.iter().filter_map(|service| group_of(&service.spec)));
    let mut counts = BTreeMap::new();
    if groups.is_empty() {
        return counts;
    }

    for service in view.services() {
        let is_member = group_of(&service.spec).is_some_and(|group| groups.contains(&group));
        if is_member && moved.iter().all(|own| own.id != service.id) {
            for node_id in nodes_of(view, service) {
                *counts.entry(node_id).or_default() += 1;
            }
        }
    }
    counts
}

/// Returns the nodes that have the tasks of a member, or its data while it is stopped.
fn nodes_of(view: &View, member: &Arc<Service>) -> BTreeSet<String> {
    let wanted =
        view.tasks_of_service(&member.id).filter(|task| task.desired_state <= TaskState::RUNNING);
    let mut node_ids = BTreeSet::from_iter(wanted.map(|task| task.node_id.to_string()));

    if let Some(user) = VolumeUser::in_slot(view, member, 1) {
        let bindings =
            user.volumes.iter().filter_map(|volume| binding(view, &volume.name, &user.name));
        node_ids.extend(bindings.map(|bound| bound.node_id));
    }
    node_ids
}
