//! Takes routes over from the services of other stacks without a gap, as when a domain moves to another project.
//!
//! The *taker* is deployed without these routes. Once the whole rollout has succeeded, one transaction takes them from their
//! *holder* and adds them. After a failure, the holder still has them.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    finding::{Finding, FindingCode},
    http::restriction,
    swarm::{DeployStackRequest, HttpRoute},
    wire::ServiceSpec,
};

use super::{
    claims::shared_route,
    snapshot::{ClusterFacts, wanted_specs},
};

/// The names of the holders, by the name of their taker.
pub(super) type RouteHolders = BTreeMap<String, Vec<String>>;

/// Returns the takeovers of a deployment. Fails if it needs one that it has not asked for, or that cannot work.
pub(super) fn plan(
    request: &DeployStackRequest,
    cluster: &ClusterFacts<'_>,
    findings: &mut Vec<Finding>,
) -> Result<RouteHolders, String> {
    // A client without facts has no flag to ask with. The write of its service is refused.
    let Some(facts) = &request.facts else { return Ok(RouteHolders::new()) };

    let wanted_names = BTreeSet::from_iter(wanted_specs(request).map(ServiceSpec::name));
    let is_foreign = |spec: &&&ServiceSpec| {
        !cluster.running.contains_key(spec.name()) && !wanted_names.contains(spec.name())
    };
    let routed = cluster.specs.iter().filter(|spec| !spec.http.is_empty());
    let foreign = Vec::from_iter(routed.filter(is_foreign));

    let mut holders = RouteHolders::new();
    for taker in wanted_specs(request) {
        for holder in &foreign {
            let Some(route) = shared_route(holder, taker) else { continue };

            if let Some(obstacle) = obstacle(facts.takes_routes, taker, cluster) {
                return Err(format!(
                    "nothing was deployed, because {} needs {route}, which service {} has: {obstacle}",
                    taker.name(),
                    holder.name()
                ));
            }

            findings.extend(describe(&route, holder, taker));
            holders.entry(taker.name().to_owned()).or_default().push(holder.name().to_owned());
        }
    }
    Ok(holders)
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

/// Names a takeover, and the restrictions that its routes lose.
fn describe(route: &str, holder: &ServiceSpec, taker: &ServiceSpec) -> Vec<Finding> {
    let old = holder.name();
    let new = taker.name();
    let message = format!("{route} passes from {old} to {new} once all services run");
    let remedy =
        format!("remove it from the files of {old}, whose next deployment is refused otherwise");

    let mut taken = holder.clone();
    taken.http.retain(|held| is_wanted_by(taker, held));

    let mut findings = vec![FindingCode::RouteHandover.about(new, message).with_remedy(remedy)];
    findings.extend(restriction::removed(&[&taken], &[taker]));
    findings
}

/// Returns the spec of a holder without the routes that a taker gets. Its tasks stay the same.
pub fn without_taken_routes(holder: &ServiceSpec, taker: &ServiceSpec) -> ServiceSpec {
    let kept = holder.http.iter().filter(|held| !is_wanted_by(taker, held));

    let mut spec = holder.clone();
    spec.set_routes_only(kept.cloned().collect());
    spec
}

fn is_wanted_by(taker: &ServiceSpec, held: &HttpRoute) -> bool {
    taker.http.iter().any(|route| route.host == held.host && route.path == held.path)
}
