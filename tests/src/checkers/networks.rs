//! Whenever the store is quiet, every node with a stream from the leader has received the networks that follow
//! from the store. In the end, every kernel has them.

use std::{collections::BTreeSet, net::Ipv4Addr, time::Duration};

use actors::store::View;
use protocol::{
    id::TaskId,
    objects::{Network, Task, TaskState},
    overlay::{DataPath, ipv4},
    swarm::{NetworkUpdate, overlay_endpoint::State},
    wire::{self, node_status, port_config::PublishMode},
};
use tokio::time::{Instant, sleep};

use crate::{
    cluster::Cluster,
    routers::RoutedMachines,
    services::{is_container, is_wanted},
};

/// How long the store has to be unchanged. The broker collects changes for a much shorter time.
const QUIET_FOR: Duration = Duration::from_millis(50);

/// How long the kernels may differ from the store in the end, because services that were held up go on.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

/// What is compared of a network.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum NetworkEntry {
    Settings { mtu: u32, hosts: Vec<u32> },
    Service { id: String, virtual_ip: u32 },
    Endpoint { task: String, host: u32, address: u32, state: Option<State>, ports: Vec<u32> },
}

/// What this checker remembers between two checks.
#[derive(Default)]
pub(crate) struct Networks {
    /// The index of the leader's view, and when it was first seen.
    index: Option<(u64, Instant)>,
    /// The index and the number of streams in the last comparison.
    compared: (u64, usize),
}

impl Networks {
    /// Checks what nodes have received.
    pub(crate) fn check(&mut self, cluster: &Cluster) {
        let Some((store, _)) = cluster.leader() else { return };
        let (view, machines) = (store.view(), cluster.routers.machines());
        self.index.take_if(|(index, _)| *index != view.index());
        let (index, since) = *self.index.get_or_insert((view.index(), Instant::now()));
        let connected = machines.nodes.iter().filter(|(_, router)| {
            router.connected_since(cluster).is_some_and(|since| since.elapsed() >= QUIET_FOR)
        });
        let connected = Vec::from_iter(connected);
        if since.elapsed() < QUIET_FOR || self.compared == (index, connected.len()) {
            return;
        }
        // The streams of a broker that has failed end only when it restarts.
        if cluster.leading().is_some_and(|it| it.borrow().is_backing_off("leader/network-broker")) {
            return;
        }
        self.compared = (index, connected.len());
        for (id, router) in connected {
            let received = router.received().unwrap_or_default();
            let wrong = difference(&view, &machines, &router.path, &received);
            assert_eq!(wrong, None, "networks: {id} has not received what follows from the store");
            cluster.counts.count("check: nodes receive their networks");
        }
    }
}

/// Checks the kernels of a cluster that has converged.
pub(crate) async fn finish(cluster: &Cluster) {
    let began = Instant::now();
    while let Some(wrong) = unfit(cluster) {
        assert!(began.elapsed() < SETTLE_TIMEOUT, "networks: in a quiet cluster, {wrong}");
        sleep(QUIET_FOR).await;
    }
    cluster.counts.count("check: kernels have their networks");
}

fn unfit(cluster: &Cluster) -> Option<String> {
    let (view, machines) = (cluster.newest_view()?, cluster.routers.machines());
    machines.nodes.iter().find_map(|(id, router)| {
        let kernel = machines.kernels.get(&router.path.address).cloned().unwrap_or_default().1;
        Some(format!("{id} {}", difference(&view, &machines, &router.path, &kernel)?))
    })
}

