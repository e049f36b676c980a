//! Converts networks, services and tasks of the store into the entries that nodes get. Also derives what machines
//! must know about each other from the reports of nodes: addresses, WireGuard keys, and sources behind NAT.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    net::Ipv4Addr,
};

use actors_placement::{
    allocator::{networks_of_service, vxlan_ids},
    canary::gets_traffic,
    lasting::is_project_server,
    lasting_address,
};
use actors_state::store::View;
use ipnet::Ipv4Net;
use protocol::{
    compose_project::{first_container_alias, slot_alias},
    defaults,
    docker_api::{CONTAINER_PREFIX, NAME_SERVERS_OPTION},
    image::is_host,
    objects::{Network, Node, Service, Task, TaskState},
    overlay::{
        DataPath, ENCRYPTION_BYTES, MTU_OPTION, PRIVATE_ADDRESS_LABEL, TUNNEL_BYTES, TunnelKey,
        ipv4, is_data_path_address,
    },
    swarm::{
        MachineSettings, OverlayEndpoint, OverlayPort, OverlayService, OverlaySettings,
        OverlaySubnet, overlay_endpoint::State,
    },
    template::{Context, expand_hostname},
    wire::{self, node_status, port_config::PublishMode, task_spec::Runtime},
    workload::TaskRole,
};

/// The limits of the MTU under a network: the smallest one of IPv4 with room for the tunnel, and that of
/// jumbo frames.
const LINK_MTU_MIN: u32 = 576 + TUNNEL_BYTES;
const LINK_MTU_MAX: u32 = 9216;

/// The length of the host name that an engine makes from the ID of a container.
const SHORT_ID_BYTES: usize = 12;

/// What the networks need to know of a `swarmd` node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RoutingNode {
    /// Its data path address.
    pub(super) host: u32,
    mtu: u32,
    pub(super) can_route: bool,
    pub(super) is_down: bool,
    /// The public key of its machine, if it can encrypt.
    pub(super) key: Option<TunnelKey>,
    /// The address of its interface, if the machine is behind NAT.
    private_address: Option<Ipv4Addr>,
    /// The address from which it calls its manager.
    seen_address: Option<Ipv4Addr>,
}

impl RoutingNode {
    /// Reads what a node has reported. Returns `None` if it has no usable data path address, the IP to which
    /// other machines send its overlay traffic. Docker engines report none.
    pub(super) fn of(node: &Node) -> Option<Self> {
        let description = node.description.as_ref()?;
        let DataPath { address, mtu, obstacle } = DataPath::of(description)?;
        // The kernel may refuse an IP route to an address such as 0.0.0.0, which would fail the routers of
        // all machines.
        if !is_data_path_address(address) {
            return None;
        }

        let labels = &description.engine.as_ref()?.labels;
        Some(Self {
            host: address.into(),
            mtu,
            can_route: obstacle.is_none(),
            is_down: node.status.state() == node_status::State::Down,
            key: description.tunnel_key().ok(),
            private_address: labels.get(PRIVATE_ADDRESS_LABEL).and_then(|text| ipv4(text)),
            // A node on its manager's machine may call over loopback, which means nothing to other machines.
            seen_address: ipv4(&node.status.addr).filter(|ip| !ip.is_loopback()),
        })
    }
}

/// How many witnesses a network has. Only the loss of one of these changes its settings.
const WITNESSES_MAX: usize = 4;

/// The settings that all networks have in common.
pub(super) struct CommonSettings {
    port: u32,
    link_mtu: u32,
    /// The machines that can route.
    hosts: Vec<u32>,
    /// Those of them with a node that is not down.
    live_hosts: BTreeSet<u32>,
    pub(super) machines: MachineSettings,
}

/// The key that a node reports for its machine. Claims of nodes that are down sort last.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct KeyClaim {
    is_down: bool,
    host: u32,
    key: TunnelKey,
}

/// Returns the WireGuard key of each machine by its address, and no key twice. If two nodes claim the same address or
/// key, a node that is down loses, because the other node may have replaced it.
fn public_keys<'n>(nodes: impl Iterator<Item = &'n RoutingNode>) -> BTreeMap<u32, TunnelKey> {
    let mut claims = BTreeSet::new();
    for node in nodes {
        if let Some(key) = node.key {
            claims.insert(KeyClaim { is_down: node.is_down, host: node.host, key });
        }
    }

    let mut keys = BTreeMap::new();
    let mut used_keys = BTreeSet::new();
    // The first claim wins, and the claims of nodes that are down sort last.
    for KeyClaim { host, key, .. } in claims {
        if !keys.contains_key(&host) && used_keys.insert(key) {
            keys.insert(host, key);
        }
    }
    keys
}

