//! A *restriction* is a key that takes something away from a service: an address on which it is reached, its network, or
//! resources of its node. This module handles the restrictions for which SwarmKit's spec has no field. Each is obeyed or
//! refused. The plan of a deployment raises the refusals, because only it knows whether the service is deployed already.

use std::collections::BTreeSet;

use protocol::{
    container_option::{OPTIONS, SETTING},
    database_port::database_of,
    image::is_host,
    wire::{EndpointSpec, NetworkAttachmentConfig, PortConfig, Privileges, ServiceSpec},
};

use super::{options, ports, scope::StackScope};
use crate::{
    diagnostic::{Place, Result},
    notation,
    tree::{Field, LIMITING_OPTION_KEY, Node},
};

/// The runtimes that isolate a container no more than the default does.
const PLAIN_RUNTIMES: [&str; 4] = ["crun", "io.containerd.runc.v2", "nvidia", "runc"];

/// The kinds of `security_opt` that confine a container. The others lift a protection.
const CONFINING_OPTIONS: [&str; 3] = ["apparmor", "label", "no-new-privileges"];

/// A restriction in the files.
#[derive(Clone, Debug)]
pub(crate) struct Restriction {
    pub(crate) place: Place,
    /// How messages and the record of the stack call it, such as `network_mode: none`.
    pub(crate) name: String,
    /// Why it cannot be obeyed, and what to write instead. `None` if the spec obeys it.
    pub(crate) refusal: Option<String>,
}

/// What the files of a service say about its restrictions, beyond its spec.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServiceRestrictions {
    pub(crate) listed: Vec<Restriction>,
    /// The usual ports of databases that the files publish with the address `0.0.0.0` or `::`.
    pub(crate) confirmed_ports: BTreeSet<u32>,
    /// `None` if no restriction has changed the spec.
    unrestricted: Option<UnrestrictedParts>,
}

/// The parts of a spec that restrictions change, as they were before.
#[derive(Clone, Debug, PartialEq)]
struct UnrestrictedParts {
    networks: Vec<NetworkAttachmentConfig>,
    endpoint: Option<EndpointSpec>,
    options: Vec<String>,
}

impl UnrestrictedParts {
    fn of(spec: &ServiceSpec) -> Self {
        Self {
            networks: spec.task.as_ref().map(|task| task.networks.clone()).unwrap_or_default(),
            endpoint: spec.endpoint.clone(),
            options: spec.container().map(|one| one.options.clone()).unwrap_or_default(),
        }
    }
}

impl ServiceRestrictions {
    /// Returns the spec that `docker stack deploy` and our releases up to 0.6 write for the same files.
    pub(crate) fn lifted_from(&self, spec: &ServiceSpec) -> ServiceSpec {
        let mut lifted = spec.clone();
        let Some(parts) = self.unrestricted.clone() else { return lifted };

        lifted.task.get_or_insert_default().networks = parts.networks;
        lifted.endpoint = parts.endpoint;
        if let Some(container) = lifted.container_mut() {
            container.options = parts.options;
        }
        lifted
    }
}

/// Whether a key of a service that SwarmKit's spec lacks is a restriction with this value.
pub(super) fn is_restriction(key: &str, value: &Node) -> bool {
    let text = value.as_text().unwrap_or_default();

    match key {
        "blkio_config" => value.as_map().is_some_and(|limits| {
            limits.keys().any(|name| name.ends_with("_bps") || name.ends_with("_iops"))
        }),
        "cgroup" => text == "private",
        "cgroup_parent" | "cpuset" => !text.is_empty(),
        "cpu_period" | "cpu_quota" => !matches!(text, "" | "0" | "-1"),
        "ipc" => text == "none",
        "network_mode" => text == "none" || text.contains(':'),
        "runtime" => !text.is_empty() && !PLAIN_RUNTIMES.contains(&text),
        "storage_opt" => value.get("size").is_some(),
        _ => false,
    }
}

/// Whether an item of `security_opt` is a restriction that SwarmKit's spec cannot express, such as a profile of `AppArmor`.
pub(super) fn is_confining_option(text: &str) -> bool {
    let kind = text.split(['=', ':']).next().unwrap_or_default();
    let no_profile = |_: &str| Ok(Vec::new());

    CONFINING_OPTIONS.contains(&kind)
        && notation::add_security_option(&mut Privileges::default(), text, no_profile).is_err()
}

