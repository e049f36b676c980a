//! Explains the ports and routes that a deployment needs, and that a service outside it has. The leader refuses them
//! too, but cannot know why that service stays.

use std::env;

use compose::Stack;
use protocol::wire::{Service, ServiceSpec};
use rollout::planner::ports_conflict;
use swarm_client::{Error, object::service::name};

use super::one_writer::command_with_pruning;
use crate::text;

/// Fails if a service of the stack that the deployment leaves alone has a port or a route that another one needs. Warns
/// if a route passes from a removed service to another one. `prunes` says whether the deployment removes its orphans.
pub(super) fn check(stack: &Stack, running: &[Service], prunes: bool) -> Result<(), Error> {
    let deployed = running.iter().filter_map(|service| service.spec.as_ref());
    for holder in deployed.filter(|spec| stack.service(spec.name()).is_none()) {
        let old = holder.name();
        let is_inactive = stack.inactive_services.contains(old);

        for wanted in stack.services.iter().map(|service| &service.spec) {
            let new = wanted.name();
            let route = shared_route(holder, wanted);
            if prunes && !is_inactive {
                let is_running = running.iter().any(|service| name(service) == new);
                if let Some(route) = route.filter(|_| !is_running) {
                    text::warn_line(gap_warning(&route, old, new));
                }
                continue;
            }

            let Some(claim) = route.or_else(|| shared_port(holder, wanted)) else { continue };
            let is_unselected = stack.unselected.iter().any(|one| one.spec.name() == old);
            let remedy = if is_unselected {
                "`swarmctl up` for both services".to_owned()
            } else if is_inactive {
                format!("`swarmctl down {old}`, and deploy again")
            } else {
                format!("`{}`", command_with_pruning(env::args().skip(1)))
            };
            return Err(Error::Failed(format!(
                "nothing was deployed, because {new} needs {claim}, which service {old} keeps \
                 even while it is stopped: to hand it over, run {remedy}"
            )));
        }
    }
    Ok(())
}

fn shared_route(holder: &ServiceSpec, wanted: &ServiceSpec) -> Option<String> {
    let mut names = wanted.http.iter().map(|route| route.name());
    let shared = names.find(|name| holder.http.iter().any(|held| held.name() == *name))?;
    Some(format!("the route {shared}"))
}

fn shared_port(holder: &ServiceSpec, wanted: &ServiceSpec) -> Option<String> {
    let mut fixed = wanted.ports().iter().filter(|port| port.published_port != 0);
    let shared = fixed.find(|port| holder.ports().iter().any(|held| ports_conflict(port, held)))?;
    Some(format!("port {}", shared.published_port))
}

fn gap_warning(route: &str, old: &str, new: &str) -> String {
    format!(
        "{route} passes from {old} to {new}, and its requests wait for at most 15 s until {new} \
         runs; to avoid that, first deploy {new} beside {old} under another host name"
    )
}
