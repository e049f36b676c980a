//! Hands the routes of a removed service to its *successor* without a gap, as after a rename.
//!
//! The successor starts without these routes. Once it serves, one transaction removes the old service and adds them.

use protocol::{
    compose_container::CONTAINER_NAME_LABEL,
    swarm::{DependencyCondition, HttpRoute, RolloutStep},
    wire::{ServiceSpec, TaskSpec},
};
use rollout::{
    plan::routes::{removed_spec, shared_route},
    planner::{Planner, Running, conflicts_with_route},
    second_writer::continuously_written,
};

/// Names the successor in each removal that can wait for one.
pub(super) fn assign(steps: &mut [RolloutStep], planner: &Planner, running: &Running) {
    let mut successors = Vec::new();
    for step in steps.iter_mut() {
        if let Some(name) = removed_spec(step, running).and_then(|old| successor_of(old, planner)) {
            step.successor = name.to_owned();
            successors.push(name);
        }
    }

    for step in steps.iter_mut().filter(|step| successors.contains(&step.name.as_str())) {
        // For a server, this means that its tasks have proven stable.
        step.set_awaited(DependencyCondition::Completed);
    }
}

/// Returns the one service that takes routes of `old`, if all planned services can run beside `old`.
fn successor_of<'p>(old: &ServiceSpec, planner: &'p Planner) -> Option<&'p str> {
    let takes_route =
        |spec: &&ServiceSpec| old.http.iter().any(|held| conflicts_with_route(spec, held));
    let [successor] = Vec::from_iter(planner.specs().iter().filter(takes_route))[..] else {
        return None;
    };

    // Processes share the ports of their node, and canaries and autoscaling may depend on requests.
    let is_container = successor.task.as_ref().is_some_and(TaskSpec::is_proxied_container);
    let starts_without_routes =
        is_container && !successor.uses_canaries() && !successor.is_autoscaled();
    let can_overlap = !must_be_alone(old) && planner.specs().iter().all(|new| !competes(old, new));

    let will_serve = !successor.is_job()
        && successor.replicas() != Some(0)
        && shared_route(old, successor).is_some();

    (starts_without_routes && will_serve && can_overlap).then(|| successor.name())
}

/// Whether a service has something that a renamed copy could not have at the same time.
fn must_be_alone(spec: &ServiceSpec) -> bool {
    let Some(task) = &spec.task else { return false };
    let has_fixed_address = task.networks.iter().any(|network| !network.addresses.is_empty());
    let has_fixed_name = task
        .container()
        .is_some_and(|container| container.labels.contains_key(CONTAINER_NAME_LABEL));

    has_fixed_address || has_fixed_name || task.is_singleton()
}

/// Whether two services need the same data or the same published port.
fn competes(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let written = continuously_written(new);
    let shares_data = continuously_written(old).iter().any(|data| data.overlaps_any(&written));

    let mut fixed_ports =
        old.ports().iter().map(|port| port.published_port).filter(|port| *port != 0);
    let shares_port =
        fixed_ports.any(|held| new.ports().iter().any(|port| port.published_port == held));

    shares_data || shares_port
}

/// Takes the routes from a spec that it cannot have while `predecessor` exists. Its tasks stay the same.
pub fn without_routes_of(spec: &mut ServiceSpec, predecessor: &ServiceSpec) {
    let is_free = |route: &&HttpRoute| {
        let mut same_host = predecessor.http.iter().filter(|held| held.host == route.host);
        same_host.all(|held| held.path != route.path && held.tls == route.tls)
    };

    spec.set_routes_only(spec.http.iter().filter(is_free).cloned().collect());
}