/// Returns the source addresses from which machines accept tunnel packets, besides the data path addresses. Only NAT
/// makes them necessary: packets can then come from the private address of a machine behind NAT, or from the public
/// address from which a node calls its manager.
fn nat_sources<'n>(nodes: impl Iterator<Item = &'n RoutingNode> + Clone) -> Vec<u32> {
    let has_nat = nodes.clone().any(|node| node.private_address.is_some());
    if !has_nat {
        return Vec::new();
    }

    let addresses = nodes.flat_map(|node| [node.private_address, node.seen_address]).flatten();
    let distinct: BTreeSet<u32> = addresses.map(u32::from).collect();
    distinct.into_iter().collect()
}

/// Returns the settings that belong to no single network. All machines get the same ones.
fn machine_settings<'n>(
    view: &View,
    nodes: impl Iterator<Item = &'n RoutingNode> + Clone,
) -> MachineSettings {
    let spec = view.default_cluster().map(|cluster| cluster.spec.clone()).unwrap_or_default();
    let keys = public_keys(nodes.clone());

    MachineSettings {
        public_keys: keys.into_iter().map(|(host, key)| (host, key.to_vec().into())).collect(),
        encrypt_networks: spec.encrypt_networks,
        other_sources: nat_sources(nodes),
        publish_ipv6: spec.publish_ipv6.unwrap_or(false),
        task_docker_api: spec.task_docker_api.unwrap_or(true),
    }
}

impl CommonSettings {
    /// Derives the settings from the cluster and its nodes. Packets must fit the smallest link.
    pub(super) fn of<'n>(
        view: &View,
        nodes: impl Iterator<Item = &'n RoutingNode> + Clone,
    ) -> Self {
        let machines = machine_settings(view, nodes.clone());

        let nodes = nodes.filter(|node| node.can_route);
        let port = view.default_cluster().map(|cluster| cluster.rest.vxlanudp_port);
        Self {
            machines,
            port: port.filter(|port| *port != 0).unwrap_or(defaults::DATA_PATH_PORT),
            link_mtu: nodes.clone().map(|node| node.mtu).min().unwrap_or(1500),
            live_hosts: nodes.clone().filter(|node| !node.is_down).map(|node| node.host).collect(),
            hosts: Vec::from_iter(BTreeSet::from_iter(nodes.map(|node| node.host))),
        }
    }

    /// Returns the settings of a network, or `None` if `swarmd` nodes cannot carry it.
    pub(super) fn for_network(&self, network: &Network, check: u64) -> Option<OverlaySettings> {
        let body = &network.body;
        if !body.is_overlay() {
            return None;
        }

        let options = &body.driver_state.as_ref()?.options;
        let subnets = body.ipam.as_ref()?.configs.iter().filter_map(|config| {
            let prefix_length = config.subnet.parse::<Ipv4Net>().ok()?.prefix_len().into();
            Some(OverlaySubnet { gateway: ipv4(&config.gateway)?.into(), prefix_length })
        });

        let encrypted = body.is_encrypted() || self.machines.encrypt_networks();
        let requested_mtu = options.get(MTU_OPTION).and_then(|mtu| mtu.parse().ok());
        let mut link_mtu = requested_mtu.unwrap_or(self.link_mtu);
        let mut port = self.port;
        if encrypted {
            // Encrypted packets have further headers, and use the port after the plain one.
            link_mtu = link_mtu.saturating_sub(ENCRYPTION_BYTES);
            port = port.saturating_add(1);
        }

        let ingress = body.is_ingress();
        let is_being_checked = check != 0;
        // `hosts` lists the machines that carry the network even without a task in it. Published ports answer
        // on every machine, and a connectivity check (`check` is its number) tests all machines.
        let is_on_all_machines = ingress || is_being_checked;
        let can_carry = |host: &u32| !encrypted || self.machines.public_keys.contains_key(host);
        let hosts = if is_on_all_machines {
            self.hosts.iter().copied().filter(can_carry).collect()
        } else {
            Vec::new()
        };

        let live = hosts.iter().copied().filter(|host| self.live_hosts.contains(host));
        let witnesses = live.take(WITNESSES_MAX).collect();

        Some(OverlaySettings {
            encrypted,
            witnesses,
            name: network.name().to_owned(),
            subnets: subnets.collect(),
            // One router serves all subnets of a network.
            vxlan_id: *vxlan_ids(options)?.first()?,
            port,
            mtu: link_mtu.clamp(LINK_MTU_MIN, LINK_MTU_MAX) - TUNNEL_BYTES,
            internal: body.spec.as_ref().is_some_and(|spec| spec.internal),
            ingress,
            hosts,
            check,
        })
    }
}

