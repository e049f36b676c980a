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

use super::{container::ENGINE_RESOLVER, router::gateways};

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
    /// The cluster does not have it.
    Forward(Forwarding),
    /// The client is no task of this machine.
    Refused,
}

/// What the cluster knows about the other name servers of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Forwarding {
    /// Those of its spec.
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

#[derive(Debug, Default)]
struct NetworkNames {
    name: String,
    is_internal: bool,
    subnets: Vec<Ipv4Net>,
    addresses: BTreeMap<String, Vec<Ipv4Addr>>,
    /// The names of services again, by their stack.
    of_stacks: BTreeMap<String, BTreeMap<String, Vec<Ipv4Addr>>>,
    names: BTreeMap<Ipv4Addr, String>,
}

/// The stack of a service that is called `STACK_KEY` and has the alias `KEY`. Every leader sends these names.
fn stack_of(service: &OverlayService) -> Option<String> {
    let (name, aliases) = service.names.split_first()?;
    aliases
        .iter()
        .filter_map(|alias| name.strip_suffix(alias)?.strip_suffix('_'))
        .min()
        .map(str::to_owned)
}

impl NetworkNames {
    fn new(network: &Overlay) -> Option<Self> {
        let settings = network.settings.as_ref().filter(|settings| !settings.ingress)?;
        let mut names = BTreeMap::new();
        let (mut of_tasks, mut of_services) = (BTreeMap::new(), BTreeMap::new());
        let mut of_stacks = BTreeMap::new();
        let mut serving = BTreeMap::<&str, Vec<Ipv4Addr>>::new();
        let add = |table: &mut BTreeMap<_, Vec<_>>, name: &str, addresses: &[Ipv4Addr]| {
            table.entry(name.to_ascii_lowercase()).or_default().extend(addresses);
        };
        // A host name that a task shares with its replacement leads to the one that serves, or else will.
        let rank =
            |it: &OverlayEndpoint| (it.state() != State::Serving, it.state() != State::Routed);
        let (mut endpoints, mut ranks) =
            (Vec::from_iter(network.endpoints.values()), BTreeMap::new());
        endpoints.sort_by_key(|endpoint| rank(endpoint));
        for endpoint in endpoints {
            let address = Ipv4Addr::from(endpoint.address);
            names.extend(endpoint.names.first().map(|name| (address, name.clone())));
            for name in &endpoint.names {
                if *ranks.entry(name).or_insert(rank(endpoint)) == rank(endpoint) {
                    add(&mut of_tasks, name, &[address]);
                }
            }
            if endpoint.state() == State::Serving {
                serving.entry(&endpoint.service_id).or_default().push(address);
            }
        }
        for (id, service) in &network.services {
            let tasks = serving.remove(id.as_str()).unwrap_or_default();
            let virtual_ip =
                Vec::from_iter((service.virtual_ip != 0).then(|| service.virtual_ip.into()));
            names.extend(virtual_ip.iter().copied().zip(service.names.first().cloned()));
            let of_stack = stack_of(service).map(|stack| of_stacks.entry(stack).or_default());
            for table in of_stack.into_iter().chain([&mut of_services]) {
                for name in &service.names {
                    add(table, name, if virtual_ip.is_empty() { &tasks } else { &virtual_ip });
                    add(table, &format!("tasks.{name}"), &tasks);
                }
            }
        }
        // A service hides a container with the same host name, once it has an address.
        for (name, addresses) in of_services {
            let known: &mut Vec<_> = of_tasks.entry(name).or_default();
            if !addresses.is_empty() {
                *known = addresses;
            }
        }
        Some(Self {
            name: settings.name.to_ascii_lowercase(),
            is_internal: settings.internal,
            subnets: gateways(settings),
            addresses: of_tasks,
            of_stacks,
            names,
        })
    }

    /// With a stack, only the names of its services count.
    fn answer(&self, question: Question<'_>, stack: Option<&str>) -> Option<Answer> {
        let table = stack.map_or(Some(&self.addresses), |stack| self.of_stacks.get(stack))?;
        match question {
            Question::Name(name) => {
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
            for (id, endpoint) in network.endpoints.iter().filter(|(_, it)| it.host == state.host) {
                let id =
                    endpoint.service_id.strip_prefix(CONTAINER_PREFIX).unwrap_or(id).to_owned();
                all.clients.insert((settings.vxlan_id, endpoint.address.into()), id.clone());
                let task = all.tasks.entry(id).or_default();
                task.networks.push(settings.vxlan_id);
                task.stack = network
                    .services
                    .get(&endpoint.service_id)
                    .and_then(stack_of)
                    .or(task.stack.take());
                task.names.extend_from_slice(&endpoint.names);
                if task.name_servers.is_empty() {
                    task.name_servers
                        .extend(endpoint.name_servers.iter().flat_map(|it| it.parse::<IpAddr>()));
                }
            }
        }
        all
    }

    /// Answers the client with an address in a network. Its own stack comes first, and its other networks follow that one.
    pub(crate) fn answer(&self, vxlan_id: u32, client: Ipv4Addr, question: Question<'_>) -> Answer {
        let Some(task) = self.clients.get(&(vxlan_id, client)).map(|id| &self.tasks[id]) else {
            return Answer::Refused;
        };
        let networks =
            || [&vxlan_id].into_iter().chain(&task.networks).map(|id| &self.networks[id]);
        let find = |stack| {
            let answers = networks().filter_map(|network| network.answer(question, stack));
            answers.min_by_key(|answer| *answer == Answer::NotFound)
        };
        let own = task.stack.as_deref().and_then(|stack| find(Some(stack)));
        // A container can have the name of its service as its host name, and ask before it serves.
        let is_itself = matches!(question, Question::Name(name) if task.names.iter().any(|it| it.eq_ignore_ascii_case(name)));
        match own.filter(|answer| *answer != Answer::NotFound || !is_itself).or_else(|| find(None))
        {
            Some(answer) => answer,
            None => {
                // These lead back here.
                let own = networks()
                    .flat_map(|it| &it.subnets)
                    .map(Ipv4Net::addr)
                    .chain([ENGINE_RESOLVER]);
                let servers =
                    task.name_servers.iter().filter(|server| own.clone().all(|it| it != **server));
                let is_internal = networks().all(|network| network.is_internal);
                Answer::Forward(Forwarding { servers: servers.copied().collect(), is_internal })
            }
        }
    }
}
