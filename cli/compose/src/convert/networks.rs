//! The networks of a stack, and the attachments of its services.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
use protocol::wire::{
    Driver, IpamConfig, IpamOptions, NetworkAttachmentConfig, NetworkSpec,
    ipam_config::AddressFamily,
};

use super::{
    Declared, StackService, fixed_addresses,
    restrictions::is_restriction,
    rewrite::ALIASES_KEY,
    scope::{Definition, StackScope},
};
use crate::{
    diagnostic::Result,
    tree::{Field, Keys, Node, Value},
};

/// The networks that every node has. They have no aliases.
const PREDEFINED: [&str; 2] = ["bridge", "host"];
/// The drivers of networks that end at their node.
const LOCAL_DRIVERS: [&str; 4] = ["bridge", "host", "ipvlan", "macvlan"];
/// How the options of the driver `bridge` begin.
pub(crate) const BRIDGE_OPTION_PREFIX: &str = "com.docker.network.bridge.";

/// Returns the attachments of the service with a key, and whether it has `network_mode: host`.
pub(super) fn attachments(
    key: &str,
    service: &Node,
    keys: &mut Keys<'_>,
    is_process: bool,
    scope: &mut StackScope<'_, '_>,
) -> Result<(Vec<NetworkAttachmentConfig>, bool)> {
    let networks = keys.take("networks");
    let mode = keys.take("network_mode");
    let mut named: Vec<_> = networks.entries()?.map(|(name, node)| (&**name, node)).collect();
    let is_on_host = mode.text()? == "host";

    if is_process {
        for field in [networks, Field(mode.0.filter(|_| !is_on_host))] {
            scope.ignore(field, "a process (`image: host`) is on the network of its machine");
        }
        return Ok((Vec::new(), false));
    }
    if is_on_host && named.is_empty() {
        let host = NetworkAttachmentConfig { target: "host".to_owned(), ..Default::default() };
        return Ok((vec![host], true));
    }
    if scope.context.is_compose
        && let Some(mode) = mode.0
        && !mode.text()?.is_empty()
    {
        let has_networks = !named.is_empty();
        if let Some(refusal) = network_mode_refusal(mode.text()?, has_networks, service) {
            scope.refuse(&mode.place, refusal);
        }
        return Ok((Vec::new(), false));
    }

    let no_options = service.with(Value::Null);
    if named.is_empty() {
        named.push(("default", &no_options));
    }
    let mut attachments = Vec::new();
    for (name, node) in named {
        let target = scope.resolve("networks", name, node)?.name;
        let mut attachment =
            attachment(key, scope.without_dots(target), node.unless_null(), scope)?;
        // Every attachment has the service's key as an alias, except on `bridge` and `host`, which allow none.
        let takes_aliases = !attachment.aliases.is_empty();
        if scope.context.is_compose && takes_aliases {
            let aliases = Field(service.get(ALIASES_KEY)).texts()?;
            attachment.aliases.extend(aliases.into_iter().filter(|alias| alias != key));
        }
        attachments.push(attachment);
    }
    attachments.sort_by(|one, other| one.target.cmp(&other.target));

    let targets: Vec<_> = attachments.iter().map(|one| &*one.target).collect();
    let instead =
        format!("the container has a network stack of its own, on {}", targets.join(", "));
    scope.ignore(Field(mode.0.filter(|mode| !is_restriction("network_mode", mode))), &instead);
    Ok((attachments, false))
}

/// Returns why a service of a Compose project cannot have its `network_mode`, if it cannot. The caller has already
/// accepted `host` without `networks`. No mode can be combined with the key `networks`.
fn network_mode_refusal(mode: &str, has_networks: bool, service: &Node) -> Option<&'static str> {
    if mode.starts_with("service:") {
        // `shared_namespaces.rs` checks this mode.
        None
    } else if has_networks || !matches!(mode, "none" | "bridge" | "default") {
        Some("use either `networks`, or one of host, bridge, none and service:NAME")
    } else if service.get("links").is_some() {
        Some("`links` need a network of the project: remove this key from both services")
    } else if mode == "none" && service.get("ports").is_some() {
        Some("a container without a network has no `ports`: remove them")
    } else {
        None
    }
}

/// Converts the options with which a service joins the network `target`.
fn attachment(
    service: &str,
    target: String,
    options: Field<'_>,
    scope: &mut StackScope<'_, '_>,
) -> Result<NetworkAttachmentConfig> {
    let [aliases, driver_options, ipv4, ipv6, name, mac, others @ ..] = options.fields([
        "aliases",
        "driver_opts",
        "ipv4_address",
        "ipv6_address",
        "interface_name",
        "mac_address",
        "gw_priority",
        "link_local_ips",
        "priority",
    ])?;

    let instead = "each task gets a free address; reach the service by its name";
    let mut addresses = Vec::new();
    if !scope.context.is_compose {
        scope.ignore_in_stack(ipv4, instead);
        for field in [name, mac] {
            scope.ignore_in_stack(field, "the node sets up the interface");
        }
    } else if let Some(address) = ipv4.read(fixed_addresses::parse)? {
        addresses.push(address.to_string());
    }
    scope.ignore(ipv6, instead);
    others.into_iter().for_each(|other| scope.ignore(other, "the node sets up the interface"));

    let mut aliases = aliases.texts()?;
    if !PREDEFINED.contains(&&*target) {
        aliases.push(service.to_owned());
    }
    let driver_attachment_opts = driver_options.pairs()?;
    Ok(NetworkAttachmentConfig { target, aliases, driver_attachment_opts, addresses })
}

