//! Where the networks and published ports of a service do not work, and why.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use actors_placement::{
    allocator::networks_of_service,
    scheduler::{encrypts_networks, is_engine},
};
use actors_state::store::View;
use protocol::{
    id::{NodeId, ServiceId},
    objects::{Node, Service, Task, TaskState},
    overlay::{DataPath, RELAY_WARNING},
    remedy,
    swarm::{NetworkProblem, OverlayPort},
    wire::{
        node_status::State,
        port_config::{Protocol, PublishMode},
    },
};

use super::entries::{container, has_joined_ingress, ingress_ports};

/// The most sentences in one answer.
const SENTENCES_MAX: usize = 50;

/// How many nodes a sentence names.
const NAMES_MAX: usize = 5;

/// The nodes by what is wrong on them: the texts before and after their names.
type Findings<'v> = BTreeMap<(String, String), BTreeSet<&'v str>>;

/// Returns one sentence for each cause. `problems` returns what a node has reported.
pub(in crate::overlay) fn warnings<'p>(
    view: &View,
    id: &ServiceId,
    problems: impl Fn(&NodeId) -> Option<&'p [NetworkProblem]>,
) -> Vec<String> {
    let Some(service) = view.service(id) else { return Vec::new() };
    let is_container = is_container_service(service);
    let is_published = is_published(service);

    let mut findings = Findings::new();
    if is_container && is_published {
        find_unreached_tasks(view, service, &mut findings);
    }
    if is_container {
        find_missing_routers(view, service, &mut findings);
    }
    find_reported_problems(view, service, problems, &mut findings);

    // The published ports of processes pass through relays, which do not encrypt.
    let bypasses_encryption = !is_container && is_published && encrypts_networks(view);
    let relay_warning = bypasses_encryption.then(|| RELAY_WARNING.to_owned());
    let sentences = findings
        .iter()
        .map(|((before, after), nodes)| format!("{before} on {}{after}", node_list(nodes)));
    limited(relay_warning.into_iter().chain(sentences))
}

fn is_container_service(service: &Service) -> bool {
    service.task_spec().and_then(container).is_some()
}

/// Whether nodes forward outside traffic to a service: it has a port in ingress mode, or is a container with
/// HTTP routes, which proxies reach through the ingress network.
fn is_published(service: &Service) -> bool {
    // The ports are read from the spec, because a service that was just written has no allocated ports yet.
    let mut requested = service.spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    requested.any(|port| port.publish_mode() == PublishMode::Ingress)
        || service.task_spec().is_some_and(|spec| spec.is_proxied_container())
}

/// Finds the problems that concern a service and that all nodes of a machine report.
fn find_reported_problems<'v, 'p>(
    view: &'v View,
    service: &Service,
    problems: impl Fn(&NodeId) -> Option<&'p [NetworkProblem]>,
    findings: &mut Findings<'v>,
) {
    let ports = ingress_ports(service.endpoint.as_deref());
    let is_container = is_container_service(service);

    // Nodes are grouped by machine. Only one node of a machine can open the port of a process, so the failure of the
    // other nodes there is no problem.
    let mut machines = BTreeMap::<_, Vec<_>>::new();
    for node in view.nodes().filter(|node| node.status.state() != State::Down) {
        let path = node.description.as_deref().and_then(DataPath::of);
        if let (Some(path), Some(problems)) = (path, problems(&node.id)) {
            machines.entry(path.address).or_default().push((node, problems));
        }
    }

    for nodes in machines.values() {
        let (node, problems) = nodes[0];
        for problem in problems {
            let is_shared = |(_, others): &(_, &[NetworkProblem])| others.contains(problem);
            if let Some(subject) = subject(view, service, &ports, is_container, problem)
                && nodes.iter().all(is_shared)
            {
                let texts = (subject, format!(": {}", problem.error));
                findings.entry(texts).or_default().insert(name(node));
            }
        }
    }
}

/// Finds the running containers that their published ports do not reach, and the nodes that do not
/// forward the ports to the others.
fn find_unreached_tasks<'v>(view: &'v View, service: &Service, findings: &mut Findings<'v>) {
    let mut add = |before: &str, after: String, node: &'v Node| {
        findings.entry((before.to_owned(), after)).or_default().insert(name(node));
    };

    let mut is_routed = false;
    let mut is_running = false;
    let tasks = view.tasks_of_service(&service.id);
    let tasks = tasks.filter(|task| task.status.state == TaskState::RUNNING);
    for task in tasks.filter(|task| task.desired_state < TaskState::SHUTDOWN) {
        is_running = true;
        is_routed |= has_joined_ingress(task);
        let node = view.node(&task.node_id).filter(|node| !is_engine(node));
        if let Some(node) = node.filter(|_| !has_joined_ingress(task)) {
            let of_host = is_on_host(task)
                .then(|| "they use the network of the host, use mode=host".to_owned());
            let reason = of_host.or_else(|| obstacle(node)).unwrap_or_else(|| {
                format!(
                    "they started outside the ingress network; the next update that replaces \
                     them opens the ports, such as {}",
                    remedy::replace_tasks(service.name())
                )
            });
            add("ports in ingress mode do not reach the tasks", format!(": {reason}"), node);
        }
    }

    let is_encrypted = encrypts_networks(view)
        || view.networks().any(|network| network.body.is_ingress() && network.body.is_encrypted());
    let will_be_routed = !is_running && !view.nodes().any(|node| is_engine(node));
    if is_routed || will_be_routed {
        for (node, reason) in nodes_that_cannot_carry(view, is_encrypted) {
            add("ports in ingress mode do not answer", format!(": {reason}"), node);
        }
    }
}