/// Makes the spec of a service obey its restrictions, and lists them with those that it cannot obey.
pub(super) fn apply(
    service: &Node,
    spec: &mut ServiceSpec,
    scope: &StackScope<'_, '_>,
) -> Result<ServiceRestrictions> {
    let before = UnrestrictedParts::of(spec);
    let mut pass = RestrictionPass { service, spec, listed: Vec::new() };

    pass.refuse_unsupported(scope);
    // In a Compose project, the keys below become container options whether they restrict or not.
    if !scope.context.is_compose {
        pass.limit_ports()?;
        pass.restrict_network();
        pass.confine_container()?;
    }

    let listed = pass.listed;
    let has_changed = before != UnrestrictedParts::of(spec);
    Ok(ServiceRestrictions {
        listed,
        confirmed_ports: confirmed_ports(service)?,
        unrestricted: has_changed.then_some(before),
    })
}

fn confirmed_ports(service: &Node) -> Result<BTreeSet<u32>> {
    let mut targets = BTreeSet::new();

    for item in items(service, "ports").iter().filter(|item| ports::names_all_addresses(item)) {
        let port = ports::parse(item)?;
        if database_of(&port).is_some() {
            targets.insert(port.target_port);
        }
    }
    Ok(targets)
}

fn items<'n>(service: &'n Node, key: &str) -> &'n [Node] {
    Field(service.get(key)).one_or_more()
}

/// Names a port with its address, such as `127.0.0.1:8080:80`.
fn port_name(item: &Node) -> String {
    ["host_ip", "published", "target"].map(|key| item.text_of(key)).join(":")
}

/// The state while the restrictions of one service are applied.
struct RestrictionPass<'p> {
    service: &'p Node,
    spec: &'p mut ServiceSpec,
    listed: Vec<Restriction>,
}

