//! The names in the networks of a machine, and the answer to a question of one of its tasks.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use ipnet::Ipv4Net;
use protocol::{
    docker_api::CONTAINER_PREFIX,
    swarm::{NetworkUpdate, Overlay, OverlayEndpoint, OverlayService, overlay_endpoint::State},
};

use super::{
    container::ENGINE_RESOLVER,
    router::{gateways, reachable_tasks},
};

/// What a task asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Question<'q> {
    /// The addresses of a name, in lower case and without the final dot.
    Name(&'q str),
    /// The name of an address.
    Address(Ipv4Addr),
}

/// What a task gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Addresses(Vec<Ipv4Addr>),
    Name(String),
    NotFound,
    /// The cluster does not have the name, so other name servers are asked.
    Forward(Forwarding),
    /// The client is no task of this machine.
    Refused,
}

/// What the cluster knows about the other name servers of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Forwarding {
    /// The name servers in the task's spec.
    pub(crate) servers: Vec<IpAddr>,
    /// Whether all its overlay networks are internal.
    pub(crate) is_internal: bool,
}

/// The names of all networks of a machine.
#[derive(Debug, Default)]
pub(crate) struct Names {
    /// The networks by their VXLAN ID.
    networks: BTreeMap<u32, NetworkNames>,
    /// The task with each address on this machine.
    clients: BTreeMap<(u32, Ipv4Addr), String>,
    tasks: BTreeMap<String, LocalTask>,
}

#[derive(Debug, Default)]
struct LocalTask {
    networks: Vec<u32>,
    name_servers: Vec<IpAddr>,
    stack: Option<String>,
    names: Vec<String>,
}

impl LocalTask {
    /// Adds the names, the stack and the name servers from the task's endpoint in one network. The
    /// name servers come from the task's spec, so they are taken only once.
    fn add_endpoint(&mut self, network: &Overlay, endpoint: &OverlayEndpoint) {
        self.names.extend_from_slice(&endpoint.names);
        if let Some(stack) = network.services.get(&endpoint.service_id).and_then(stack_of) {
            self.stack = Some(stack);
        }
        if self.name_servers.is_empty() {
            let servers = endpoint.name_servers.iter();
            self.name_servers.extend(servers.flat_map(|server| server.parse::<IpAddr>()));
        }
    }

    /// Whether the question is for one of the task's own names, such as its host name.
    fn is_asking_for_itself(&self, question: Question<'_>) -> bool {
        let Question::Name(asked) = question else { return false };
        self.names.iter().any(|name| name.eq_ignore_ascii_case(asked))
    }

    /// Returns where the task's queries go if the cluster lacks a name: to the name servers in the
    /// task's spec. Servers that lead back to this resolver are left out: the routers of its
    /// networks, and the engine's resolver.
    fn forwarding<'n>(
        &self,
        mut networks: impl Iterator<Item = &'n NetworkNames> + Clone,
    ) -> Forwarding {
        let leads_back = |server: IpAddr| {
            let mut gateways = networks.clone().flat_map(|network| &network.subnets);
            server == ENGINE_RESOLVER || gateways.any(|gateway| gateway.addr() == server)
        };
        let servers =
            self.name_servers.iter().copied().filter(|server| !leads_back(*server)).collect();

        Forwarding { servers, is_internal: networks.all(|network| network.is_internal) }
    }
}

/// The addresses of names in lower case.
type NameTable = BTreeMap<String, Vec<Ipv4Addr>>;

#[derive(Debug, Default)]
struct NetworkNames {
    name: String,
    is_internal: bool,
    subnets: Vec<Ipv4Net>,
    addresses: NameTable,
    /// The names of services again, by their stack.
    of_stacks: BTreeMap<String, NameTable>,
    names: BTreeMap<Ipv4Addr, String>,
}

/// Returns the stack of a service: `shop` for the service `shop_web` with the alias `web`. If
/// several aliases fit, the shortest stack name wins. The stack is derived from these names,
/// because the leader sends no names of stacks.
fn stack_of(service: &OverlayService) -> Option<String> {
    let (name, aliases) = service.names.split_first()?;
    let candidates = aliases.iter().filter_map(|alias| name.strip_suffix(alias)?.strip_suffix('_'));
    candidates.min().map(str::to_owned)
}