/// Returns the entries of a service by network. The ingress network has no names and no virtual IPs.
pub(super) fn services(service: &Service) -> BTreeMap<String, OverlayService> {
    let mut entries = BTreeMap::<String, OverlayService>::new();
    for attachment in networks_of_service(&service.spec) {
        let mut addresses = service.endpoint.iter().flat_map(|endpoint| &endpoint.virtual_ips);
        let address = addresses.find(|address| address.network_id == attachment.target);
        let lasting = lasting_address_in(service, attachment);
        let entry = entries.entry(attachment.target.clone()).or_insert_with(|| OverlayService {
            names: vec![service.name().to_owned()],
            virtual_ip: address.and_then(|address| ipv4(&address.addr)).map_or(0, u32::from),
            lasting_address: lasting.map_or(0, u32::from),
            names_lasting_address: lasting.is_some() && lasting_address::qualifies(service),
            fixed_address: fixed_address_in(service, attachment).map_or(0, u32::from),
        });

        // Among several replicas, `shop-web-1` is the name of the first task.
        let names_slots = service.spec.is_of_project() && service.spec.replicas() > Some(1);
        let of_first = if names_slots {
            first_container_alias(service.name(), &attachment.aliases)
        } else {
            None
        };
        entry.names.extend(
            attachment.aliases.iter().filter(|alias| Some(alias.as_str()) != of_first).cloned(),
        );
    }
    entries
}

/// Returns the `ipv4_address` of a project's service in a network.
fn fixed_address_in(
    service: &Service,
    attachment: &wire::NetworkAttachmentConfig,
) -> Option<Ipv4Addr> {
    if !service.spec.is_of_project() {
        return None;
    }

    ipv4(attachment.addresses.first()?)
}

/// Returns the address that each task of a service has in a network.
fn lasting_address_in(
    service: &Service,
    attachment: &wire::NetworkAttachmentConfig,
) -> Option<Ipv4Addr> {
    let mut reserved = lasting_address::reserved(service).iter();
    ipv4(&reserved.find(|address| address.network_id == attachment.target)?.addr)
}

/// Whether a task of a project has started and should go on, so that other tasks may reach it before it is ready.
fn is_fallback(view: &View, task: &Task) -> bool {
    let has_started =
        task.status.state >= TaskState::STARTING && task.desired_state < TaskState::SHUTDOWN;
    has_started && is_project_server(view, task) && gets_traffic(view, task)
}

/// Returns the spec of a task that is a container.
pub(super) fn container(spec: &wire::TaskSpec) -> Option<&wire::ContainerSpec> {
    spec.container().filter(|container| !is_host(&container.image))
}

/// Whether the container of a running task has joined the ingress network.
pub(super) fn has_joined_ingress(task: &Task) -> bool {
    task.status.port_status.as_ref().is_some_and(|ports| !ports.relay.is_empty())
}