impl<'p> RestrictionPass<'p> {
    /// Returns the value of a key if it is a restriction.
    fn restriction(&self, key: &str) -> Option<&'p Node> {
        self.service.get(key).filter(|value| is_restriction(key, value))
    }

    fn is_process(&self) -> bool {
        self.spec.container().is_some_and(|container| is_host(&container.image))
    }

    fn is_on_host(&self) -> bool {
        self.spec.task.iter().flat_map(|task| &task.networks).any(|one| one.target == "host")
    }

    /// Lists a restriction. The ports of a range share one place, and are listed once.
    fn list(&mut self, node: &Node, name: String, refusal: Option<String>) {
        if self.listed.last().is_none_or(|last| last.place != node.place) {
            self.listed.push(Restriction { place: node.place.clone(), name, refusal });
        }
    }

    fn refuse(&mut self, node: &Node, name: String, why: &str) {
        self.list(node, name, Some(why.to_owned()));
    }

    /// Lists a restriction that `change` turns into container options. Refuses it if the service can have none.
    fn obey(
        &mut self,
        node: &Node,
        name: String,
        change: impl FnOnce(&mut ServiceSpec) -> std::result::Result<(), String>,
    ) {
        let label = format!("swarm.{SETTING}");
        let refusal = if self.is_process() {
            Some("a process (`image: host`) cannot have this: remove it, or name an image".into())
        } else if self.spec.label(&label).is_some() {
            Some(format!(
                "the label {label} would override this: move the options of that label to \
                 `x-swarm.container_options`"
            ))
        } else {
            change(self.spec).err()
        };

        self.list(node, name, refusal);
    }

    /// Refuses what neither a stack nor a project can obey.
    fn refuse_unsupported(&mut self, scope: &StackScope<'_, '_>) {
        if let Some(limits) = self.restriction("blkio_config") {
            let why = "a cluster cannot limit the rate of a device: remove these limits";
            self.refuse(limits, "blkio_config".to_owned(), why);
        }

        for mount in items(self.service, "volumes") {
            let Some(option) = mount.get(LIMITING_OPTION_KEY).and_then(Node::as_text) else {
                continue;
            };
            let why = format!(
                "a mount cannot have the option `{option}`: write `ro` for a read-only mount, or \
                 remove the option"
            );
            self.refuse(mount, format!("{}:{option}", mount.text_of("target")), &why);
        }

        if self.is_on_host() {
            let why = "on the network of its node, the program selects its own addresses: set the \
                       address in the program and remove this port, or leave that network";
            let limited = items(self.service, "ports").iter().filter(|one| ports::has_address(one));
            limited.for_each(|item| self.refuse(item, port_name(item), why));
        }
        if self.is_process() {
            self.refuse_isolation_of_process(scope);
        }
    }

    fn refuse_isolation_of_process(&mut self, scope: &StackScope<'_, '_>) {
        let why = "a process (`image: host`) is on the network of its machine, and cannot be \
                   isolated: remove this key, or name an image";

        if let Some(mode) = self.restriction("network_mode") {
            self.refuse(mode, setting_name("network_mode", mode), why);
        }

        let Some(networks) = self.service.get("networks") else { return };
        let is_internal = |key: &String| {
            let definition = scope.root.get("networks").and_then(|all| all.get(key));
            Field(definition.and_then(|network| network.get("internal"))).flag() == Ok(true)
        };
        if networks.as_map().is_some_and(|all| !all.is_empty() && all.keys().all(is_internal)) {
            self.refuse(networks, "internal networks".to_owned(), why);
        }
    }

    /// Makes each port that has an address listen only there.
    fn limit_ports(&mut self) -> Result<()> {
        if self.is_on_host() {
            return Ok(());
        }

        let (limited, open): (Vec<_>, Vec<_>) =
            items(self.service, "ports").iter().partition(|item| ports::has_address(item));
        let mut open_numbers = BTreeSet::new();
        for item in open {
            let port = ports::parse(item)?;
            open_numbers.insert((port.published_port, port.protocol));
        }

        for item in limited {
            let port = ports::parse(item)?;
            let is_also_open = port.published_port != 0
                && open_numbers.contains(&(port.published_port, port.protocol));
            if !is_also_open {
                let address = item.text_of("host_ip");
                self.obey(item, port_name(item), |spec| limit_port(spec, &port, address));
            }
        }
        Ok(())
    }

    fn restrict_network(&mut self) {
        let Some(mode) = self.restriction("network_mode").filter(|_| !self.is_process()) else {
            return;
        };
        let name = setting_name("network_mode", mode);
        let has_networks = self.service.get("networks").and_then(Node::as_map);

        if mode.as_text() != Some("none") {
            let why = "the services of a stack cannot share a network: deploy a \
                       `network_mode: service:NAME` with `swarmctl up`, or remove this key";
            self.refuse(mode, name, why);
        } else if has_networks.is_some_and(|all| !all.is_empty()) || !self.spec.ports().is_empty() {
            let why = "a container without a network has no `networks` and no `ports`: remove them";
            self.refuse(mode, name, why);
        } else {
            self.obey(mode, name, |spec| {
                spec.task.get_or_insert_default().networks.clear();
                spec.container_mut().expect("every service has a container").disable_network();
                Ok(())
            });
        }
    }

    /// Adds the container options that limit or isolate a container.
    fn confine_container(&mut self) -> Result<()> {
        for option in OPTIONS {
            let Some(node) = self.restriction(option.compose_key) else { continue };
            let values = options::option_values(node, option.kind);

            self.obey(node, setting_name(option.compose_key, node), |spec| {
                let values = values.map_err(|error| error.to_string())?;
                values.iter().try_for_each(|value| add_option(spec, option.name, value))
            });
        }

        for item in items(self.service, "security_opt") {
            let text = item.text()?;
            if is_confining_option(text) {
                let name = setting_name("security_opt", item);
                self.obey(item, name, |spec| add_option(spec, "security-opt", text));
            }
        }
        Ok(())
    }
}

/// Names a key, with its value if that is a single one.
fn setting_name(key: &str, value: &Node) -> String {
    value.as_text().map_or(key.to_owned(), |text| format!("{key}: {text:.64}"))
}

fn add_option(spec: &mut ServiceSpec, name: &str, value: &str) -> std::result::Result<(), String> {
    spec.container_mut().expect("every service has a container").add_option(name, value)
}

/// Limits the ports of a spec that have the numbers and the protocol of `wanted` to an address.
fn limit_port(
    spec: &mut ServiceSpec,
    wanted: &PortConfig,
    address: &str,
) -> std::result::Result<(), String> {
    let identity = |port: &PortConfig| (port.published_port, port.target_port, port.protocol);
    let ServiceSpec { endpoint: Some(endpoint), task: Some(task), .. } = spec else {
        unreachable!("every service has an endpoint and a task");
    };
    let container = task.container_mut().expect("every service has a container");

    let mut matching = endpoint.ports.iter_mut().filter(|port| identity(port) == identity(wanted));
    matching.try_for_each(|port| ports::limit_to_address(port, address, container))
}