/// Describes an entry that the networks of a node lack, or have too much.
fn difference(
    view: &View,
    machines: &RoutedMachines,
    path: &DataPath,
    found: &NetworkUpdate,
) -> Option<String> {
    // The store says neither how far a drain has come, nor which tasks are withdrawn.
    let compared = |task: &str, state: State| {
        let task = TaskId::from(task);
        let mut stops = machines.nodes.values().filter_map(|router| router.stops.get(&task));
        let state = if state == State::Draining { State::Drained } else { state };
        (!stops.any(|stop| stop.is_withdrawn)).then_some(state)
    };
    let (mut expected, mut actual) = (BTreeSet::new(), BTreeSet::new());
    for network in view.networks() {
        let entries = entries(view, network, path, &compared);
        expected.extend(entries.into_iter().map(|entry| (network.id.as_str(), entry)));
    }
    for (id, network) in &found.networks {
        let settings = network.settings.clone().unwrap_or_default();
        let settings = NetworkEntry::Settings { mtu: settings.mtu, hosts: settings.hosts };
        let services = network.services.iter().map(|(id, service)| NetworkEntry::Service {
            id: id.clone(),
            virtual_ip: service.virtual_ip,
        });
        let endpoints = network.endpoints.iter().map(|(task, endpoint)| NetworkEntry::Endpoint {
            task: task.clone(),
            host: endpoint.host,
            address: endpoint.address,
            state: compared(task, endpoint.state()),
            ports: endpoint.ports.iter().map(|port| port.published).collect(),
        });
        let entries = services.chain(endpoints).chain([settings]);
        actual.extend(entries.map(|entry| (id.as_str(), entry)));
    }
    let (missing, surplus) = (expected.difference(&actual), actual.difference(&expected));
    let (missing, surplus) = (Vec::from_iter(missing), Vec::from_iter(surplus));
    (expected != actual).then(|| format!("lacks {missing:?} and has {surplus:?}"))
}

/// The entries of a network on a machine. It has none without a task in the network, except that all machines
/// which can route have the ingress network while it has any task.
fn entries(
    view: &View,
    network: &Network,
    own: &DataPath,
    compared: &impl Fn(&str, State) -> Option<State>,
) -> Vec<NetworkEntry> {
    let (id, is_ingress) = (network.id.as_str(), network.body.is_ingress());
    let (mut entries, mut is_needed) = (Vec::new(), false);
    let is_live =
        |task: &Task| (TaskState::ASSIGNED..=TaskState::RUNNING).contains(&task.status.state);
    let (mut hosts, mut mtu) = (BTreeSet::new(), u32::MAX);
    for node in view.nodes() {
        let path = node.description.as_deref().and_then(DataPath::of);
        let Some(path) = path.filter(|path| path.obstacle.is_none()) else { continue };
        hosts.extend(is_ingress.then_some(u32::from(path.address)));
        mtu = mtu.min(path.mtu - 50);
        for task in
            view.tasks_on_node(&node.id).filter(|task| is_live(task) && is_container(&task.spec))
        {
            let mut attachments = task.networks.iter();
            let found = attachments.find(|it| it.network.as_ref().is_some_and(|it| it.id == id));
            let Some(attachment) = found else { continue };
            is_needed |= path.address == own.address || is_ingress && own.obstacle.is_none();
            let is_down = node.status.state() == node_status::State::Down;
            entries.push(NetworkEntry::Endpoint {
                task: task.id.to_string(),
                host: path.address.into(),
                address: number(&attachment.addresses[0]),
                state: compared(task.id.as_str(), state(task, is_down)),
                ports: if is_ingress { published_ports(view, task) } else { Vec::new() },
            });
        }
    }
    for service in view.services() {
        if service.task_spec().is_some_and(|spec| spec.networks.iter().any(|it| it.target == id)) {
            let mut addresses = service.endpoint.iter().flat_map(|endpoint| &endpoint.virtual_ips);
            let virtual_ip =
                addresses.find(|it| it.network_id == id).map_or(0, |it| number(&it.addr));
            entries.push(NetworkEntry::Service { id: service.id.to_string(), virtual_ip });
        }
    }
    entries.push(NetworkEntry::Settings { mtu, hosts: Vec::from_iter(hosts) });
    if is_needed { entries } else { Vec::new() }
}

fn state(task: &Task, is_node_down: bool) -> State {
    match (task.status.state == TaskState::RUNNING, is_wanted(task)) {
        (true, _) if is_node_down => State::Routed,
        (true, true) => State::Serving,
        (false, true) => State::Routed,
        (_, false) => State::Drained,
    }
}

/// The ports in ingress mode that both a task and its service have.
fn published_ports(view: &View, task: &Task) -> Vec<u32> {
    let ports = |endpoint: Option<&wire::Endpoint>| {
        let ports = endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        let ports = ports.filter(|port| port.publish_mode() == PublishMode::Ingress);
        Vec::from_iter(ports.map(|port| port.published_port))
    };
    let current = ports(view.service(&task.service_id).and_then(|it| it.endpoint.as_deref()));
    ports(task.endpoint.as_deref()).into_iter().filter(|port| current.contains(port)).collect()
}

fn number(address: &str) -> u32 {
    ipv4(address).unwrap_or(Ipv4Addr::UNSPECIFIED).into()
}
