//! Advises operators about a task that cannot run on the node with its data.

use std::sync::Arc;

use actors_state::store::View;
use protocol::{
    constraint::Constraint,
    objects::{Node, Service, Task},
    remedy,
    wire::node_status::State,
};

use super::move_target::{fellows_by_node, newer_copy_on, obstacle_on};
use crate::bindings::{
    VolumeHome, VolumeUser, has_data_on,
    remedies::{self, is_usable, node_argument},
    shared_constraints, users_on,
};

/// How many nodes are tried as the target of a suggested move. Each attempt reads the tasks of the node.
const TRIED_NODES_MAX: usize = 16;

/// Returns the remedies for a slot or job that requires the data in `home`, whose node cannot run it or is about to be drained.
pub fn remedies_for_node(view: &View, user: &VolumeUser, home: &VolumeHome) -> String {
    // The other services that mount the volume would go along.
    let sharers = Vec::from_iter(users_on(view, &home.volume, &home.node_id));
    let services = Vec::from_iter(sharers.iter().chain([user]).map(|user| &user.service));
    let fellows = fellows_by_node(view, &services);
    let spare_among = |is_candidate: &dyn Fn(&str) -> bool| {
        spare_node(view, user, home, &services, is_candidate).map(|node| node.id.as_str())
    };

    let ready =
        view.node(&home.node_id.as_str().into()).filter(|node| node.status.state() == State::Ready);
    let Some(node) = ready else {
        // A member beside its fellow is better than a lost one.
        let apart = spare_among(&|id| !fellows.contains_key(id));
        let spare = apart.or_else(|| spare_among(&|id| fellows.contains_key(id)));
        return remedies::for_lost_node(view, home, spare);
    };
    let here = node_argument(view, &home.node_id);

    let mut offered = Vec::new();
    let suits_move =
        |id: &str| !fellows.contains_key(id) && newer_copy_on(view, home, id).is_none();
    if let Some(spare) = spare_among(&suits_move) {
        let there = node_argument(view, spare);
        let volume = &home.volume;
        offered.push(format!("move the data with {}", remedy::move_volume(volume, here, there)));
    }
    if !is_usable(node) {
        offered.push(format!("run the task there again with {}", remedy::activate_node(here)));
    }
    if node.is_retired() {
        offered.push(format!("upgrade swarmd on {here}"));
    }
    if offered.is_empty() {
        offered.push(format!(
            "let {here} run the task, or add a node that can and move the data there"
        ));
    }

    offered.push(remedies::release(view, home));
    remedies::one_of(&offered)
}

/// Returns another node that can receive the data in `home`, and suits the `services` that mount it.
fn spare_node<'v>(
    view: &'v View,
    user: &VolumeUser,
    home: &VolumeHome,
    services: &[&Arc<Service>],
    is_candidate: &dyn Fn(&str) -> bool,
) -> Option<&'v Arc<Node>> {
    let constraints = Constraint::parse_all(&shared_constraints(view, user)).unwrap_or_default();

    let next_task = Task {
        spec: Arc::new(user.service.task_spec()?.clone()),
        service_id: user.service.id.clone(),
        endpoint: user.service.endpoint.clone(),
        ..Task::default()
    };

    view.nodes()
        .filter(|node| is_usable(node) && node.program().has_extensions())
        .filter(|node| constraints.iter().all(|constraint| constraint.matches(node)))
        .filter(|node| is_candidate(node.id.as_str()))
        .take(TRIED_NODES_MAX)
        .filter(|node| !has_data_on(view, &home.volume, node.id.as_str()))
        .find(|node| obstacle_on(view, node, services, &[&next_task]).is_none())
}
