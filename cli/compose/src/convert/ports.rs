//! The published ports of services.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    container_option::Instruction,
    wire::{
        ContainerSpec, EndpointSpec, PortConfig, ServiceSpec,
        endpoint_spec::ResolutionMode,
        port_config::{Protocol, PublishMode},
    },
};

use super::scope::StackScope;
use crate::{
    diagnostic::Result,
    notation::port,
    tree::{Field, Keys, Node},
};

const MODES: [(&str, PublishMode); 2] =
    [("ingress", PublishMode::Ingress), ("host", PublishMode::Host)];
const PROTOCOLS: [(&str, Protocol); 3] =
    [("tcp", Protocol::Tcp), ("udp", Protocol::Udp), ("sctp", Protocol::Sctp)];

/// Returns how a service is reached. `is_on_host` says that it has `network_mode: host`.
pub(super) fn endpoint(
    keys: &mut Keys<'_>,
    deploy: &mut Keys<'_>,
    is_on_host: bool,
    is_process: bool,
    container: &mut ContainerSpec,
    scope: &mut StackScope<'_, '_>,
) -> Result<EndpointSpec> {
    let modes = [("vip", ResolutionMode::Vip), ("dnsrr", ResolutionMode::Dnsrr)];
    let mode = deploy.take("endpoint_mode").choice(&modes)?;
    let items = keys.take("ports");

    let mut ports = BTreeMap::new();
    let mut published = BTreeSet::new();
    for (index, item) in items.list()?.iter().enumerate() {
        let mut port = parse(item)?;
        scope.ignore(Field(item.get("app_protocol")), "it has no meaning in a cluster");
        // `restrictions.rs` applies the addresses of a stack.
        if scope.context.is_compose && !is_on_host && has_address(item) {
            limit_to_address(&mut port, item.text_of("host_ip"), container)
                .map_err(|why| item.error(why))?;
        }

        let is_ingress = port.publish_mode() == PublishMode::Ingress && !has_address(item);
        if is_ingress && mode == ResolutionMode::Dnsrr {
            scope.refuse(&item.place, "with `endpoint_mode: dnsrr`, a port needs `mode: host`");
        }
        if is_ingress && is_process && port.protocol() != Protocol::Tcp {
            scope.warn(item, "only TCP reaches a process in ingress mode: use `mode: host`");
        }

        // Files list a port twice for two addresses. A port that the cluster selects can repeat.
        let serial = if port.published_port == 0 { index } else { 0 };
        let key = (port.target_port, port.published_port, port.protocol, port.publish_mode, serial);
        let outside = (port.published_port, port.protocol);
        if ports.insert(key, port).is_none() && outside.0 != 0 && !published.insert(outside) {
            scope.refuse(&item.place, format!("port {} is published twice: remove one", outside.0));
        }
    }

    if is_on_host {
        scope.ignore(items, "with `network_mode: host`, the container listens on its node itself");
        ports.clear();
    }
    Ok(EndpointSpec { mode: mode.into(), ports: ports.into_values().collect() })
}

/// Makes a port listen only on one address. Only the node of a task can do that, so the port gets host mode.
pub(super) fn limit_to_address(
    port: &mut PortConfig,
    address: &str,
    container: &mut ContainerSpec,
) -> std::result::Result<(), String> {
    port.set_publish_mode(PublishMode::Host);
    container.add_instruction(Instruction::PortAddress { port, address })
}

/// Whether the `host_ip` of a port limits it to one address of its node.
pub(super) fn has_address(port: &Node) -> bool {
    !port.text_of("host_ip").is_empty() && !names_all_addresses(port)
}

/// Whether the `host_ip` of a port is a wildcard address.
pub(super) fn names_all_addresses(port: &Node) -> bool {
    matches!(port.text_of("host_ip"), "0.0.0.0" | "::")
}

/// Reads an item of `ports`, without its address.
pub(super) fn parse(item: &Node) -> Result<PortConfig> {
    let [target, published, protocol, mode, name, address, _application] = item.fields([
        "target",
        "published",
        "protocol",
        "mode",
        "name",
        "host_ip",
        "app_protocol",
    ])?;
    let number = |node: &Node| node.parsed(port::plain_number);
    let published = Field(published.0.filter(|node| node.as_text() != Some("")));
    let target_port = number(target.required(item, "target")?)?;
    if target_port == 0 {
        return Err(item.error("the target must be a port from 1 to 65535"));
    }
    // An address that is no text would otherwise count as absent.
    address.text()?;

    Ok(PortConfig {
        name: name.text()?,
        protocol: protocol.choice(&PROTOCOLS)?.into(),
        target_port,
        published_port: published.read(number)?.unwrap_or_default(),
        publish_mode: mode.choice(&MODES)?.into(),
    })
}

/// Refuses a port that two services publish, unless both do so in host mode.
pub(super) fn check_conflicts(
    services: &Node,
    specs: &BTreeMap<&str, ServiceSpec>,
    scope: &mut StackScope<'_, '_>,
) {
    let mut owners = BTreeMap::new();
    for (key, spec) in specs {
        let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        for port in ports.filter(|port| port.published_port != 0) {
            let (number, mode) = (port.published_port, port.publish_mode());
            let (owner, other) = *owners.entry((number, port.protocol)).or_insert((key, mode));
            if let Some(node) = services.get(key).and_then(|service| service.get("ports"))
                && owner != key
                && [mode, other].contains(&PublishMode::Ingress)
            {
                scope.refuse(
                    &node.place,
                    format!("{owner} publishes port {number}, too: change one"),
                );
                break;
            }
        }
    }
}
