//! What a lost node takes with it, and where the services go that are pinned to it. A restore has moved the pins around
//! restored data by then.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use actors_loops::orchestrator::task::is_global;
use actors_placement::{
    bindings::{
        pinned::{PinnedService, services_pinned_to},
        remedies::is_usable,
        users_on,
    },
    project_specs::places_of,
    spec::satisfies_constraints,
};
use actors_state::store::View;
use protocol::{
    finding::{Finding, FindingCode},
    local_volume::is_system_path,
    objects::{Node, Service},
    swarm::{HandoverPlan, HandoverRequest, LostData},
    wire::{ServiceSpec, TaskSpec, node_status::State},
};
use rollout::group::group_of;

use super::{
    backup::{inventory::DataInventory, restore::is_ready},
    refused,
};
use crate::control::Error;

/// Fails if the node is connected, because its services still run there.
pub(crate) fn check_is_lost(view: &View, node: &str) -> Result<(), Error> {
    if node.is_empty() {
        return Err(Error::incomplete());
    }
    if is_ready(view, node) {
        return Err(refused(format!("node {} is up", view.node_name(node))));
    }
    Ok(())
}

pub(crate) fn plan(view: &View, request: &HandoverRequest) -> HandoverPlan {
    let node = &request.node_id;
    let data = lost_data(view, node);

    let tasks = view.tasks_on_node(&node.as_str().into());
    let with_tasks = tasks.filter_map(|task| view.service(&task.service_id));
    let pinned = view.services().filter(|service| service.spec.requires_node(node));
    let mut services =
        BTreeSet::from_iter(with_tasks.chain(pinned).map(|service| service.name().to_owned()));
    services.extend(data.iter().flat_map(|lost| lost.services.clone()));

    HandoverPlan {
        data,
        findings: homeless_services(view, request),
        services: Vec::from_iter(services),
        answering_address: String::new(),
    }
}

/// Returns the address of a lost node, unless an answer from there could be that of another node.
pub(crate) fn own_address(view: &View, node: &str) -> Option<IpAddr> {
    let text = &view.node(&node.into())?.status.addr;
    let address: IpAddr = text.parse().ok()?;

    let is_shared = view
        .nodes()
        .any(|other| other.status.state() == State::Ready && other.status.addr == *text);
    (!is_shared && !address.is_loopback() && !address.is_unspecified()).then_some(address)
}

/// Returns the volumes that are bound to a node, and the paths to which services write there.
pub(crate) fn lost_data(view: &View, node: &str) -> Vec<LostData> {
    let inventory = DataInventory::of(view);
    let entry = |name: String, label: String, users: Vec<Arc<Service>>| LostData {
        name,
        label,
        services: Vec::from_iter(BTreeSet::from_iter(
            users.iter().map(|service| service.name().to_owned()),
        )),
        is_replicated: !users.is_empty()
            && users.iter().all(|service| has_member_with_data(view, &inventory, service, node)),
    };
    let mut data = Vec::new();

    let pinned = services_pinned_to(view, node);
    let groups = inventory.groups.iter().filter(|group| group.node_id == node);
    for saved in groups.flat_map(|group| &group.volumes) {
        let name = &saved.name;

        data.push(if let Some(path) = saved.project_path() {
            let users = pinned.iter().filter(|one| one.sees(name)).map(|one| one.service.clone());
            entry(name.clone(), path.path.clone(), users.collect())
        } else {
            let users = users_on(view, name, node).map(|user| user.service);
            entry(name.clone(), format!("volume {name}"), users.collect())
        });
    }

    for one in &pinned {
        for path in written_paths_outside_project(one) {
            data.push(entry(path.clone(), path.clone(), vec![one.service.clone()]));
        }
    }
    data
}

fn written_paths_outside_project(pinned: &PinnedService) -> impl Iterator<Item = &String> {
    let written = pinned.service.spec.bind_mounts().filter(|mount| !mount.readonly);

    written.map(|mount| &mount.source).filter(|source| {
        !is_system_path(source) && !pinned.paths.iter().any(|path| path.provides(source))
    })
}

