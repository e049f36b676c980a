//! The networks that the leader derives from the store. The work for a change does not depend on the
//! number of other services and tasks.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Instant,
};

use actors_placement::{canary::gets_traffic, lasting_address, singleton::is_live};
use actors_state::store::{Changes, View};
use protocol::{
    id::{NodeId, ServiceId, TaskId},
    objects::{Task, TaskState},
    swarm::{
        MachineSettings, NetworkReport, Overlay, OverlayEndpoint, OverlaySettings,
        container_restarts::Phase, overlay_endpoint::State,
    },
};

use super::{
    drains::TaskDrains,
    entries::{self, CommonSettings, RoutingNode},
};

/// A version is at least the index of its view, shifted by this number of bits. That leaves room for the
/// updates between two indexes.
const VERSION_SHIFT: u32 = 16;

/// The changes of one refresh, by network. A removed network has an empty entry.
pub(in crate::overlay) type OverlayChanges = BTreeMap<String, Overlay>;

/// The networks as agents have received them, and what may have changed since.
#[derive(Debug, Default)]
pub(in crate::overlay) struct ClusterNetworks {
    pub(super) version: u64,
    pub(super) settings: MachineSettings,
    /// The version in which `settings` last changed.
    pub(super) settings_version: u64,
    pub(super) nodes: BTreeMap<NodeId, RoutingNode>,
    pub(super) networks: BTreeMap<String, CarriedNetwork>,
    /// Those of `networks` that the store no longer has.
    removed: Vec<String>,
    /// The networks in which each service and task has an entry.
    of_service: BTreeMap<ServiceId, Vec<String>>,
    of_task: BTreeMap<TaskId, Vec<String>>,
    /// The tasks that each node stops on its own.
    withdrawn: BTreeMap<NodeId, BTreeSet<TaskId>>,
    drains: TaskDrains,
    /// The network that is being checked, and the number of the check.
    check: Option<(String, u64)>,
    outdated: OutdatedEntries,
}

#[derive(Debug, Default)]
struct OutdatedEntries {
    settings: bool,
    drains: bool,
    nodes: BTreeSet<NodeId>,
    services: BTreeSet<ServiceId>,
    tasks: BTreeSet<TaskId>,
}

/// A network with all its entries.
#[derive(Debug, Default)]
pub(super) struct CarriedNetwork {
    pub(super) overlay: Overlay,
    /// The number of endpoints on each machine that has any.
    endpoint_counts: BTreeMap<u32, usize>,
}

impl CarriedNetwork {
    pub(super) fn is_encrypted(&self) -> bool {
        self.overlay.settings.as_ref().is_some_and(|settings| settings.encrypted)
    }

    /// Whether this network is sent to a node. An encrypted network is not sent to a node without a WireGuard key: that
    /// node could carry the network only in plain text.
    pub(super) fn is_for(&self, node: &RoutingNode) -> bool {
        let can_carry = node.key.is_some() || !self.is_encrypted();
        can_carry && self.is_on(node.host)
    }

    /// Whether a machine needs the network.
    pub(super) fn is_on(&self, host: u32) -> bool {
        self.endpoint_counts.contains_key(&host) || self.other_hosts().binary_search(&host).is_ok()
    }

    /// The machines that need the network without an endpoint. An unused ingress network has none.
    fn other_hosts(&self) -> &[u32] {
        let is_used = |it: &&OverlaySettings| it.check != 0 || !self.overlay.endpoints.is_empty();
        self.overlay.settings.as_ref().filter(is_used).map_or(&[], |settings| &settings.hosts)
    }

    /// Replaces or removes the endpoint of a task. Returns whether that is a change.
    fn set_endpoint(&mut self, task: &str, endpoint: Option<&OverlayEndpoint>) -> bool {
        if self.overlay.endpoints.get(task) == endpoint {
            return false;
        }
        if let Some(old) = self.overlay.endpoints.remove(task) {
            let count = self.endpoint_counts.get_mut(&old.host).expect("every endpoint is counted");
            *count -= 1;
            if *count == 0 {
                self.endpoint_counts.remove(&old.host);
            }
        }
        if let Some(endpoint) = endpoint {
            *self.endpoint_counts.entry(endpoint.host).or_default() += 1;
            self.overlay.endpoints.insert(task.to_owned(), endpoint.clone());
        }
        true
    }
}

