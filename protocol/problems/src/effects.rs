//! Turns problems that follow from another problem into its effects, so that each cause has one entry.

use std::collections::{BTreeMap, BTreeSet};

use protocol::swarm::{
    ClusterSummary, Problem, ProblemEffect, ServiceSummary,
    problem::{Cause, Severity},
};
use rollout::health::ServiceFault;

/// The causes that take tasks away from services.
const OF_NODES: [Cause; 2] = [Cause::NodeOutage, Cause::Engine];

/// The causes that a service can owe to a node.
const OF_SERVICES: [Cause; 2] = [Cause::ServiceHealth, Cause::HttpErrors];

/// Makes `effect` a part of the problem that has caused it, which is bad if the effect is.
pub fn add_effect(culprit: &mut Problem, effect: Problem) {
    if effect.severity() == Severity::Bad {
        culprit.set_severity(Severity::Bad);
    }

    let Problem { subject, condition, severity, effects, .. } = effect;
    culprit.effects.push(ProblemEffect { subject, condition, severity });
    culprit.effects.extend(effects);
}

/// Attributes the problems of services to the nodes that have caused them. `blocking_node` returns the name of a node that
/// is not down, and still cannot run a task of the service.
pub fn attribute_to_nodes(
    problems: Vec<Problem>,
    summary: &ClusterSummary,
    blocking_node: impl Fn(&ServiceSummary) -> Option<String>,
) -> Vec<Problem> {
    let culprits = Culprits::find(summary, blocking_node);
    let (mut of_nodes, others): (Vec<_>, Vec<_>) =
        problems.into_iter().partition(|problem| OF_NODES.contains(&problem.cause()));

    let mut independent = Vec::new();
    for problem in others {
        match culprits.of(&problem).and_then(|name| about_node(&mut of_nodes, name)) {
            Some(culprit) => add_effect(culprit, problem),
            None => independent.push(problem),
        }
    }

    of_nodes.extend(independent);
    of_nodes
}

/// The names of the nodes that have taken tasks away.
#[derive(Default)]
struct Culprits<'s> {
    by_service_id: BTreeMap<&'s str, String>,
    /// Of the projects in which a service has lost all its tasks. The other services are likely to need that one.
    by_project: BTreeMap<&'s str, String>,
    /// The services whose own tasks fail. As an effect of their project's node, their errors would be shown nowhere.
    failing_service_ids: BTreeSet<&'s str>,
}

impl<'s> Culprits<'s> {
    fn find(
        summary: &'s ClusterSummary,
        blocking_node: impl Fn(&ServiceSummary) -> Option<String>,
    ) -> Self {
        let mut culprits = Self::default();

        for service in &summary.services {
            let fault = ServiceFault::of(service);
            if matches!(fault, Some(ServiceFault::Failing { .. })) {
                culprits.failing_service_ids.insert(&service.id);
            }

            let name = if let Some(ServiceFault::LostNode { node, .. }) = fault {
                node.to_owned()
            } else if service.running < service.desired
                && let Some(name) = blocking_node(service)
            {
                name
            } else {
                continue;
            };

            if service.running == 0 && !service.is_job && !service.stack.is_empty() {
                culprits.by_project.insert(&service.stack, name.clone());
            }
            culprits.by_service_id.insert(&service.id, name);
        }
        culprits
    }

    fn of(&self, problem: &Problem) -> Option<&str> {
        if !OF_SERVICES.contains(&problem.cause()) {
            return None;
        }

        let service = problem.subject.as_ref()?;
        if let Some(name) = self.by_service_id.get(service.id.as_str()) {
            return Some(name.as_str());
        }
        if self.failing_service_ids.contains(service.id.as_str()) {
            return None;
        }
        self.by_project.get(service.project.as_str()).map(String::as_str)
    }
}

fn about_node<'p>(problems: &'p mut [Problem], name: &str) -> Option<&'p mut Problem> {
    problems
        .iter_mut()
        .find(|problem| problem.subject.as_ref().is_some_and(|node| node.name == name))
}
