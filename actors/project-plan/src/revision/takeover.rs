//! Takes routes over from the services of other stacks without a gap, as when a domain moves to another project.
//!
//! The *taker* is deployed without these routes. Once the whole rollout has succeeded, one transaction takes them from their
//! *holder* and adds them. After a failure, the holder still has them.

use std::collections::BTreeMap;

use protocol::{
    finding::{Finding, FindingCode},
    http::restriction,
    swarm::{DeployStackRequest, HttpRoute},
    wire::ServiceSpec,
};
use rollout::plan::{
    ClusterFacts,
    routes::{self, RouteTakeover},
};

/// The names of the holders, by the name of their taker.
pub(super) type RouteHolders = BTreeMap<String, Vec<String>>;

/// Returns the takeovers of a deployment. Fails if it needs one that it has not asked for, or that cannot work.
pub(super) fn plan(
    request: &DeployStackRequest,
    cluster: &ClusterFacts<'_>,
    findings: &mut Vec<Finding>,
) -> Result<RouteHolders, String> {
    let mut holders = RouteHolders::new();

    for RouteTakeover { route, holder, taker } in routes::takeovers(request, cluster)? {
        findings.extend(describe(&route, holder, taker));
        holders.entry(taker.name().to_owned()).or_default().push(holder.name().to_owned());
    }
    Ok(holders)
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