/// Orders the tasks that share a host name, such as a task and its replacement. The name leads to
/// those with the first rank.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TaskRank {
    Serving,
    Starting,
    Stopping,
}

impl TaskRank {
    fn of(endpoint: &OverlayEndpoint) -> Self {
        match endpoint.state() {
            State::Serving => Self::Serving,
            State::Routed => Self::Starting,
            State::Draining | State::Drained => Self::Stopping,
        }
    }
}

/// Adds addresses to a name, in lower case because DNS ignores case. A name without addresses gets
/// an entry too, so that queries for it are not forwarded outside the cluster.
fn add_name(table: &mut NameTable, name: &str, addresses: &[Ipv4Addr]) {
    table.entry(name.to_ascii_lowercase()).or_default().extend(addresses);
}

/// A service, and the tasks to which its names lead.
struct NamedService<'n> {
    service: &'n OverlayService,
    tasks: Vec<Ipv4Addr>,
}

impl NamedService<'_> {
    /// Returns its fixed address, lasting address or virtual IP if it has one, and else the addresses of its tasks.
    fn addresses(&self) -> Vec<Ipv4Addr> {
        let address = if self.service.fixed_address != 0 {
            self.service.fixed_address
        } else if self.service.names_lasting_address {
            self.service.lasting_address
        } else {
            self.service.virtual_ip
        };

        if address == 0 { self.tasks.clone() } else { vec![address.into()] }
    }
}

