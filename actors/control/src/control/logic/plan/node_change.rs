//! Names the services that stop if a node is drained, relabelled or removed.

use std::{collections::BTreeMap, sync::Arc};

use actors_loops::orchestrator::task::{is_global, is_job, is_wanted};
use actors_placement::{
    bindings::{Claim, claim},
    lost::condition,
    scheduler::explain,
    spec::satisfies_constraints,
};
use actors_state::store::{Transaction, View};
use protocol::{
    finding::{Finding, FindingCode},
    id::NodeId,
    objects::{Node, Service, Task},
    remedy,
    swarm::{PlanNodeChangeRequest, PlanNodeChangeResponse},
    wire::{NodeSpec, node_spec::Availability},
};
use rollout::health::ObstacleKind;

use crate::control::{Error, logic::node};

/// Returns a finding for each service that serves only on the node, must leave it, and can run on no other.
pub fn answer(
    view: &View,
    request: PlanNodeChangeRequest,
) -> Result<PlanNodeChangeResponse, Error> {
    let stored = node::get(view, &request.node_id)?;

    // For its tasks, a removed node is like a drained one.
    let drained = || NodeSpec { availability: Availability::Drain.into(), ..Default::default() };
    let changed =
        Node { spec: Arc::new(request.spec.unwrap_or_else(drained)), ..Node::clone(stored) };
    let mut afterwards = Transaction::begin(view);
    afterwards.update(changed.clone())?;

    let serving = view.tasks_on_node(&stored.id).filter(|task| serves(view, task));
    let one_of_each_service = BTreeMap::from_iter(serving.map(|task| (&task.service_id, task)));

    let mut findings = Vec::new();
    for (id, task) in one_of_each_service {
        let Some(service) = view.service(id).filter(|service| !is_job(service)) else { continue };

        let is_evicted = may_stay(service, stored) && !may_stay(service, &changed);
        if is_evicted && !goes_on_elsewhere(&afterwards, service, task) {
            findings.push(describe(service.name(), view.node_name(&request.node_id)));
        }
    }

    Ok(PlanNodeChangeResponse { findings })
}

/// Whether a task gets traffic. An unhealthy one that its node keeps does.
fn serves(view: &View, task: &Task) -> bool {
    let condition = condition(view, task);
    is_wanted(task) && (condition.is_serving() || condition.is_held_by(ObstacleKind::Unhealthy))
}

fn may_stay(service: &Service, node: &Node) -> bool {
    let fits = service.task_spec().is_none_or(|spec| satisfies_constraints(spec, node));
    fits && node.spec.availability() != Availability::Drain
}

/// Whether a service serves on another node than that of `task`, or could start there.
fn goes_on_elsewhere(view: &View, service: &Service, task: &Task) -> bool {
    let mut others =
        view.tasks_of_service(&service.id).filter(|other| other.node_id != task.node_id);
    if others.any(|other| serves(view, other)) {
        return true;
    }
    if is_global(service) {
        return false;
    }

    let spec = Arc::new(service.task_spec().cloned().unwrap_or_default());
    let successor = Task { spec, node_id: NodeId::default(), ..task.clone() };
    let stays_with_data = matches!(claim(view, &successor), Claim::Require(_) | Claim::Wait(_));

    // A cluster volume would count as taken, although the task that leaves releases it.
    let has_cluster_volumes = !task.volumes.is_empty();
    !stays_with_data && (has_cluster_volumes || explain(view, &Arc::new(successor)).suitable > 0)
}

fn describe(service: &str, node: &str) -> Finding {
    let statement = format!("must leave {node}, and can run on no other node");
    let remedy = format!("{} says what the others lack", remedy::explain_service(service));
    FindingCode::ServiceStops.of_service(service, statement).with_remedy(remedy)
}