impl ClusterNetworks {
    /// Marks what the changes concern.
    pub(in crate::overlay) fn observe(&mut self, view: &View, changes: &Changes) {
        self.outdated.settings |= !changes.networks.is_empty() || !changes.clusters.is_empty();
        for (id, change) in &changes.nodes {
            if change.after.as_deref().and_then(RoutingNode::of).as_ref() != self.nodes.get(id) {
                self.outdated.nodes.insert(id.clone());
            }
        }

        for (id, change) in &changes.services {
            let service = change.after.as_deref();
            let has_entries = service.is_some_and(|service| !entries::services(service).is_empty());
            if has_entries || self.of_service.contains_key(id) {
                self.outdated.services.insert(id.clone());
            }

            // The endpoints of tasks depend on the service's ports, and on which tasks get traffic.
            let affects_tasks = service.is_none()
                || change.may_have_changed(|service| {
                    (&service.endpoint, service.canary_status(), &service.spec.canary)
                });
            if affects_tasks && !self.of_task.is_empty() {
                self.mark_tasks(view, view.tasks_of_service(id).map(|task| &**task));
            }
        }

        let changed_tasks = changes.tasks.values().filter_map(|change| change.latest());
        self.mark_tasks(view, changed_tasks.map(|task| &**task));
    }

    /// Marks everything.
    pub(in crate::overlay) fn resync(&mut self, view: &View) {
        self.outdated.settings = true;
        self.outdated.nodes.extend(view.nodes().map(|node| node.id.clone()));
        self.outdated.nodes.extend(self.nodes.keys().cloned());
        self.outdated.services.extend(view.services().map(|service| service.id.clone()));
        self.outdated.services.extend(self.of_service.keys().cloned());
        self.outdated.tasks.extend(self.of_task.keys().cloned());
    }