fn is_on_host(task: &Task) -> bool {
    let networks = task.networks.iter().filter_map(|attachment| attachment.network.as_ref());
    networks.filter_map(|network| network.driver_state.as_ref()).any(|driver| driver.name == "host")
}

/// Finds the nodes that cannot run the router of an overlay network, or cannot encrypt it. They are reported
/// only while a task with such a network waits for a node, because otherwise the scheduler has found other
/// nodes.
fn find_missing_routers<'v>(view: &'v View, service: &Service, findings: &mut Findings<'v>) {
    let attachments = networks_of_service(&service.spec).iter();
    let mut networks =
        attachments.filter_map(|attachment| view.network(&attachment.target.as_str().into()));
    let has_overlay = networks.clone().any(|network| network.body.is_overlay());
    let is_pending = |task: &Arc<Task>| {
        task.status.state == TaskState::PENDING && task.desired_state < TaskState::SHUTDOWN
    };
    if !has_overlay || !view.tasks_of_service(&service.id).any(is_pending) {
        return;
    }

    let is_encrypted =
        encrypts_networks(view) || networks.any(|network| network.body.is_encrypted());
    for (node, reason) in nodes_that_cannot_carry(view, is_encrypted) {
        let texts = ("overlay networks are not available".to_owned(), format!(": {reason}"));
        findings.entry(texts).or_default().insert(name(node));
    }
}

/// Returns the ready `swarmd` nodes that cannot carry a network, each with the reason.
fn nodes_that_cannot_carry(view: &View, is_encrypted: bool) -> Vec<(&Node, String)> {
    let ready = view.nodes().filter(|node| node.status.state() == State::Ready && !is_engine(node));

    let mut unable = Vec::new();
    for node in ready {
        if let Some(reason) = obstacle(node) {
            unable.push((&**node, reason));
        } else if is_encrypted && let Some(reason) = encryption_obstacle(node) {
            unable.push((&**node, reason));
        }
    }
    unable
}

/// Returns why a node that is no Docker engine cannot route containers.
pub fn obstacle(node: &Node) -> Option<String> {
    match node.description.as_deref().and_then(DataPath::of) {
        Some(path) => path.obstacle,
        None if node.description.is_none() => Some("it has not reported yet".to_owned()),
        None => Some("its swarmd has no container network, upgrade it".to_owned()),
    }
}

/// Returns why a node has no WireGuard key, without which it cannot take part in an encrypted network of
/// `swarmd` nodes; `None` if it has one.
pub fn encryption_obstacle(node: &Node) -> Option<String> {
    let reason = match &node.description {
        Some(description) => description.tunnel_key().err()?,
        None => "it has not reported yet",
    };
    Some(format!("it cannot encrypt: {reason}"))
}

/// Returns the start of the warning about a problem that a node has reported, or `None` if the service does
/// not use the port or network with the problem. A process uses no overlay network, so only its ports count.
fn subject(
    view: &View,
    service: &Service,
    ports: &[OverlayPort],
    is_container: bool,
    problem: &NetworkProblem,
) -> Option<String> {
    if let Some(OverlayPort { protocol, published, .. }) = problem.port {
        ports.iter().find(|port| (port.protocol, port.published) == (protocol, published))?;
        let protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
        let protocol = protocols.into_iter().find(|known| known.ip_number() == protocol)?;
        let protocol = protocol.as_str_name().to_lowercase();
        return Some(format!("port {published}/{protocol} has a problem"));
    }
    if !is_container {
        return None;
    }

    let attachments = networks_of_service(&service.spec);
    let concerns_whole_machine = problem.network_id.is_empty();
    if concerns_whole_machine {
        let is_routed = !ports.is_empty() || !attachments.is_empty();
        return is_routed.then(|| "the traffic of containers has a problem".to_owned());
    }

    let network = view.network(&problem.network_id.as_str().into())?;
    let is_attached = attachments.iter().any(|attachment| attachment.target == problem.network_id);
    let carries_its_ports = network.body.is_ingress() && !ports.is_empty();
    (is_attached || carries_its_ports).then(|| format!("network {} has an error", network.name()))
}

/// The hostname of a node, or else its ID.
pub(super) fn name(node: &Node) -> &str {
    if node.hostname().is_empty() { node.id.as_str() } else { node.hostname() }
}

fn node_list(nodes: &BTreeSet<&str>) -> String {
    let named = Vec::from_iter(nodes.iter().copied().take(NAMES_MAX)).join(", ");
    match nodes.len() {
        1 => format!("node {named}"),
        2..=NAMES_MAX => format!("nodes {named}"),
        count => format!("nodes {named} and {} more", count - NAMES_MAX),
    }
}

/// Returns the first sentences, and one more with the number of the others.
pub(super) fn limited(mut sentences: impl Iterator<Item = String>) -> Vec<String> {
    let mut first = Vec::from_iter(sentences.by_ref().take(SENTENCES_MAX));
    let others = sentences.count();
    first.extend((others > 0).then(|| format!("and {others} more")));
    first
}