/// Whether a service is in a group of which a member has data on a ready node other than `node`. A witness has none.
fn has_member_with_data(
    view: &View,
    inventory: &DataInventory,
    service: &Service,
    node: &str,
) -> bool {
    let Some(group) = group_of(&service.spec) else { return false };
    let is_member = |name: &str| {
        view.service_named(name).is_some_and(|other| group_of(&other.spec) == Some(group))
    };
    let is_data_of_member = |place: &String| {
        let mut uses = inventory.uses.uses.iter();
        uses.any(|one| one.is_written && one.place == *place && is_member(&one.service))
    };

    let elsewhere = inventory.groups.iter().filter(|data| data.node_id != node);
    let surviving = elsewhere.filter(|data| is_ready(view, &data.node_id));
    surviving.flat_map(|data| &data.volumes).any(|volume| is_data_of_member(&volume.name))
}

/// Names the services whose own constraints allow the lost node, but neither another node nor its successor.
fn homeless_services(view: &View, request: &HandoverRequest) -> Vec<Finding> {
    let Some(lost) = view.node(&request.node_id.as_str().into()) else { return Vec::new() };
    let successor = (!request.successor_hostname.is_empty())
        .then(|| imagined_successor(lost, &request.successor_hostname));

    let others = view.nodes().filter(|node| is_usable(node)).map(|node| &**node);
    let others = Vec::from_iter(others.chain(&successor));

    let mut findings = Vec::new();
    for service in view.services().filter(|service| !is_global(service)) {
        let task = without_pin(view, service);
        let has_other_node = others.iter().any(|node| satisfies_constraints(&task, node));

        if satisfies_constraints(&task, lost) && !has_other_node {
            findings.push(describe_homeless(service, &task, lost));
        }
    }
    findings
}

/// Returns a node with the role and the labels of a lost one.
fn imagined_successor(lost: &Node, hostname: &str) -> Node {
    let mut successor = Node { id: "successor".into(), ..lost.clone() };

    let description = successor.description.get_or_insert_default();
    hostname.clone_into(&mut Arc::make_mut(description).hostname);
    successor
}

fn describe_homeless(service: &Service, task: &TaskSpec, lost: &Node) -> Finding {
    let placement = task.placement.clone().unwrap_or_default();
    let statement = if placement.constraints.is_empty() {
        "cannot run, because no other node is active".to_owned()
    } else {
        format!("cannot run, because no other node matches {}", placement.constraints.join(", "))
    };

    FindingCode::ServiceStops.of_service(service.name(), statement).with_remedy(format!(
        "give another server the host name or the labels of {}, or change the constraints with \
         `swarmctl service update --constraint-rm` and in your compose file",
        lost.hostname()
    ))
}

/// Returns the tasks of a service with only the constraints that its user has written.
fn without_pin(view: &View, service: &Service) -> TaskSpec {
    let mut spec = ServiceSpec::clone(&service.spec);
    if spec.required_node().is_some() {
        spec.set_places(places_of(view, service));
        spec.remove_pin();
    }
    spec.task.unwrap_or_default()
}

/// Chooses the next node of a pinned service. Services may call each other on their node, so they stay together: first
/// those of a project, and then all that this handover has moved to `previous`.
pub(crate) fn choose_node(
    view: &View,
    pinned: &PinnedService,
    successor: &str,
    previous: Option<&str>,
) -> Option<String> {
    let task = without_pin(view, &pinned.service);
    let homes = view.project(&pinned.project).unwrap_or_default().homes;

    let suited = view.nodes().filter(|node| is_usable(node) && satisfies_constraints(&task, node));
    let best = suited.min_by_key(|node| {
        let id = node.id.as_str();
        let has_project = homes.values().any(|home| home == id);

        (id != successor, !has_project, Some(id) != previous, view.tasks_on_node(&node.id).count())
    });
    best.map(|node| node.id.to_string())
}