/// The networks to create, and the names of those that must exist.
type NetworkLists = (Vec<Declared<NetworkSpec>>, Vec<Declared<String>>);

/// Returns the networks that services use.
pub(super) fn definitions(scope: &mut StackScope<'_, '_>) -> Result<NetworkLists> {
    let section = Field(scope.root.get("networks"));
    let mut definitions = Vec::new();
    for (key, node) in section.entries()? {
        definitions.push((scope.is_used("networks", key), scope.definition(key, node)?));
    }
    if scope.is_used("networks", "default")
        && section.0.and_then(|all| all.get("default")).is_none()
    {
        definitions.push((true, scope.default_network()));
    }
    let (mut own, mut external) = (Vec::new(), Vec::new());
    for (is_used, mut definition) in definitions {
        definition.name = scope.without_dots(definition.name);
        let fields = definition.keys.fields(KEYS)?;
        let place = definition.place.clone();
        scope.ignore_external(&definition)?;
        match (is_used, definition.is_external) {
            (false, _) => scope.context.warn(&place, "ignored: no service joins it"),
            (true, true) => {
                let internal = definition.keys.0.and_then(|keys| keys.get("internal"));
                if let Some(internal) = internal.filter(|node| node.flag() == Ok(true)) {
                    scope.expected_internal.insert(definition.name.clone(), internal.place.clone());
                }
                external.push(Declared { place, value: definition.name });
            }
            (true, false) => own.push(Declared { place, value: spec(definition, fields, scope)? }),
        }
    }
    check_overlaps(&own, scope);
    Ok((own, external))
}

/// Drops the networks that no service joins, as `default` if all services have `network_mode: none`.
pub(super) fn retain_joined(networks: &mut Vec<Declared<NetworkSpec>>, services: &[StackService]) {
    let tasks = services.iter().flat_map(|service| &service.spec.task);
    let joined = BTreeSet::from_iter(tasks.flat_map(|task| &task.networks).map(|one| &one.target));

    networks.retain(|network| {
        network.value.annotations.as_ref().is_some_and(|own| joined.contains(&own.name))
    });
}

/// Refuses overlapping subnets of overlays. Managers accept them, but never allocate the second network.
fn check_overlaps(networks: &[Declared<NetworkSpec>], scope: &mut StackScope<'_, '_>) {
    let mut subnets = Vec::new();
    for network in networks {
        subnets.extend(overlay_subnets(&network.value).map(|subnet| (subnet, &network.place)));
    }
    // Two subnets overlap only if one contains the other, and then it also contains its successor.
    subnets.sort_by_key(|(subnet, _)| (subnet.network(), subnet.prefix_len()));
    for ((outer, other), (inner, place)) in subnets.iter().zip(subnets.iter().skip(1)) {
        if outer.contains(inner) {
            let text =
                format!("the subnet {inner} overlaps with {outer} of {}: change one", other.key);
            scope.refuse(place, text);
        }
    }
}

/// Returns the subnets that a spec asks managers for. A network that ends at its node has none.
pub fn overlay_subnets(spec: &NetworkSpec) -> impl Iterator<Item = IpNet> {
    let is_overlay =
        spec.driver_config.as_ref().is_none_or(|one| one.name.eq_ignore_ascii_case("overlay"));
    let configs = spec.ipam.iter().filter(move |_| is_overlay).flat_map(|ipam| &ipam.configs);
    configs.filter_map(|config| config.subnet.parse().ok())
}

const KEYS: [&str; 10] = [
    "driver",
    "driver_opts",
    "ipam",
    "internal",
    "attachable",
    "enable_ipv4",
    "enable_ipv6",
    "labels",
    "name",
    "external",
];

