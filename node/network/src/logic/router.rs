//! The links, routes and pools of one router. The module also tells whether a service has no
//! serving task left, which ends the wait of its stopping tasks.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use ipnet::Ipv4Net;
use protocol::{
    http::proxy_address,
    swarm::{Overlay, OverlayEndpoint, OverlayPort, OverlaySettings, overlay_endpoint::State},
};

use super::passages::{Entrance, WayOut};

/// The ends of the link between the host and its ingress router.
pub(crate) const HOST_SIDE: Ipv4Addr = Ipv4Addr::new(169, 254, 77, 1);
pub(crate) const ROUTER_SIDE: Ipv4Addr = Ipv4Addr::new(169, 254, 77, 2);

/// The routing table of the kernel that has the usual routes.
pub(crate) const MAIN_TABLE: u32 = 254;

/// The table for replies through a peer is this number plus that of the peer.
const PEER_TABLES: u32 = 1000;

/// The mark of the replies that leave through the entrance, and their routing table.
pub(crate) const REPLY_MARK: u32 = 2;
const ENTRANCE_TABLE: u32 = 100;

/// The number of each machine that shares the ingress network, from 1. It marks the connections that arrive
/// through that machine.
pub(crate) type PeerNumbers = BTreeMap<u32, u32>;

/// What the links of a router depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RouterSettings {
    pub(crate) vxlan_id: u32,
    pub(crate) port: u16,
    pub(crate) mtu: u32,
    /// The data path address of this machine.
    pub(crate) host: Ipv4Addr,
    /// The address of the router in each subnet.
    pub(crate) gateways: Vec<Ipv4Net>,
    pub(crate) is_ingress: bool,
    pub(crate) is_encrypted: bool,
    /// `None` in an internal network, in the ingress network, and until the gateway bridge has an address.
    pub(crate) way_out: Option<WayOut>,
}

/// An entry of the routing, neighbour or forwarding tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RoutingEntry {
    /// The machine to which frames for the MAC address of a peer are sent.
    Forwarding(Ipv4Addr),
    /// The MAC address for the tunnel address of a peer.
    Neighbour(Ipv4Addr),
    Route {
        table: u32,
        destination: Ipv4Net,
        via: Ipv4Addr,
    },
    /// Packets with a mark use a table.
    Rule {
        mark: u32,
        table: u32,
    },
}

/// Where clients reach a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Frontend {
    VirtualIp(Ipv4Addr),
    Port(PublishedPort),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PublishedPort {
    pub(crate) protocol: u8,
    pub(crate) number: u16,
}

impl PublishedPort {
    pub(crate) fn of(port: &OverlayPort) -> Option<Self> {
        let number = u16::try_from(port.published).ok().filter(|number| *number != 0)?;
        Some(Self { protocol: port.protocol.try_into().ok()?, number })
    }
}

/// A task that gets connections. Behind a virtual IP it has no port.
pub(crate) type Backend = (Ipv4Addr, u16);

/// Everything that a router contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RouterPlan {
    pub(crate) settings: RouterSettings,
    /// The other machines. Only the ingress network numbers them.
    pub(crate) peers: BTreeMap<Ipv4Addr, u32>,
    /// The tasks on this machine.
    pub(crate) local: BTreeSet<Ipv4Addr>,
    /// The other tasks, each with its machine.
    pub(crate) remote: BTreeMap<Ipv4Addr, Ipv4Addr>,
    /// The tasks that are about to stop, and still answer.
    pub(crate) draining: BTreeSet<Ipv4Addr>,
    /// The tasks that serve or drain. The others have yet to start, or their node is down.
    pub(crate) running: BTreeSet<Ipv4Addr>,
    pub(crate) pools: BTreeMap<Frontend, Vec<Backend>>,
    /// The ports of local tasks that other machines may reach in the ingress network, with the protocol.
    pub(crate) targets: BTreeSet<(Backend, u8)>,
    /// The tasks to which the proxy of this machine may connect, by their proxy address and port.
    pub(crate) proxied: BTreeMap<Backend, Ipv4Addr>,
    /// The link from the ingress router, while a task needs it.
    pub(crate) entrance: Option<Entrance>,
    /// The addresses of the tasks that need it, by their addresses in the ingress network.
    pub(crate) entering: BTreeMap<Ipv4Addr, Ipv4Addr>,
    /// The local tasks that the ingress router reaches through another router, each with the address of that router.
    pub(crate) behind_entrances: BTreeMap<Ipv4Addr, Ipv4Addr>,
}

/// The address of a machine on the tunnel. It lies in 240.0.0.0/4, which no client and no subnet uses.
pub(crate) fn tunnel_address(host: Ipv4Addr) -> Ipv4Addr {
    (host.to_bits() | 0xf000_0000).into()
}

/// The MAC address of a machine on the tunnel.
pub(crate) fn mac_address(host: Ipv4Addr) -> [u8; 6] {
    let [a, b, c, d] = host.octets();
    [0x02, 0x53, a, b, c, d]
}