    fn mark_tasks<'t>(&mut self, view: &View, tasks: impl Iterator<Item = &'t Task>) {
        let is_concerned = |task: &&Task| {
            !task.networks.is_empty()
                && (self.nodes.contains_key(&task.node_id) && is_live(task)
                    || self.of_task.contains_key(&task.id))
        };
        for task in tasks.filter(is_concerned) {
            self.outdated.tasks.insert(task.id.clone());

            // The address of the task may pass to another one.
            let claimants = lasting_address::claimants(view, task);
            self.outdated.tasks.extend(claimants.iter().map(|claimant| claimant.id.clone()));
        }
    }

    /// Records what a node has applied, and which of its tasks it stops on its own.
    pub(in crate::overlay) fn record_report(&mut self, id: &NodeId, report: &NetworkReport) {
        let Some(node) = self.nodes.get(id) else { return };
        self.outdated.drains |= self.drains.record_applied(node.host, report.applied);
        let tasks = report.withdrawn_tasks.iter().map(|task| TaskId::from(task.as_str()));
        let tasks = BTreeSet::from_iter(tasks.filter(|task| self.of_task.contains_key(task)));
        let known = self.withdrawn.remove(id).unwrap_or_default();
        self.outdated.tasks.extend(tasks.symmetric_difference(&known).cloned());
        if !tasks.is_empty() {
            self.withdrawn.insert(id.clone(), tasks);
        }
    }

    /// Sets the network that all machines carry for a check, with the number of the check.
    pub(in crate::overlay) fn set_check(&mut self, check: Option<(String, u64)>) {
        (self.check, self.outdated.settings) = (check, true);
    }

    /// Whether anything is marked.
    pub(in crate::overlay) fn is_outdated(&self) -> bool {
        let OutdatedEntries { settings, drains, nodes, services, tasks } = &self.outdated;
        *settings || *drains || !nodes.is_empty() || !services.is_empty() || !tasks.is_empty()
    }

    /// When the next refresh is due without a mark.
    pub(in crate::overlay) fn next_deadline(&self) -> Option<Instant> {
        self.drains.next_deadline()
    }

    /// Derives what is marked, as a new version.
    pub(in crate::overlay) fn refresh(&mut self, view: &View, now: Instant) -> OverlayChanges {
        self.version = (self.version + 1).max(view.index() << VERSION_SHIFT);
        for id in mem::take(&mut self.outdated.nodes) {
            let was_routing = self.nodes.contains_key(&id);
            match view.node(&id).and_then(|node| RoutingNode::of(node)) {
                Some(node) => drop(self.nodes.insert(id.clone(), node)),
                None => drop((self.nodes.remove(&id), self.withdrawn.remove(&id))),
            }
            if was_routing || self.nodes.contains_key(&id) {
                self.mark_tasks(view, view.tasks_on_node(&id).map(|task| &**task));
            }
            self.outdated.settings = true;
        }
        let mut changes = OverlayChanges::new();
        if self.outdated.settings {
            self.refresh_settings(view, &mut changes);
        }
        let OutdatedEntries { services, mut tasks, .. } = mem::take(&mut self.outdated);
        for id in services {
            self.refresh_service(view, id, &mut changes);
        }
        tasks.extend(self.drains.complete(now));
        tasks.retain(|id| self.refresh_task(view, id, &mut changes));
        let is_unused = |id: &String| self.networks[id].overlay.endpoints.is_empty();
        self.outdated.settings = self.removed.iter().any(is_unused);
        if !tasks.is_empty() {
            let hosts = self.hosts_of(&tasks);
            self.drains.begin(Vec::from_iter(tasks), hosts, self.version, now);
        }
        changes
    }

    /// Derives the settings of all networks and machines again, and adds the differences to
    /// `changes`.
    fn refresh_settings(&mut self, view: &View, changes: &mut OverlayChanges) {
        let common = CommonSettings::of(view, self.nodes.values());
        let mut before = mem::take(&mut self.networks);
        for network in view.networks() {
            let id = network.id.to_string();
            let check = self.check.as_ref().filter(|(checked, _)| *checked == id);
            let settings = common.for_network(network, check.map_or(0, |(_, number)| *number));
            if settings.is_none() {
                continue;
            }
            let mut carried = before.remove(&id).unwrap_or_else(|| {
                // A service can be written before its network is allocated.
                let users = self.of_service.iter().filter(|(_, networks)| networks.contains(&id));
                self.outdated.services.extend(users.map(|(service, _)| service.clone()));
                CarriedNetwork::default()
            });
            if carried.overlay.settings != settings {
                carried.overlay.settings.clone_from(&settings);
                changes.entry(id.clone()).or_default().settings = settings;
            }
            self.networks.insert(id, carried);
        }

        // The tasks of a removed network keep it while they stop, unless another one needs its VXLAN ID.
        let vxlan_id =
            |network: &CarriedNetwork| network.overlay.settings.as_ref().map(|it| it.vxlan_id);
        let used = BTreeSet::from_iter(self.networks.values().map(vxlan_id));
        self.removed.clear();
        for (id, network) in before {
            if network.overlay.endpoints.is_empty() || used.contains(&vxlan_id(&network)) {
                changes.insert(id, Overlay::default());
            } else {
                self.removed.push(id.clone());
                self.networks.insert(id, network);
            }
        }

        self.set_machine_settings(common.machines);
    }

    /// Stores the settings that all machines share, and notes the version of a change so that nodes are sent
    /// it. WireGuard keys are left out while no network is encrypted, so that a new key then causes no
    /// update.
    fn set_machine_settings(&mut self, mut settings: MachineSettings) {
        if !self.networks.values().any(CarriedNetwork::is_encrypted) {
            settings.public_keys.clear();
        }

        if settings != self.settings {
            self.settings = settings;
            self.settings_version = self.version;
        }
    }

    fn refresh_service(&mut self, view: &View, id: ServiceId, changes: &mut OverlayChanges) {
        let entries = view.service(&id).map(|service| entries::services(service));
        let (entries, key) = (entries.unwrap_or_default(), id.to_string());
        let before = self.of_service.remove(&id).unwrap_or_default();
        for network_id in before.iter().chain(entries.keys()) {
            let Some(network) = self.networks.get_mut(network_id) else { continue };
            let entry = entries.get(network_id);
            if network.overlay.services.get(&key) == entry {
                continue;
            }
            let change = changes.entry(network_id.clone()).or_default();
            if let Some(entry) = entry {
                network.overlay.services.insert(key.clone(), entry.clone());
                change.services.insert(key.clone(), entry.clone());
            } else {
                network.overlay.services.remove(&key);
                change.removed_services.push(key.clone());
            }
        }
        if !entries.is_empty() {
            self.of_service.insert(id, entries.into_keys().collect());
        }
    }

    /// Derives the endpoints of a task again, and adds the differences to `changes`. Returns
    /// whether the drain of the task begins.
    fn refresh_task(&mut self, view: &View, id: &TaskId, changes: &mut OverlayChanges) -> bool {
        let task = view
            .task(id)
            .filter(|task| is_live(task) && !lasting_address::is_held_by_other(view, task));
        let mut endpoints = BTreeMap::new();
        let mut is_draining = false;
        if let Some(task) = task
            && let Some(&node) = self.nodes.get(&task.node_id)
        {
            if task.restarts().is_some() && !self.is_stopping(task) {
                self.drains.cancel(id);
            }
            let restart_state = state_in_restart(task, node);
            let state = restart_state.unwrap_or_else(|| self.state_of(task, node));
            is_draining = state == State::Draining && restart_state.is_none();

            // A canary update can withhold traffic from a running task. Nodes are told that the task drains, so it
            // keeps its connections and gets no new ones. The leader begins no real drain, because the task may have to
            // serve again.
            let stands_by = state == State::Serving && !gets_traffic(view, task);
            let state_for_nodes = if stands_by { State::Draining } else { state };
            endpoints = entries::endpoints(view, task, node, state_for_nodes);
        }

        let before = self.of_task.remove(id).unwrap_or_default();
        for network_id in before.iter().chain(endpoints.keys()) {
            let Some(network) = self.networks.get_mut(network_id) else { continue };
            let endpoint = endpoints.get(network_id);
            if network.set_endpoint(id.as_str(), endpoint) {
                let change = changes.entry(network_id.clone()).or_default();
                match endpoint {
                    Some(new) => drop(change.endpoints.insert(id.to_string(), new.clone())),
                    None => change.removed_endpoints.push(id.to_string()),
                }
            }
        }

        if endpoints.is_empty() {
            self.drains.forget(id);
            return false;
        }
        self.of_task.insert(id.clone(), endpoints.into_keys().collect());
        is_draining && self.drains.is_drained(id).is_none()
    }

    fn is_stopping(&self, task: &Task) -> bool {
        let withdrawn = self.withdrawn.get(&task.node_id);
        task.desired_state >= TaskState::SHUTDOWN
            || withdrawn.is_some_and(|tasks| tasks.contains(&task.id))
    }

    fn state_of(&self, task: &Task, node: RoutingNode) -> State {
        let is_stopping = self.is_stopping(task);
        let is_running = task.status.state == TaskState::RUNNING;
        match self.drains.is_drained(&task.id) {
            // It has never been in a pool.
            _ if is_stopping && !is_running => State::Drained,
            _ if !is_running || node.is_down => State::Routed,
            Some(true) => State::Drained,
            Some(false) => State::Draining,
            None if is_stopping => State::Draining,
            None => State::Serving,
        }
    }

    /// Returns the machines that carry a network of one of the tasks and are not down.
    fn hosts_of(&self, tasks: &BTreeSet<TaskId>) -> BTreeSet<u32> {
        let ids = BTreeSet::from_iter(tasks.iter().flat_map(|task| &self.of_task[task]));
        let networks: Vec<_> = ids.into_iter().filter_map(|id| self.networks.get(id)).collect();
        let hosts = self.nodes.values().filter(|node| !node.is_down).map(|node| node.host);
        hosts.filter(|host| networks.iter().any(|network| network.is_on(*host))).collect()
    }
}

/// Returns the state of a task that its node restarts. The change to `Routed` ends the connections of the last run, and
/// `Draining` keeps those that peers open before the next run is ready.
fn state_in_restart(task: &Task, node: RoutingNode) -> Option<State> {
    if node.is_down || task.desired_state >= TaskState::SHUTDOWN {
        return None;
    }

    match task.restarts()?.phase() {
        Phase::Ready => None,
        Phase::Waiting => Some(State::Routed),
        Phase::Started => Some(State::Draining),
    }
}
