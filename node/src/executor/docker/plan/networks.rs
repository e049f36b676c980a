//! Translates the network attachments of a task.

use std::{collections::BTreeMap, net::IpAddr};

use bollard::models::{
    ConfigReference, EndpointIpamConfig, EndpointSettings, Ipam, IpamConfig, NetworkCreateRequest,
};
use protocol::wire::{self, network_spec::ConfigFrom};

use super::{
    NETWORK_LABEL, NODE_LABEL, OWNER, OWNER_LABEL, UnsupportedContainer, flag, list, map, text,
};

/// The networks of a container.
#[derive(Default)]
pub(super) struct ContainerNetworks {
    /// The networks that must exist on the engine.
    pub(super) created: Vec<NetworkCreateRequest>,
    /// The first network; `None` leaves the container in the engine's default one.
    pub(super) mode: Option<String>,
    /// The settings in each network, by its name.
    pub(super) endpoints: BTreeMap<String, EndpointSettings>,
}

/// Returns the networks of a task. The ingress network is left out: only ports in host mode reach a
/// plain container.
pub(super) fn container_networks(
    task: &wire::Task,
) -> Result<ContainerNetworks, UnsupportedContainer> {
    let mut networks = ContainerNetworks::default();
    for attachment in &task.networks {
        let Some(network) = attachment.network.as_ref().filter(|network| !network.is_ingress())
        else {
            continue;
        };
        let spec = network.spec.clone().unwrap_or_default();
        let name = spec.annotations.as_ref().map_or(&network.id, |annotations| &annotations.name);
        let driver = network.driver_state.as_ref().or(spec.driver_config.as_ref());
        let driver = driver.map_or("", |driver| &driver.name);
        if matches!(driver, "" | "overlay") {
            return Err(UnsupportedContainer::Overlay(name.clone()));
        }
        let mut endpoint = EndpointSettings {
            ipam_config: addresses(task, attachment, &network.id),
            driver_opts: map(attachment.driver_attachment_opts.clone()),
            ..EndpointSettings::default()
        };
        let name = if let Some(name) = predefined(name, driver) {
            name.to_owned()
        } else {
            // Engines refuse aliases in their predefined networks.
            endpoint.aliases = list(aliases(task, attachment));
            networks.created.push(create_request(task, &network.id, name, driver, &spec));
            name.clone()
        };
        networks.mode.get_or_insert_with(|| name.clone());
        networks.endpoints.insert(name, endpoint);
    }
    Ok(networks)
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
