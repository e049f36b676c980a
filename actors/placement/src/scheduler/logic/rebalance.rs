//! Which running tasks of a service the scheduler would place on other nodes now.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Instant,
};

use actors_state::store::View;
use protocol::{
    id::NodeId,
    objects::{Service, Task},
};

use super::{
    candidates::{Candidates, EvaluationContext},
    equivalence_class::EquivalenceClass,
    node_set::{NodeIndex, TaskUsage},
    state::SchedulerState,
};

/// A task, and the node on which the scheduler would place it now.
#[derive(Clone, Debug)]
pub struct PlannedMove {
    pub task: Arc<Task>,
    pub to: NodeId,
}

impl SchedulerState {
    /// The view that the state was loaded from, or the last one that was applied.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Plans which of these tasks of a service move, at most `count_max`, and counts them on their
    /// new nodes. A task moves only if its node, or one of its label values, has at least two tasks
    /// of the service more than another one. The state must be loaded. Every node costs one step.
    pub fn plan_moves(
        &mut self,
        service: &Service,
        movable: Vec<Arc<Task>>,
        count_max: usize,
        now: Instant,
        steps: &mut usize,
    ) -> Vec<PlannedMove> {
        let Some(kind) = movable.first().map(|task| class_of_successors(service, task)) else {
            return Vec::new();
        };
        let mut sources: BTreeMap<NodeIndex, Vec<Arc<Task>>> = BTreeMap::new();
        for task in movable {
            if let Some(index) = self.nodes.index_of(&task.node_id) {
                sources.entry(index).or_default().push(task);
            }
        }
        let with_count = |index: &NodeIndex| {
            let place = self.nodes.at(*index);
            (place.map_or(0, |place| place.load.active_of(&kind.service)), *index)
        };
        let mut fullest: BTreeSet<_> = sources.keys().map(with_count).collect();
        let is_even = fullest.last().is_none_or(|(tasks, _)| *tasks < 2);
        // A volume may be usable only where the task is.
        if !kind.requirements.mounts.is_empty()
            || is_even && kind.requirements.spread_over.is_empty()
        {
            return Vec::new();
        }
        *steps = steps.saturating_sub(self.nodes.len());
        let context = EvaluationContext::new(&kind, &self.failures, false, now);
        let (mut candidates, mut unlimited) = (Candidates::default(), usize::MAX);
        let side = self.nodes.side(&kind, &self.view);
        candidates.evaluate_changed(&context, &self.nodes, side, &mut unlimited);

        let mut moves = Vec::new();
        while moves.len() < count_max
            && let Some((tasks, from)) = fullest.pop_last()
        {
            if !candidates.is_overfull(from, tasks) {
                continue;
            }
            let Some(task) = sources.get_mut(&from).and_then(Vec::pop) else { continue };
            self.nodes.remove_share(&task.node_id, &TaskUsage::of(&task));
            candidates.evaluate_placed(&context, &self.nodes, from);
            let to = candidates.best(|_| Some(())).map_or(from, |(to, ())| to);
            let place = self.nodes.at(to).expect("it was evaluated");
            let (node, wanted) = (place.node.id.clone(), &kind.requirements.generic);
            let generic = place.load.taken.choose(place.offered(), wanted);
            self.nodes.add_at(to, &TaskUsage::for_class(&kind, &generic));
            candidates.evaluate_placed(&context, &self.nodes, to);
            if to != from {
                moves.push(PlannedMove { task, to: node });
                fullest.insert((tasks - 1, from));
            }
        }
        moves
    }
}

/// The class of the tasks that would take the place of a running one. They have the current spec.
fn class_of_successors(service: &Service, task: &Task) -> EquivalenceClass {
    let spec = Arc::new(service.spec.task.clone().unwrap_or_default());
    EquivalenceClass::of(&Task { spec, spec_version: service.spec_version, ..task.clone() })
}
