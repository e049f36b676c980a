//! Translates the network attachments of a task.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use bollard::models::{
    ConfigReference, EndpointIpamConfig, EndpointSettings, Ipam, IpamConfig, NetworkCreateRequest,
};
use network::{GATEWAY, RouterLink, TaskAddress};
use protocol::wire::{self, network_spec::ConfigFrom};

use super::{
    NETWORK_LABEL, NODE_LABEL, OWNER, OWNER_LABEL, UnsupportedContainer, flag,
    gateway_use::{CLUSTER_BRIDGE_PRIORITY, GATEWAY_PRIORITY, GatewayUse, is_open},
    list, map,
    overlays::{gateway_request, has_router, router_request},
    text,
};

/// The driver option with the name of an interface in the container.
const INTERFACE_NAME_OPTION: &str = "com.docker.network.endpoint.ifname";

/// The routers that a container joins, by the ID of their network.
pub(crate) type Routers = BTreeMap<String, RouterLink>;

/// The networks of a container.
#[derive(Default)]
pub(crate) struct ContainerNetworks {
    /// The networks that must exist on the engine.
    pub(crate) created: Vec<NetworkCreateRequest>,
    /// The names of the networks that a user has created in the engine.
    pub(super) external: BTreeSet<String>,
    /// The first network; `None` leaves the container in the engine's default one.
    pub(super) mode: Option<String>,
    /// The settings in each network, by its name.
    pub(super) endpoints: BTreeMap<String, EndpointSettings>,
    /// The router of the first overlay network other than the ingress network.
    pub(super) name_server: Option<Ipv4Addr>,
    /// The address in the ingress network.
    pub(super) ingress: Option<Ipv4Addr>,
    /// `endpoints` has the gateway bridge whenever `created` has. This decides later whether it stays there.
    pub(crate) gateway_use: GatewayUse,
}

fn attached(task: &wire::Task) -> impl Iterator<Item = (&wire::NetworkAttachment, &wire::Network)> {
    task.networks.iter().filter_map(|attachment| Some((attachment, attachment.network.as_ref()?)))
}

/// Whether a task has an overlay network other than the ingress network.
pub(crate) fn has_overlays(task: &wire::Task) -> bool {
    attached(task).any(|(_, network)| network.is_overlay() && !network.is_ingress())
}

/// Whether a task uses the network of its host, and can therefore join no other.
pub(crate) fn joins_host(task: &wire::Task) -> bool {
    attached(task)
        .any(|(_, it)| it.driver_state.as_ref().is_some_and(|driver| driver.name == "host"))
}

/// Returns the names of the engine's networks in which the container of a task is, except the gateway bridge.
pub(crate) fn network_names(task: &wire::Task, has_ingress: bool) -> BTreeSet<String> {
    let joins_ingress = has_ingress && !has_overlays(task);
    let joined = attached(task).filter(|(_, network)| joins_ingress || !network.is_ingress());
    let mut names: BTreeSet<_> = joined.map(|(_, network)| network_name(network).clone()).collect();

    if names.is_empty() {
        let predefined = if task.engine_flags().is_network_disabled() { "none" } else { "bridge" };
        names.insert(predefined.to_owned());
    }
    names
}

/// Returns the name of a network in the engine, or its ID if it has no spec.
pub(crate) fn network_name(network: &wire::Network) -> &String {
    let external_name = network.spec.as_ref().and_then(wire::NetworkSpec::name_in_engine);
    if let Some(name) = external_name.filter(|_| network.is_of_engine()) {
        return name;
    }

    let annotations = network.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    annotations.map_or(&network.id, |annotations| &annotations.name)
}

