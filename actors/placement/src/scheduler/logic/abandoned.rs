//! Places the successors of tasks that their nodes have abandoned for lack of progress.

use std::collections::BTreeSet;

use actors_state::store::View;
use protocol::{
    id::{NodeId, ServiceId, TaskId},
    objects::Task,
};

use super::{
    bound::ChosenNode, candidates::Candidates, equivalence_class::EquivalenceClass,
    filter::is_last_resort, node_set::NodeInfo, state::SchedulerState,
};

/// How many tasks of a node are read to learn whether the node has an image.
const TASKS_READ_MAX: usize = 256;

/// The abandoned tasks in the store, by service. The tasks of other services are placed without a look at their slots.
#[derive(Default)]
pub(super) struct AbandonedTasks(BTreeSet<(ServiceId, TaskId)>);

impl AbandonedTasks {
    /// Applies the creation, change or deletion of a task.
    pub(super) fn follow(&mut self, before: Option<&Task>, after: Option<&Task>) {
        if let Some(task) = before.filter(|task| has_given_up_its_node(task)) {
            self.0.remove(&(task.service_id.clone(), task.id.clone()));
        }
        if let Some(task) = after.filter(|task| has_given_up_its_node(task)) {
            self.0.insert((task.service_id.clone(), task.id.clone()));
        }
    }

    /// Whether a service has an abandoned task.
    pub(super) fn has_service(&self, service: &ServiceId) -> bool {
        // The empty ID sorts before all tasks of the service.
        let first = self.0.range((service.clone(), TaskId::default())..).next();
        first.is_some_and(|(found, _)| found == service)
    }
}

/// Whether a task was abandoned, or was released because its container did not come back.
fn has_given_up_its_node(task: &Task) -> bool {
    task.is_abandoned() || (task.restarts().is_some() && !task.tried_nodes().is_empty())
}

/// Returns the nodes on which the tasks right before this one in its slot have stalled.
pub fn avoided_nodes(view: &View, task: &Task) -> Vec<NodeId> {
    let previous = view
        .tasks_in_slot(&task.service_id, task.slot)
        .filter(|other| other.created_index < task.created_index && !other.node_id.is_empty())
        .max_by_key(|other| other.created_index);

    match previous {
        Some(previous) if has_given_up_its_node(previous) => previous.tried_nodes(),
        Some(_) | None => Vec::new(),
    }
}

impl SchedulerState {
    /// Returns the best node that the slot of a task has not tried, if possible one that has the image. `None` if the
    /// task follows no abandoned one, or no such node is left.
    pub(super) fn untried_node(
        &self,
        task: &Task,
        candidates: &Candidates,
        kind: &EquivalenceClass,
    ) -> Option<ChosenNode> {
        let avoided = self.nodes_avoided_by(task);
        if avoided.is_empty() {
            return None;
        }

        let is_untried = |info: &NodeInfo| !avoided.contains(&info.node.id);
        let has_image =
            |info: &NodeInfo| has_run_image(&self.view, &info.node.id, &kind.requirements.image);
        self.best_node(candidates, kind, |info| {
            is_untried(info) && !is_last_resort(kind, &info.node) && has_image(info)
        })
        .or_else(|| self.best_node(candidates, kind, is_untried))
    }

    /// Returns [`avoided_nodes`], without reading the slot if the service has no abandoned task.
    pub(super) fn nodes_avoided_by(&self, task: &Task) -> Vec<NodeId> {
        if self.abandoned.has_service(&task.service_id) {
            avoided_nodes(&self.view, task)
        } else {
            Vec::new()
        }
    }
}

/// Whether a task with this image has run on a node. Nodes do not report their images.
fn has_run_image(view: &View, node: &NodeId, image: &str) -> bool {
    view.tasks_on_node(node)
        .take(TASKS_READ_MAX)
        .filter(|task| task.running_since != 0)
        .any(|task| task.spec.container().is_some_and(|container| container.image == image))
}