/// Returns the names of services. `tasks.NAME` always leads to tasks. If several services share a name, such as a stopped
/// one and its run with `--use-aliases`, those without tasks count only if none has any.
fn table_of(services: &[&NamedService<'_>]) -> NameTable {
    let mut live = NameTable::new();
    let mut idle = NameTable::new();

    for named in services {
        let table = if named.tasks.is_empty() { &mut idle } else { &mut live };
        for name in &named.service.names {
            add_name(table, name, &named.addresses());
            add_name(table, &format!("tasks.{name}"), &named.tasks);
        }
    }

    idle.extend(live);
    idle
}

impl NetworkNames {
    /// Collects the names of a network. The ingress network has none.
    fn new(network: &Overlay) -> Option<Self> {
        let settings = network.settings.as_ref().filter(|settings| !settings.ingress)?;
        let mut names = Self {
            name: settings.name.to_ascii_lowercase(),
            is_internal: settings.internal,
            subnets: gateways(settings),
            ..Self::default()
        };

        names.add_tasks(network);
        names.add_services(network);
        Some(names)
    }

    /// Adds the names of the tasks. A name that several tasks share leads to the serving tasks, or else the
    /// starting, or else the stopping ones.
    fn add_tasks(&mut self, network: &Overlay) {
        let mut endpoints = Vec::from_iter(network.endpoints.values());
        endpoints.sort_by_key(|endpoint| TaskRank::of(endpoint));

        let mut best_ranks = BTreeMap::new();

        for endpoint in endpoints {
            let address = Ipv4Addr::from(endpoint.address);
            // `self.names` answers reverse lookups, which return only one name.
            if let Some(name) = endpoint.names.first() {
                self.names.insert(address, name.clone());
            }

            let rank = TaskRank::of(endpoint);
            for name in &endpoint.names {
                let best_rank = *best_ranks.entry(name).or_insert(rank);
                if rank == best_rank {
                    add_name(&mut self.addresses, name, &[address]);
                }
            }
        }
    }

    /// Adds the names of the services to the network's table, and again to a table for each stack.
    /// Stacks that share a network may use the same alias, such as `db`, and a task must find the
    /// service of its own stack.
    fn add_services(&mut self, network: &Overlay) {
        let mut reachable = reachable_tasks(network);
        let services = Vec::from_iter(network.services.iter().map(|(id, service)| NamedService {
            service,
            tasks: reachable.remove(id.as_str()).unwrap_or_default(),
        }));

        let mut by_stack = BTreeMap::<_, Vec<_>>::new();
        for named in &services {
            let service = named.service;
            if let Some(stack) = stack_of(service) {
                by_stack.entry(stack).or_default().push(named);
            }

            // A reverse lookup of the virtual IP returns the service's full name, which precedes
            // its aliases.
            if service.virtual_ip != 0
                && let Some(name) = service.names.first()
            {
                self.names.insert(service.virtual_ip.into(), name.clone());
            }
        }

        self.of_stacks.extend(by_stack.into_iter().map(|(stack, own)| (stack, table_of(&own))));

        // A service hides a container with the same host name, once it has an address.
        for (name, addresses) in table_of(&Vec::from_iter(&services)) {
            let known = self.addresses.entry(name).or_default();
            if !addresses.is_empty() {
                *known = addresses;
            }
        }
    }

    /// Answers a question, or returns `None` if it is not about this network. With a stack, only
    /// the names of that stack's services count.
    fn answer(&self, question: Question<'_>, stack: Option<&str>) -> Option<Answer> {
        let table = match stack {
            Some(stack) => self.of_stacks.get(stack)?,
            None => &self.addresses,
        };

        match question {
            Question::Name(name) => {
                // A name may end with the name of the network, as `web.backend` does.
                let short = || name.strip_suffix(&self.name)?.strip_suffix('.');
                let found = table.get(name).or_else(|| table.get(short()?))?;
                let mut addresses = found.clone();
                addresses.sort();
                addresses.dedup();
                Some(if found.is_empty() { Answer::NotFound } else { Answer::Addresses(addresses) })
            }
            Question::Address(address) => {
                self.subnets.iter().find(|subnet| subnet.contains(&address))?;
                let name = self.names.get(&address).map(|name| format!("{name}.{}", self.name));
                Some(name.map_or(Answer::NotFound, Answer::Name))
            }
        }
    }
}

impl Names {
    pub(crate) fn new(state: &NetworkUpdate) -> Self {
        let mut all = Self::default();
        for network in state.networks.values() {
            let (Some(names), Some(settings)) = (NetworkNames::new(network), &network.settings)
            else {
                continue;
            };
            all.networks.insert(settings.vxlan_id, names);

            let local = network.endpoints.iter().filter(|(_, task)| task.host == state.host);
            for (id, endpoint) in local {
                // A container of `docker run` has one attachment task for each network, whose
                // service ID is `container:NAME`. They count as one task, so that the container
                // finds the names of all its networks.
                let id =
                    endpoint.service_id.strip_prefix(CONTAINER_PREFIX).unwrap_or(id).to_owned();
                all.clients.insert((settings.vxlan_id, endpoint.address.into()), id.clone());
                let task = all.tasks.entry(id).or_default();
                task.networks.push(settings.vxlan_id);
                task.add_endpoint(network, endpoint);
            }
        }
        all
    }

    /// Answers a question of the task that has the address `client` in the network `vxlan_id`. The
    /// services of the task's own stack come first, and the network of the query precedes the
    /// task's other networks.
    pub(crate) fn answer(&self, vxlan_id: u32, client: Ipv4Addr, question: Question<'_>) -> Answer {
        let Some(task) = self.clients.get(&(vxlan_id, client)).map(|id| &self.tasks[id]) else {
            return Answer::Refused;
        };
        let networks =
            || [&vxlan_id].into_iter().chain(&task.networks).map(|id| &self.networks[id]);
        let find = |stack| {
            let answers = networks().filter_map(|network| network.answer(question, stack));
            // A network with an address for the name wins over one that only knows the name.
            answers.min_by_key(|answer| *answer == Answer::NotFound)
        };

        if let Some(stack) = task.stack.as_deref()
            && let Some(answer) = find(Some(stack))
        {
            // A container can have the name of its service as its host name, and ask before it
            // serves. It then finds itself among the names of all tasks.
            let needs_own_address =
                answer == Answer::NotFound && task.is_asking_for_itself(question);
            if !needs_own_address {
                return answer;
            }
        }

        find(None).unwrap_or_else(|| Answer::Forward(task.forwarding(networks())))
    }
}