/// Returns the networks of a task. Without a router for the ingress network, that one is left out.
pub(crate) fn container_networks(
    task: &wire::Task,
    routers: &Routers,
) -> Result<ContainerNetworks, UnsupportedContainer> {
    let mut networks = ContainerNetworks::default();
    let (ingress, others): (Vec<_>, Vec<_>) = attached(task).partition(|(_, it)| it.is_ingress());
    let ingress = ingress.into_iter().filter(|(_, network)| routers.contains_key(&network.id));
    for (attachment, network) in others.iter().copied().chain(ingress) {
        let spec = network.spec.clone().unwrap_or_default();
        let name = network_name(network);
        if network.is_overlay() {
            let joined = TaskAddress::of(attachment).zip(routers.get(&network.id));
            let (address, link) =
                joined.ok_or_else(|| UnsupportedContainer::Overlay(name.clone()))?;
            if network.is_ingress() {
                networks.ingress = Some(address.address);
            } else {
                networks.name_server.get_or_insert(address.gateway);
            }

            if !link.is_indirect {
                let request = router_request(name, &address, link, is_open(network), &task.node_id);
                networks.created.push(request);
                networks.join_router(name, &address);
            }
            continue;
        }
        let driver = network.driver_state.as_ref().or(spec.driver_config.as_ref());
        let driver = driver.map_or("", |driver| &driver.name);
        let mut endpoint = EndpointSettings {
            ipam_config: addresses(task, attachment, &network.id),
            driver_opts: map(attachment.driver_attachment_opts.clone()),
            ..EndpointSettings::default()
        };
        let name = if let Some(name) = predefined(name, driver) {
            name.to_owned()
        } else if network.is_of_engine() {
            let mut names = aliases(task, attachment);
            names.extend(task.replica_name());
            endpoint.aliases = list(names);
            networks.external.insert(name.clone());
            name.clone()
        } else {
            // Engines refuse aliases in their predefined networks.
            endpoint.aliases = list(aliases(task, attachment));
            networks.created.push(create_request(task, &network.id, name, driver, &spec));
            name.clone()
        };
        networks.mode.get_or_insert_with(|| name.clone());
        networks.endpoints.insert(name, endpoint);
    }

    if let Some(link) = routers.values().next() {
        networks.gateway_use = GatewayUse::of(task);
        let has_open_router =
            others.iter().any(|(_, network)| network.is_overlay() && is_open(network));
        if has_open_router || networks.gateway_use.is_needed_without_router() {
            networks.created.push(gateway_request(link.mtu, &task.node_id));
            networks.endpoints.insert(GATEWAY.to_owned(), EndpointSettings::default());
        }
    }
    Ok(networks)
}

impl ContainerNetworks {
    /// Names the interfaces of a container in an overlay network `eth0`, `eth1` and so on, in the
    /// order of the spec. The engine would sort them by the names of their networks.
    pub(super) fn name_interfaces(&mut self) {
        let has_overlay = self.name_server.is_some();
        // `created` has the order of the spec, but lacks the engine's predefined networks. The
        // order is unknown if the container is in such a network.
        let is_order_known = self.created.len() == self.endpoints.len();
        // The name is set as a driver option, which would replace the driver options of the spec.
        let has_own_options =
            self.endpoints.values().any(|endpoint| endpoint.driver_opts.is_some());
        if !has_overlay || !is_order_known || has_own_options {
            return;
        }

        for (number, network) in self.created.iter().enumerate() {
            let options = [(INTERFACE_NAME_OPTION.to_owned(), format!("eth{number}"))];
            let endpoint = self.endpoints.entry(network.name.clone()).or_default();
            endpoint.driver_opts = Some(options.into());
        }
    }

    /// Tells the engine which network of a container in an overlay network gets the default route: the gateway bridge, or
    /// else a bridge of the cluster, or else a router. The engine would select it by the names of the networks.
    pub(super) fn rank_ways_out(&mut self) {
        if self.name_server.is_none() {
            return;
        }

        let is_router = |name: &str| {
            let request = self.created.iter().find(|request| request.name == name);
            request.is_some_and(|request| has_router(&request.labels))
        };
        for (name, endpoint) in &mut self.endpoints {
            endpoint.gw_priority = match name.as_str() {
                GATEWAY => Some(GATEWAY_PRIORITY),
                name if is_router(name) || self.external.contains(name) => None,
                _ => Some(CLUSTER_BRIDGE_PRIORITY),
            };
        }
    }

    /// Gives the interfaces the names and MAC addresses in the files of a project.
    pub(super) fn apply_interface_settings(&mut self, container: &wire::ContainerSpec) {
        for (network, endpoint) in &mut self.endpoints {
            endpoint.mac_address = container.mac_address(network).cloned();
            if let Some(name) = container.interface_name(network) {
                endpoint
                    .driver_opts
                    .get_or_insert_default()
                    .insert(INTERFACE_NAME_OPTION.to_owned(), name.clone());
            }
        }
    }

