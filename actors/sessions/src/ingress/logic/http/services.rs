//! What proxies learn of a service: its routes, and the tasks that take requests.
//!
//! *Canaries* are tasks that try a new spec beside the old tasks; the service is *on trial* meanwhile. A *target* is
//! the port of a task to which a route leads.

use std::{collections::BTreeMap, iter};

use actors_state::store::View;
use protocol::{
    objects::{Service, Task},
    overlay::ipv4,
    swarm::{HttpService, HttpTask},
    wire::{self, ServiceSpec},
    workload::{RolloutPhase, TaskRole},
};

use crate::ingress::logic::serving::{is_serving, relay_of};

/// The `canary_iteration` of a service without canaries.
const NO_CANARIES: u32 = 0;

/// Returns the entry of a service in the table of proxies. `canary_iteration` identifies the current trial,
/// so that proxies count the requests of each trial separately. `can_sleep` tells them to hold requests while
/// the service is scaled to zero.
pub(super) fn service_entry(view: &View, service: &Service) -> HttpService {
    let tasks = serving_tasks(view, service);
    let autoscale = service.spec.autoscale_rules();

    HttpService {
        name: service.name().to_owned(),
        routes: service.spec.http.clone(),
        canary_iteration: if let RolloutPhase::Trial(_) = service.rollout_phase() {
            service.update_iteration
        } else {
            NO_CANARIES
        },
        canary_share: canary_share(service, &tasks),
        tasks,
        is_autoscaled: autoscale.is_some(),
        can_sleep: autoscale.is_some_and(|rules| rules.min == 0),
    }
}

/// Returns the share of requests for canaries: the one in the spec, or else their share of the
/// tasks.
fn canary_share(service: &Service, serving: &BTreeMap<String, HttpTask>) -> f64 {
    let canaries = serving.values().filter(|task| task.is_canary).count();
    if canaries == 0 {
        return 0.0;
    }

    // `traffic=0` (blue/green) counts as unset. Such canaries are in `serving` only once the traffic has been switched
    // to them, and a share of 0 would then keep all requests from them.
    match service.spec.canary_rules().and_then(|rules| rules.traffic) {
        Some(share) if share > 0.0 => share,
        _ => canaries as f64 / serving.len() as f64,
    }
}

/// Returns the tasks of a service that take requests, by their IDs.
pub fn serving_tasks(view: &View, service: &Service) -> BTreeMap<String, HttpTask> {
    let mut tasks = BTreeMap::new();
    for task in view.tasks_of_service(&service.id) {
        let Some(address) = serving_address(view, task) else { continue };
        let entry = HttpTask {
            address,
            targets: task.spec.http_targets.clone(),
            earlier_targets: earlier_targets(service, task),
            is_canary: service.role_of(task) == TaskRole::Canary,
        };
        tasks.insert(task.id.to_string(), entry);
    }
    tasks
}

/// Returns where proxies reach a task that takes requests: a process through the relay of its node,
/// and a container at its IP in the ingress network.
fn serving_address(view: &View, task: &Task) -> Option<String> {
    let ports = task.status.port_status.as_ref()?;
    if !task.spec.is_proxied_container() {
        return relay_of(view, task, &ports.http_relay).map(|relay| relay.to_string());
    }

    // A container has no relay. Its agent fills in this field once the container is in the ingress network.
    let has_joined_ingress = !ports.relay.is_empty();
    if !has_joined_ingress || !is_serving(view, task) {
        return None;
    }

    let ingress = task
        .networks
        .iter()
        .find(|attachment| attachment.network.as_ref().is_some_and(wire::Network::is_ingress))?;
    let ip = ingress.addresses.iter().find_map(|address| ipv4(address))?;
    Some(ip.to_string())
}

/// Returns the target that each route had when an outdated task was created, so that the task keeps
/// serving on its old ports during an update. The map is empty if the routes are the same.
fn earlier_targets(service: &Service, task: &Task) -> BTreeMap<String, u32> {
    // A task stores only its target ports, and not the routes. These are read from the newest spec with the
    // same ports.
    let has_targets_of_task = |spec: &&ServiceSpec| {
        spec.task.as_ref().is_some_and(|template| template.http_targets == task.spec.http_targets)
    };

    match specs_newest_first(service).find(has_targets_of_task) {
        Some(spec) if spec.http != service.spec.http => {
            spec.http.iter().map(|route| (route.name(), route.target)).collect()
        }
        _ => BTreeMap::new(),
    }
}

/// Returns all specs that a service remembers. The stable spec, which is that of the last completed update, comes last,
/// because it can be older than the whole history.
fn specs_newest_first(service: &Service) -> impl Iterator<Item = &ServiceSpec> {
    let previous = service.previous_spec.as_deref();
    let history = service.history.iter().map(|revision| &*revision.spec);
    let stable = service.stable_spec_copy();

    iter::once(&*service.spec).chain(previous).chain(history).chain(stable)
}
