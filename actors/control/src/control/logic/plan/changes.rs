//! The tasks that a new spec creates, replaces and stops, by the rules of the orchestrators.

use std::collections::BTreeMap;

use actors_loops::orchestrator::{
    global::decide,
    instance::Instance,
    replicated::{Planned, PlannedChange, plan},
    task::is_wanted,
    updater::outdated,
};
use actors_state::store::View;
use protocol::{
    id::NodeId,
    objects::{Service, TaskState},
    swarm::planned_task::Action,
    wire::{ReplicatedJob, service_spec::Mode},
};

/// Returns the slots or nodes of a service whose task changes after another spec was stored.
pub(super) fn changes(view: &View, service: &Service) -> BTreeMap<Instance, Action> {
    // A job with runs gets its tasks when a run starts, not when its spec is written.
    if service.runs().is_some() {
        return BTreeMap::new();
    }

    let replaced = outdated(view, &service.id).map(|instance| (instance, Action::Replace));
    match service.spec.mode {
        Some(Mode::Replicated(_)) => {
            let steps = plan(view, &service.id);
            replaced.chain(steps.filter_map(|step| of_slot(view, &step))).collect()
        }
        Some(Mode::Global(_) | Mode::GlobalJob(_)) => {
            let nodes = view.nodes().filter_map(|node| of_node(view, service, &node.id));
            replaced.chain(nodes).collect()
        }
        Some(Mode::ReplicatedJob(job)) => next_iteration(view, service, job),
        None => BTreeMap::new(),
    }
}

/// The effect of a step of the orchestrator of replicated services. Some only delete old tasks.
fn of_slot(view: &View, step: &PlannedChange) -> Option<(Instance, Action)> {
    match step.change() {
        Planned::Create(slot) => Some((Instance::Slot(*slot), Action::Create)),
        Planned::Remove(id) | Planned::Stop(id) => {
            let task = view.task(id).filter(|task| is_wanted(task))?;
            Some((Instance::Slot(task.slot), Action::Stop))
        }
        // The slot has another task, whatever the spec is.
        Planned::Shutdown { .. } => None,
    }
}

/// The effect of the orchestrator of global services and jobs on a node.
fn of_node(view: &View, service: &Service, node: &NodeId) -> Option<(Instance, Action)> {
    let instance = Instance::Node(node.clone());
    let change = decide(view, service, &instance);
    let stops = change.stopped.iter().any(|task| task.status.state <= TaskState::RUNNING);
    let action = match (change.missing.is_some(), stops) {
        (true, true) => Action::Replace,
        (true, false) => Action::Create,
        (false, true) => Action::Stop,
        (false, false) => return None,
    };
    Some((instance, action))
}

/// The changes of a replicated job. Another spec begins another iteration: the running tasks stop,
/// and the first slots get new ones.
fn next_iteration(
    view: &View,
    service: &Service,
    job: ReplicatedJob,
) -> BTreeMap<Instance, Action> {
    let old = view.tasks_of_service(&service.id);
    let old = old.filter(|task| is_wanted(task) && task.status.state <= TaskState::RUNNING);
    let mut changes: BTreeMap<_, _> =
        old.map(|task| (Instance::Slot(task.slot), Action::Stop)).collect();
    let concurrent = if job.max_concurrent == 0 { u64::MAX } else { job.max_concurrent };
    for slot in 0..concurrent.min(job.total_completions) {
        let change = changes.entry(Instance::Slot(slot));
        change.and_modify(|change| *change = Action::Replace).or_insert(Action::Create);
    }
    changes
}