/// The address of the router in each subnet of a network.
pub(crate) fn gateways(settings: &OverlaySettings) -> Vec<Ipv4Net> {
    let subnets = settings.subnets.iter();
    let gateways = subnets.map(|it| Ipv4Net::new(it.gateway.into(), it.prefix_length as u8));
    gateways.flatten().collect()
}

/// Keeps the numbers of the machines that stay, and gives new ones the lowest free numbers.
pub(crate) fn peer_numbers(before: &PeerNumbers, ingress: Option<&Overlay>) -> PeerNumbers {
    let hosts = BTreeSet::from_iter(ingress.into_iter().flat_map(hosts));
    let mut numbers = before.clone();
    numbers.retain(|host, _| hosts.contains(host));
    // Connections may still have the number of a machine that has just left.
    let used = BTreeSet::from_iter(before.values());
    let free = (1..).filter(|number| !used.contains(number));
    numbers.extend(hosts.into_iter().filter(|host| !before.contains_key(host)).zip(free));
    numbers
}

fn hosts(network: &Overlay) -> impl Iterator<Item = u32> {
    let listed = network.settings.iter().flat_map(|settings| &settings.hosts).copied();
    listed.chain(network.endpoints.values().map(|endpoint| endpoint.host))
}

impl RouterPlan {
    /// Returns the router of a network on the machine with the address `host`, as yet without its passages.
    pub(crate) fn new(network: &Overlay, host: u32, numbers: &PeerNumbers) -> Option<Self> {
        let given = network.settings.as_ref()?;
        let settings = RouterSettings {
            vxlan_id: given.vxlan_id,
            port: given.port.try_into().ok()?,
            mtu: given.mtu,
            host: host.into(),
            gateways: gateways(given),
            is_ingress: given.ingress,
            is_encrypted: given.encrypted,
            way_out: None,
        };
        let number = |peer| numbers.get(&peer).copied().filter(|_| given.ingress).unwrap_or(0);
        let peers = hosts(network).filter(|peer| *peer != host);
        let mut plan = Self {
            settings,
            peers: peers.map(|peer| (peer.into(), number(peer))).collect(),
            local: BTreeSet::new(),
            remote: BTreeMap::new(),
            draining: BTreeSet::new(),
            running: BTreeSet::new(),
            pools: BTreeMap::new(),
            targets: BTreeSet::new(),
            proxied: BTreeMap::new(),
            entrance: None,
            entering: BTreeMap::new(),
            behind_entrances: BTreeMap::new(),
        };

        for endpoint in network.endpoints.values() {
            let (address, is_local) = (Ipv4Addr::from(endpoint.address), endpoint.host == host);
            if is_local {
                plan.local.insert(address);
            } else {
                plan.remote.insert(address, endpoint.host.into());
            }
            if matches!(endpoint.state(), State::Draining | State::Drained) {
                plan.draining.insert(address);
            }
            if endpoint.state() != State::Routed {
                plan.running.insert(address);
            }

            plan.add_http_targets(endpoint);
            let ports = endpoint.ports.iter().filter_map(|port| {
                Some((Frontend::Port(PublishedPort::of(port)?), port.target.try_into().ok()?))
            });
            for (frontend, target) in ports {
                let pool = plan.pools.entry(frontend).or_default();
                pool.extend((endpoint.state() == State::Serving).then_some((address, target)));
                if let (Frontend::Port(port), true) = (frontend, is_local) {
                    plan.targets.insert(((address, target), port.protocol));
                }
            }
        }

        plan.add_virtual_ips(network);
        Some(plan)
    }

    /// Adds the pools of the services. A lasting address has one too, unless its holder takes connections itself.
    fn add_virtual_ips(&mut self, network: &Overlay) {
        let mut reachable = reachable_tasks(network);
        let started = network.endpoints.values().filter(|endpoint| endpoint.is_fallback);
        let started = BTreeSet::from_iter(started.map(|endpoint| Ipv4Addr::from(endpoint.address)));

        for (id, service) in &network.services {
            let tasks = reachable.remove(id.as_str()).unwrap_or_default();
            let pool = Vec::from_iter(tasks.iter().map(|address| (*address, 0)));

            let lasting = Ipv4Addr::from(service.lasting_address);
            if !lasting.is_unspecified() && !started.contains(&lasting) && !tasks.contains(&lasting)
            {
                self.pools.insert(Frontend::VirtualIp(lasting), pool.clone());
            }
            if service.virtual_ip != 0 {
                self.pools.insert(Frontend::VirtualIp(service.virtual_ip.into()), pool);
            }
        }
    }

    /// Whether a task has an address on its interface.
    pub(crate) fn is_of_task(&self, address: Ipv4Addr) -> bool {
        self.local.contains(&address) || self.remote.contains_key(&address)
    }

