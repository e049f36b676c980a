//! What proxies learn of a service: its routes, and the tasks that take requests.
//!
//! *Canaries* are tasks that try a new spec beside the old tasks; the service is *on trial* meanwhile. A *target* is
//! the port of a task to which a route leads.

use std::{cell::LazyCell, collections::BTreeMap, iter, ptr};

use actors_runtime::environment::stable_hash;
use actors_state::store::View;
use prost::Message;
use protocol::{
    http::passwords,
    objects::{Secret, Service, Task, TaskState},
    overlay::ipv4,
    swarm::{HttpRoute, HttpService, HttpTask},
    wire::{self, ContainerSpec, ServiceSpec, node_status::State},
    workload::{RolloutPhase, TaskRole},
};

use super::certificates::newest_secrets;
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
        version: version(service, service.spec.container()),
        lost_tasks: lost_tasks(view, service),
        password_files: password_files(view, service),
    }
}

/// Returns a number that is equal for the tasks of a service that run the same program. New credentials for a registry
/// replace no task, so they do not count. Visitors get the number in a cookie; the service's ID keeps them from
/// guessing the rest of the spec by it.
fn version(service: &Service, container: Option<&ContainerSpec>) -> u64 {
    let container = ContainerSpec { pull_options: None, ..container.cloned().unwrap_or_default() };
    stable_hash((service.id.as_str(), container.encode_to_vec()))
}

/// Returns the IDs of the tasks that were running when their node went down.
fn lost_tasks(view: &View, service: &Service) -> Vec<String> {
    let is_lost = |task: &Task| {
        let is_down =
            view.node(&task.node_id).is_none_or(|node| node.status.state() == State::Down);
        is_down && task.status.state == TaskState::RUNNING
    };
    let tasks = view.tasks_of_service(&service.id);
    tasks.filter(|task| is_lost(task)).map(|task| task.id.to_string()).collect()
}

/// Returns the htpasswd files of a service's routes. A route whose file is missing lets no one in.
fn password_files(view: &View, service: &Service) -> BTreeMap<String, String> {
    let secrets = LazyCell::new(|| newest_secrets(view));

    let names = service.spec.http.iter().filter_map(HttpRoute::password_secret);
    names
        .filter_map(|name| Some((name.to_owned(), password_file(secrets.get(name).copied()).ok()?)))
        .collect()
}

/// Returns the data of a secret if it is an htpasswd file, so that a route sends no other secret to the proxies. The error
/// completes a sentence about the secret.
pub fn password_file(secret: Option<&Secret>) -> Result<String, String> {
    let spec = secret.and_then(|secret| secret.body.spec.as_ref());
    let data =
        &spec.ok_or("does not exist: create it from the output of `htpasswd -nB USER`")?.data;

    passwords::read_file(data)?;
    Ok(String::from_utf8_lossy(data).into_owned())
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
    // Most tasks share their spec, which is then hashed once.
    let mut versions = BTreeMap::new();
    for task in view.tasks_of_service(&service.id) {
        let Some(address) = serving_address(view, task) else { continue };
        let container = task.spec.container();
        let known = versions.entry(container.map(ptr::from_ref));
        let earlier = earlier_routes(service, task);
        let entry = HttpTask {
            address,
            targets: task.spec.http_targets.clone(),
            earlier_targets: earlier.iter().map(|route| (route.name(), route.target)).collect(),
            earlier_tls_targets: earlier
                .iter()
                .filter(|route| route.task_tls)
                .map(|route| route.target)
                .collect(),
            is_canary: service.role_of(task) == TaskRole::Canary,
            version: *known.or_insert_with(|| version(service, container)),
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

/// Returns the routes with which an outdated task was created, so that the task keeps
/// serving on its old ports during an update. The list is empty if the routes are the same.
fn earlier_routes<'s>(service: &'s Service, task: &Task) -> Vec<&'s HttpRoute> {
    // A task stores only its target ports, and not the routes. These are read from the newest spec with the
    // same ports.
    let has_targets_of_task = |spec: &&ServiceSpec| {
        spec.task.as_ref().is_some_and(|template| template.http_targets == task.spec.http_targets)
    };

    match specs_newest_first(service).find(has_targets_of_task) {
        Some(spec) if spec.http != service.spec.http => {
            spec.http.iter().filter(|route| !route.is_redirect()).collect()
        }
        _ => Vec::new(),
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
