//! Finds the routes that pass from one service to another, within a stack or from another stack.

use std::collections::BTreeSet;

use protocol::{
    finding::{Finding, FindingCode},
    swarm::{DeployStackRequest, RolloutStep, rollout_step::Action},
    wire::ServiceSpec,
};

use super::snapshot::{ClusterFacts, wanted_specs};
use crate::planner::{Planner, Running};

/// A route that a deployed service takes from a service of another stack.
pub struct RouteTakeover<'s> {
    /// The words for the route in a message.
    pub route: String,
    pub holder: &'s ServiceSpec,
    pub taker: &'s ServiceSpec,
}

/// Returns the HTTP routes (a host and a path) that a service of the deployment (the taker) wants, and that a service
/// of another stack (the holder) has now. Returns none for the request of an older client.
///
/// Fails with a message for the user if there is such a route and it cannot be taken over: `--take-routes` is
/// missing, the stack gets no revision, or the taker has no replicas.
pub fn takeovers<'s>(
    request: &'s DeployStackRequest,
    cluster: &ClusterFacts<'s>,
) -> Result<Vec<RouteTakeover<'s>>, String> {
    // `--take-routes` travels in `facts`, which an older client does not send. If its service needs a route of another
    // stack, the manager refuses that service later, when it is written.
    let Some(facts) = &request.facts else { return Ok(Vec::new()) };

    let wanted_names = BTreeSet::from_iter(wanted_specs(request).map(ServiceSpec::name));
    // `cluster.specs` has the services of all stacks, and `cluster.running` only those of this one.
    let is_foreign = |spec: &&ServiceSpec| {
        !cluster.running.contains_key(spec.name()) && !wanted_names.contains(spec.name())
    };
    let routed = cluster.specs.iter().copied().filter(|spec| !spec.http.is_empty());
    let foreign = Vec::from_iter(routed.filter(is_foreign));

    let mut found = Vec::new();
    for taker in wanted_specs(request) {
        for &holder in &foreign {
            let Some(route) = shared_route(holder, taker) else { continue };

            if let Some(obstacle) = obstacle(facts.takes_routes, taker, cluster) {
                return Err(format!(
                    "nothing was deployed, because {} needs {route}, which service {} has: {obstacle}",
                    taker.name(),
                    holder.name()
                ));
            }
            found.push(RouteTakeover { route, holder, taker });
        }
    }
    Ok(found)
}

/// Says what to do if a service cannot take a route.
fn obstacle(
    is_asked_for: bool,
    taker: &ServiceSpec,
    cluster: &ClusterFacts<'_>,
) -> Option<&'static str> {
    if !is_asked_for {
        Some("use another host or path, or deploy with --take-routes to take it over without a gap")
    } else if cluster.is_without_revision {
        Some("--take-routes needs a revision, and this stack gets none, so remove that route first")
    } else if taker.replicas_max() == Some(0) {
        Some("a service without replicas takes no route over, so give it one")
    } else {
        None
    }
}

/// Says for each route that passes from a removed service to a new one whether its requests have to wait.
pub fn handovers(steps: &[RolloutStep], planner: &Planner, running: &Running) -> Vec<Finding> {
    let mut findings = Vec::new();

    for step in steps {
        let Some(holder) = removed_spec(step, running) else { continue };
        let old = holder.name();

        for wanted in planner.specs() {
            let Some(route) = shared_route(holder, wanted) else { continue };
            let new = wanted.name();

            if step.successor == new {
                let message = format!("{route} passes from {old} to {new} once {new} serves");
                findings.push(FindingCode::RouteHandover.about(new, message));
            } else if !running.contains_key(new) {
                let message = format!(
                    "{route} passes from {old} to {new}, and its requests wait for at most 15 s \
                     until {new} runs, because {old} is removed first"
                );
                findings.push(FindingCode::RouteGap.about(new, message));
            }
        }
    }

    findings
}

/// Returns the spec of the service that a step removes.
pub fn removed_spec<'r>(step: &RolloutStep, running: &'r Running) -> Option<&'r ServiceSpec> {
    let spec = running.get(&step.name)?.spec.as_ref()?;
    (step.action() == Action::Remove).then_some(spec)
}

/// Names a route that both services have.
pub fn shared_route(holder: &ServiceSpec, wanted: &ServiceSpec) -> Option<String> {
    let mut names = wanted.http.iter().map(|route| route.name());
    let shared = names.find(|name| holder.http.iter().any(|held| held.name() == *name))?;
    Some(format!("the route {shared}"))
}
