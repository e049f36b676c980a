//! Refuses a project that needs a port or a route of a service which its deployment leaves alone.

use std::collections::BTreeSet;

use protocol::{remedy, swarm::DeployStackRequest, wire::ServiceSpec};
use rollout::{
    plan::{ClusterFacts, pruning_command, routes::shared_route, wanted_specs},
    planner::ports_conflict,
};

/// Fails with the way to hand the port or route over. The write itself would be refused too, but without that advice.
pub(super) fn check(
    request: &DeployStackRequest,
    cluster: &ClusterFacts<'_>,
) -> Result<(), String> {
    let written = BTreeSet::from_iter(wanted_specs(request).map(ServiceSpec::name));

    for holder in cluster.deployed_specs().filter(|spec| !written.contains(spec.name())) {
        let old = holder.name();
        if request.prune && !is_inactive(request, old) {
            continue;
        }

        for wanted in wanted_specs(request).filter(|spec| spec.is_of_project()) {
            if let Some(claim) =
                shared_route(holder, wanted).or_else(|| shared_port(holder, wanted))
            {
                return Err(format!(
                    "nothing was deployed, because {} needs {claim}, which service {old} keeps \
                     even while it is stopped: to hand it over, run {}",
                    wanted.name(),
                    handover_command(request, old)
                ));
            }
        }
    }

    Ok(())
}

fn is_inactive(request: &DeployStackRequest, service: &str) -> bool {
    request.inactive_services.iter().any(|name| name == service)
}

/// Returns the command that takes its ports and routes from a service. It depends on why the request leaves it alone.
fn handover_command(request: &DeployStackRequest, holder: &str) -> String {
    let mut unselected = request.facts.iter().flat_map(|facts| &facts.unselected_services);

    if unselected.any(|name| name == holder) {
        "`swarmctl up` for both services".to_owned()
    } else if is_inactive(request, holder) {
        format!("{}, and deploy again", remedy::down(holder))
    } else {
        pruning_command(request)
    }
}

fn shared_port(holder: &ServiceSpec, wanted: &ServiceSpec) -> Option<String> {
    let mut fixed = wanted.ports().iter().filter(|port| port.published_port != 0);
    let shared = fixed.find(|port| holder.ports().iter().any(|held| ports_conflict(port, held)))?;
    Some(format!("port {}", shared.published_port))
}