    /// Removes and returns the endpoints with which the container is created: the first one, and those with a MAC address,
    /// which older engines ignore when they connect a container later.
    pub(super) fn take_initial_endpoints(&mut self) -> BTreeMap<String, EndpointSettings> {
        let is_initial = |network: &String, endpoint: &mut EndpointSettings| {
            self.mode.as_ref() == Some(network) || endpoint.mac_address.is_some()
        };
        self.endpoints.extract_if(.., is_initial).collect()
    }

    /// The engine gets no aliases: our resolver has the names.
    fn join_router(&mut self, name: &str, address: &TaskAddress) {
        let ipv4_address = Some(address.address.to_string());
        let ipam_config =
            Some(EndpointIpamConfig { ipv4_address, ..EndpointIpamConfig::default() });
        let endpoint = EndpointSettings { ipam_config, ..EndpointSettings::default() };
        self.endpoints.insert(name.to_owned(), endpoint);
        self.mode.get_or_insert_with(|| name.to_owned());
    }
}

/// Returns the network that every engine has already and that stands for this one. An engine has
/// exactly one network with the driver `host`.
fn predefined(name: &str, driver: &str) -> Option<&'static str> {
    match (name, driver) {
        (_, "host") => Some("host"),
        ("bridge", "bridge") => Some("bridge"),
        _ => None,
    }
}

/// The names by which other containers in the network find this one.
fn aliases(task: &wire::Task, attachment: &wire::NetworkAttachment) -> Vec<String> {
    let service = task.service_annotations.iter().map(|service| &service.name);
    let service = service.filter(|name| !name.is_empty() && !attachment.aliases.contains(name));
    attachment.aliases.iter().chain(service).cloned().collect()
}

/// Returns the address of each family. Managers allocate none in a network of a single node, where
/// those that the spec asks for count.
fn addresses(
    task: &wire::Task,
    attachment: &wire::NetworkAttachment,
    network_id: &str,
) -> Option<EndpointIpamConfig> {
    let wishes = task.spec.iter().flat_map(|spec| &spec.networks);
    let wishes = wishes.filter(|wish| wish.target == network_id).flat_map(|wish| &wish.addresses);
    let mut config = EndpointIpamConfig::default();
    for text in wishes.chain(&attachment.addresses) {
        let address = text.split('/').next().unwrap_or_default();
        match address.parse::<IpAddr>() {
            Ok(IpAddr::V4(address)) => config.ipv4_address = Some(address.to_string()),
            Ok(IpAddr::V6(address)) => config.ipv6_address = Some(address.to_string()),
            Err(_) => {}
        }
    }
    (config != EndpointIpamConfig::default()).then_some(config)
}

/// Describes a network of this node to the engine. Managers only keep the driver's name for such a
/// network, so its settings are those of the spec.
fn create_request(
    task: &wire::Task,
    id: &str,
    name: &str,
    driver: &str,
    spec: &wire::NetworkSpec,
) -> NetworkCreateRequest {
    let request = NetworkCreateRequest {
        name: name.to_owned(),
        driver: text(driver),
        internal: flag(spec.internal),
        ..NetworkCreateRequest::default()
    };
    if let Some(ConfigFrom::Network(source)) = &spec.config_from
        && !source.is_empty()
    {
        // The engine copies all other settings from that network, even labels, and refuses our own.
        let config_from = Some(ConfigReference { network: text(source) });
        return NetworkCreateRequest { config_from, ..request };
    }
    let mut labels = spec.annotations.clone().unwrap_or_default().labels;
    labels.insert(OWNER_LABEL.to_owned(), OWNER.to_owned());
    labels.insert(NODE_LABEL.to_owned(), task.node_id.clone());
    labels.insert(NETWORK_LABEL.to_owned(), id.to_owned());
    let driver = spec.driver_config.clone().unwrap_or_default();
    NetworkCreateRequest {
        enable_ipv6: flag(spec.ipv6_enabled),
        ipam: spec.ipam.clone().map(ipam),
        options: map(driver.options),
        labels: map(labels),
        ..request
    }
}

fn ipam(options: wire::IpamOptions) -> Ipam {
    let driver = options.driver.unwrap_or_default();
    let config = |config: wire::IpamConfig| IpamConfig {
        subnet: text(&config.subnet),
        ip_range: text(&config.range),
        gateway: text(&config.gateway),
        auxiliary_addresses: map(config.reserved),
    };
    Ipam {
        driver: text(&driver.name),
        config: list(options.configs.into_iter().map(config).collect()),
        options: map(driver.options),
    }
}