    /// Opens the ports of a task that only HTTP routes use, which have no published number. If the
    /// task is local, other machines may reach these ports. Unless the task drains, this machine's
    /// HTTP proxy may reach them, wherever the task runs.
    fn add_http_targets(&mut self, endpoint: &OverlayEndpoint) {
        let address = Ipv4Addr::from(endpoint.address);
        for port in endpoint.ports.iter().filter(|port| port.published == 0) {
            let Ok(target) = port.target.try_into() else { continue };
            let Ok(protocol) = port.protocol.try_into() else { continue };

            if self.local.contains(&address) {
                self.targets.insert(((address, target), protocol));
            }
            // A restarted container is probed on this path before it serves again.
            if !self.draining.contains(&address) || endpoint.is_fallback {
                self.proxied.insert((proxy_address(address), target), address);
            }
        }
    }

    /// Returns the entries of the routing, neighbour and forwarding tables.
    pub(crate) fn routing_entries(&self) -> BTreeSet<RoutingEntry> {
        let default =
            |table, via| RoutingEntry::Route { table, destination: Ipv4Net::default(), via };
        let routes = self.remote.iter().map(|(address, peer)| RoutingEntry::Route {
            table: MAIN_TABLE,
            destination: (*address).into(),
            via: tunnel_address(*peer),
        });
        let mut entries = BTreeSet::from_iter(routes);
        for (peer, mark) in &self.peers {
            entries.extend([RoutingEntry::Forwarding(*peer), RoutingEntry::Neighbour(*peer)]);
            if *mark != 0 {
                let table = PEER_TABLES + mark;
                entries.insert(default(table, tunnel_address(*peer)));
                entries.insert(RoutingEntry::Rule { mark: *mark, table });
            }
        }
        if self.settings.is_ingress {
            // Packets without a mark skip the rules of the peers.
            entries.insert(RoutingEntry::Rule { mark: 0, table: MAIN_TABLE });
            entries.insert(default(MAIN_TABLE, HOST_SIDE));
        }

        if let Some(way_out) = self.settings.way_out {
            entries.insert(default(MAIN_TABLE, way_out.host));
        }
        if let Some(entrance) = self.entrance {
            entries.insert(default(ENTRANCE_TABLE, entrance.ingress_side));
            entries.insert(RoutingEntry::Rule { mark: REPLY_MARK, table: ENTRANCE_TABLE });
        }
        for (task, router) in &self.behind_entrances {
            let destination = (*task).into();
            entries.insert(RoutingEntry::Route { table: MAIN_TABLE, destination, via: *router });
        }
        entries
    }

    /// Whether a plan with the same settings has the same [`Self::routing_entries`].
    pub(crate) fn has_routes_of(&self, other: &Self) -> bool {
        self.remote == other.remote
            && self.peers == other.peers
            && self.entrance == other.entrance
            && self.behind_entrances == other.behind_entrances
    }

    /// Returns the tasks whose flows must find another task after the change from `before`, each with
    /// whether it still answers.
    pub(crate) fn departed_since(&self, before: &Self) -> BTreeMap<Ipv4Addr, bool> {
        let serving = |plan: &Self| {
            BTreeSet::from_iter(plan.pools.values().flatten().map(|(address, _)| *address))
        };
        let (served, serves) = (serving(before), serving(self));
        let departed = served.difference(&serves).chain(before.draining.difference(&self.draining));
        let departed = departed.filter(|address| !serves.contains(address));
        departed.map(|address| (*address, self.draining.contains(address))).collect()
    }
}

/// Returns the tasks to which the names of each service lead: those that serve, or else those that have started. The
/// members of a clustered program become healthy only once they reach each other.
pub(crate) fn reachable_tasks(network: &Overlay) -> BTreeMap<&str, Vec<Ipv4Addr>> {
    let mut serving = BTreeMap::<&str, Vec<Ipv4Addr>>::new();
    let mut fallbacks = BTreeMap::<&str, Vec<Ipv4Addr>>::new();
    for endpoint in network.endpoints.values() {
        if endpoint.state() == State::Serving {
            serving.entry(&endpoint.service_id).or_default().push(endpoint.address.into());
        } else if endpoint.is_fallback {
            fallbacks.entry(&endpoint.service_id).or_default().push(endpoint.address.into());
        }
    }

    for (service, tasks) in fallbacks {
        serving.entry(service).or_insert(tasks);
    }
    serving
}

/// Whether the service of a task exists, and has no task for new clients. A stopping task then does
/// not wait for its open connections, because that would lengthen the outage.
pub(crate) fn has_outage(network: &Overlay, task_id: &str) -> bool {
    let Some(own) = network.endpoints.get(task_id) else { return false };
    // The ingress network lists no services, only the ports of their tasks.
    let has_service = network.services.contains_key(&own.service_id) || !own.ports.is_empty();

    let mut tasks = network.endpoints.values().filter(|task| task.service_id == own.service_id);
    has_service && tasks.all(|task| task.state() != State::Serving)
}
