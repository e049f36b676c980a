//! Finds the problems of a cluster. The crate `problems` has those that a summary shows; these files add what only the
//! leader knows. Times are seconds since 1970.

mod cluster;
mod deployed_harms;
mod deployments;
mod disks;
mod exposure;
pub(crate) mod failed_deployments;
mod http;
mod machines;
mod network_volumes;
mod plain_traffic;

use std::collections::{BTreeMap, BTreeSet};

use actors_loops::orchestrator::task::is_wanted;
use actors_sessions::dispatcher::PartitionStatus;
use actors_state::store::View;
use problems::subject_id;
use protocol::{
    id::NodeId,
    swarm::{ClusterSummary, NodeSummary, NodeVitals, Problem, ProblemList, ServiceSummary},
};

const DAY: i64 = 24 * 60 * 60;

/// All that the list is made from.
pub struct ProblemFacts<'f> {
    pub view: &'f View,
    /// The summary of `view`, with raft and the restarts.
    pub summary: &'f ClusterSummary,
    /// Of the nodes that have answered.
    pub vitals: &'f BTreeMap<NodeId, NodeVitals>,
    /// The ready nodes that have not answered for long.
    pub mute_nodes: BTreeSet<NodeId>,
    pub partition: Option<PartitionStatus>,
    pub now: i64,
}

impl ProblemFacts<'_> {
    /// Returns the nodes that have answered, by name.
    fn nodes_with_vitals(&self) -> impl Iterator<Item = (&NodeSummary, &NodeVitals)> {
        let nodes = self.summary.nodes.iter();
        nodes.filter_map(|node| Some((node, self.vitals.get(&NodeId::from(node.id.as_str()))?)))
    }

    /// Returns the name of a node that has a task of a service, and whose engine is stopped or hung.
    fn node_without_engine(&self, service: &ServiceSummary) -> Option<String> {
        let service_id = service.id.as_str().into();
        let wanted = self.view.tasks_of_service(&service_id).filter(|task| is_wanted(task));
        let mut nodes = wanted.filter_map(|task| self.view.node(&task.node_id));

        let node = nodes.find(|node| node.is_engine_down())?;
        Some(self.view.node_name(node.id.as_str()).to_owned())
    }
}

/// Returns the problems, with one entry for each cause.
pub fn find(facts: &ProblemFacts<'_>) -> ProblemList {
    let mut found = problems::of_summary(facts.summary, facts.now);

    // Each of these leaves out what an earlier problem explains.
    found.extend(machines::problems(facts, &found));
    disks::merge_problems(facts, &mut found);
    found.extend(deployments::stuck_services(facts, &found));
    found.extend(deployments::stuck_projects(facts, &found));
    found.extend(http::problems(facts, &found));
    found.extend(cluster::problems(facts));
    found.extend(deployed_harms::problems(facts));
    found.extend(network_volumes::problems(facts));
    found.extend(plain_traffic::problems(facts.view));
    found.extend(exposure::problems(facts));
    found.extend(failed_deployments::advice(facts.view));

    let found = problems::attribute_to_nodes(found, facts.summary, |service| {
        facts.node_without_engine(service)
    });
    problems::listed(cluster::attribute_to_partition(facts, found))
}

/// Returns those of the `earlier` problems that an object has.
fn problems_of<'p>(earlier: &'p [Problem], id: &str) -> impl Iterator<Item = &'p Problem> {
    earlier.iter().filter(move |problem| subject_id(problem) == id)
}