/// Returns the endpoints of a live task by network.
pub(super) fn endpoints(
    view: &View,
    task: &Task,
    node: RoutingNode,
    state: State,
) -> BTreeMap<String, OverlayEndpoint> {
    let container = container(&task.spec);
    if container.is_none() && !matches!(task.spec.runtime, Some(Runtime::Attachment(_))) {
        return BTreeMap::new();
    }

    let is_running = task.status.state == TaskState::RUNNING;
    let has_ports = if is_running { has_joined_ingress(task) } else { node.can_route };
    let endpoint = |attachment: &wire::NetworkAttachment| {
        let network = attachment.network.as_ref()?;
        let mut endpoint = OverlayEndpoint {
            service_id: task.service_id.to_string(),
            host: node.host,
            address: attachment.addresses.iter().find_map(|text| ipv4(text))?.into(),
            state: state.into(),
            is_fallback: !node.is_down && is_fallback(view, task),
            ..OverlayEndpoint::default()
        };

        if network.is_ingress() {
            // A leader of Docker drops the field that says so, and the router must outlast that.
            let without_ports = || node.can_route.then(Vec::new);
            endpoint.ports = has_ports.then(|| ports(view, task)).or_else(without_ports)?;
        } else if let Some(container) = container {
            endpoint.names = names(view, task, container);
            endpoint.names.extend(
                slot_alias(task, &attachment.aliases).filter(|_| task.job_iteration.is_none()),
            );
            if is_running_canary(view, task) {
                endpoint.names.extend(canary_names(task, attachment));
            }
            let servers = container.dns_config.iter().flat_map(|config| &config.nameservers);
            endpoint.name_servers = servers.cloned().collect();
        } else if let Some(Runtime::Attachment(spec)) = &task.spec.runtime {
            endpoint.service_id = format!("{CONTAINER_PREFIX}{}", spec.container_id);
            endpoint.names.clone_from(&attachment.aliases);
            let servers = attachment.driver_attachment_opts.get(NAME_SERVERS_OPTION);
            let servers = servers.iter().flat_map(|servers| servers.split_whitespace());
            endpoint.name_servers = servers.map(str::to_owned).collect();
        }

        // Names must not lead to a machine that does not answer.
        if node.is_down {
            endpoint.names.clear();
        }
        Some((network.id.clone(), endpoint))
    };
    task.networks.iter().filter_map(endpoint).collect()
}

/// Whether a task is a canary that runs and is not about to stop, so that the name `canary.SERVICE` may lead
/// to it.
fn is_running_canary(view: &View, task: &Task) -> bool {
    task.is_running()
        && task.desired_state < TaskState::SHUTDOWN
        && view
            .service(&task.service_id)
            .is_some_and(|service| service.role_of(task) == TaskRole::Canary)
}

/// Returns `canary.NAME` for the service and its aliases, so that clients can reach only the
/// canaries.
fn canary_names(task: &Task, attachment: &wire::NetworkAttachment) -> Vec<String> {
    let names = iter::once(&task.service_annotations.name).chain(&attachment.aliases);
    names.map(|name| format!("canary.{name}")).collect()
}

/// Returns the ports in ingress mode.
pub(super) fn ingress_ports(endpoint: Option<&wire::Endpoint>) -> Vec<OverlayPort> {
    let ports = endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let ports = ports.filter(|port| port.publish_mode() == PublishMode::Ingress);
    let convert = |port: &wire::PortConfig| OverlayPort {
        protocol: port.protocol().ip_number(),
        published: port.published_port,
        target: port.target_port,
    };
    ports.map(convert).collect()
}

/// Returns the ports of a task that its service still has. Another service may have the others by now.
fn ports(view: &View, task: &Task) -> Vec<OverlayPort> {
    let service = view.service(&task.service_id);
    let current = ingress_ports(service.and_then(|service| service.endpoint.as_deref()));
    let current = BTreeSet::from_iter(current.iter().map(|port| (port.protocol, port.published)));
    let mut ports = ingress_ports(task.endpoint.as_deref());
    ports.retain(|port| current.contains(&(port.protocol, port.published)));

    // The targets of HTTP routes have no published port.
    let protocol = wire::port_config::Protocol::Tcp.ip_number();
    for &target in &task.spec.http_targets {
        ports.push(OverlayPort { protocol, published: 0, target });
    }
    ports
}

fn names(view: &View, task: &Task, container: &wire::ContainerSpec) -> Vec<String> {
    let hostname = match view.node(&task.node_id).and_then(|node| node.description.as_ref()) {
        Some(node) if !container.hostname.is_empty() => {
            expand_hostname(&container.hostname, &Context::of_task(&task.into(), node)).ok()
        }
        Some(_) | None => None,
    };
    let id = task.status.container.as_ref().and_then(|it| it.container_id.get(..SHORT_ID_BYTES));
    [task.name().into_owned()].into_iter().chain(hostname).chain(id.map(str::to_owned)).collect()
}
