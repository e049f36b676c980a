//! Advises operators about a task that cannot run on the node with its data.

use std::sync::Arc;

use actors_state::store::View;
use protocol::{
    constraint::Constraint,
    objects::{Node, Task},
    remedy,
    wire::node_status::State,
};

use super::filter::Filter;
use crate::bindings::{
    VolumeHome, VolumeUser, has_data_on,
    remedies::{self, is_usable, node_argument},
    shared_constraints,
};

/// How many nodes are tried as the target of a suggested move. Each attempt reads the tasks of the node.
const TRIED_NODES_MAX: usize = 16;

/// Returns the remedies for a slot or job that requires the data in `home`, whose node cannot run it or is about to be drained.
pub fn remedies_for_node(view: &View, user: &VolumeUser, home: &VolumeHome) -> String {
    let spare = spare_node(view, user, home).map(|node| node.id.as_str());
    let ready =
        view.node(&home.node_id.as_str().into()).filter(|node| node.status.state() == State::Ready);
    let Some(node) = ready else { return remedies::for_lost_node(view, home, spare) };
    let here = node_argument(view, &home.node_id);

    let mut offered = Vec::new();
    if let Some(spare) = spare {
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

/// Returns another node that can receive the data in `home`, and suits all services that mount it.
fn spare_node<'v>(view: &'v View, user: &VolumeUser, home: &VolumeHome) -> Option<&'v Arc<Node>> {
    let constraints = Constraint::parse_all(&shared_constraints(view, user)).unwrap_or_default();

    let next_task = Task {
        spec: Arc::new(user.service.task_spec()?.clone()),
        service_id: user.service.id.clone(),
        endpoint: user.service.endpoint.clone(),
        ..Task::default()
    };
    let leaves_node = |_: &Task| false;

    view.nodes()
        .filter(|node| is_usable(node) && node.program().has_extensions())
        .filter(|node| constraints.iter().all(|constraint| constraint.matches(node)))
        .take(TRIED_NODES_MAX)
        .filter(|node| !has_data_on(view, &home.volume, node.id.as_str()))
        .find(|node| Filter::first_on(view, node, &[&next_task], leaves_node).is_none())
}