/// Converts a network that the stack creates. The fields are the values of `KEYS`.
fn spec(
    definition: Definition<'_>,
    [driver, options, ipam, internal, attachable, ipv4, ipv6, labels, ..]: [Field<'_>; 10],
    scope: &mut StackScope<'_, '_>,
) -> Result<NetworkSpec> {
    let name = driver_name(driver, scope)?;
    let options = driver_options(options, scope)?;

    if let Some(node) = ipv6.0
        && node.flag()?
        && name.eq_ignore_ascii_case("overlay")
    {
        scope.warn(node, "on swarmd nodes, the tasks in an overlay get only IPv4 addresses");
    }
    if ipv4.read(Node::flag)? == Some(false) {
        scope.ignore(ipv4, "every network has IPv4 addresses");
    }

    let ipam = ipam.read(|ipam| addresses(ipam, scope))?;
    Ok(NetworkSpec {
        annotations: Some(scope.annotations(
            "networks",
            &definition.place,
            definition.name,
            labels,
        )?),
        driver_config: Some(Driver { name, options }),
        ipv6_enabled: ipv6.flag()?,
        internal: internal.flag()?,
        ipam: ipam.flatten(),
        attachable: attachable.flag()?,
        ..NetworkSpec::default()
    })
}

/// Returns the name of a network's driver, by default `overlay`. Warns of a driver that does not connect nodes, and
/// refuses plugins. In a Compose project, `bridge` becomes `overlay`, so that services reach each other on any
/// node.
fn driver_name(driver: Field<'_>, scope: &mut StackScope<'_, '_>) -> Result<String> {
    let Some(node) = driver.0 else { return Ok("overlay".to_owned()) };
    let name = node.text()?;
    let is_project_bridge = scope.context.is_compose && name == "bridge";
    if name.is_empty() || is_project_bridge {
        return Ok("overlay".to_owned());
    }

    if LOCAL_DRIVERS.contains(&&*name.to_lowercase()) {
        let warning = format!(
            "a {name} network is limited to one node and does not resolve service names: remove \
             this key to get an overlay"
        );
        scope.warn(node, warning);
    } else if !name.eq_ignore_ascii_case("overlay") {
        scope.refuse(&node.place, "network plugins are not supported: use overlay");
    }
    Ok(name.to_owned())
}

/// Reads `driver_opts`. The bridge networks of a Compose project become overlays, so their bridge options are
/// dropped with a warning. A bridge option that restricts access is refused, because its loss would expose the
/// services.
fn driver_options(
    options: Field<'_>,
    scope: &mut StackScope<'_, '_>,
) -> Result<BTreeMap<String, String>> {
    let mut pairs = options.pairs()?;
    if !scope.context.is_compose {
        return Ok(pairs);
    }

    let instead = "the network is an ordinary overlay";
    for (key, node) in options.entries()? {
        if !key.starts_with(BRIDGE_OPTION_PREFIX) {
            continue;
        }
        let Some(value) = pairs.remove(key) else { continue };

        if is_restricting_bridge_option(key, &value) {
            scope.refuse_in_project(Field(Some(node)), instead);
        } else {
            scope.ignore(Field(Some(node)), instead);
        }
    }
    Ok(pairs)
}

/// Whether an option of a network is one with which a bridge restricts access. An overlay cannot obey it.
pub(crate) fn is_restricting_bridge_option(key: &str, value: &str) -> bool {
    let disables_feature = value == "false";
    let limits_address = key.ends_with("host_binding_ipv4") && value != "0.0.0.0";

    key.starts_with(BRIDGE_OPTION_PREFIX) && (disables_feature || limits_address)
}

fn addresses(ipam: &Node, scope: &mut StackScope<'_, '_>) -> Result<Option<IpamOptions>> {
    let [driver, configs, options] = ipam.fields(["driver", "config", "options"])?;
    scope.ignore(options, "the cluster manages the addresses");
    let configs =
        configs.list()?.iter().map(|config| subnet(config, scope)).collect::<Result<Vec<_>>>()?;
    let name = match driver.text()? {
        name if name.is_empty() && configs.is_empty() => return Ok(None),
        name if name.is_empty() => "default".to_owned(),
        name => name,
    };
    if let Some(driver) = driver.0.filter(|_| !name.eq_ignore_ascii_case("default")) {
        scope.refuse(&driver.place, "plugins for addresses are not supported: use default");
    }
    Ok(Some(IpamOptions { driver: Some(Driver { name, ..Driver::default() }), configs }))
}

fn subnet(config: &Node, scope: &mut StackScope<'_, '_>) -> Result<IpamConfig> {
    let [subnet, range, gateway, reserved] =
        config.fields(["subnet", "ip_range", "gateway", "aux_addresses"])?;
    let subnet = subnet.required(config, "subnet")?;
    let net: IpNet =
        subnet.text()?.parse().map_err(|_| subnet.mismatch("a subnet such as 10.9.0.0/24"))?;
    let has_range = range.text()?.parse::<IpNet>().is_ok_and(|range| net.contains(&range));
    let has_gateway = gateway.text()?.parse::<IpAddr>().is_ok_and(|gateway| net.contains(&gateway));
    if let Some(outside) = range.0.filter(|_| !has_range).or(gateway.0.filter(|_| !has_gateway)) {
        return Err(outside.mismatch(&format!("within {net}")));
    }
    scope.ignore(reserved, "tasks can get these addresses; `ip_range` excludes them");
    let family = if net.addr().is_ipv4() { AddressFamily::Ipv4 } else { AddressFamily::Ipv6 };
    Ok(IpamConfig {
        family: family.into(),
        subnet: subnet.text()?.to_owned(),
        range: range.text()?,
        gateway: gateway.text()?,
        ..IpamConfig::default()
    })
}
