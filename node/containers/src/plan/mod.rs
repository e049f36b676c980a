//! Translates a task into what the Engine API needs for its container, without access to an engine.

mod api_version;
mod compose;
mod gateway_use;
mod health_check;
mod mounts;
mod networks;
mod options;
mod overlays;
mod payloads;
mod ports;
mod resources;
mod security;
#[cfg(test)]
mod tests;
mod unsupported_container;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use bollard::{
    ClientVersion,
    models::{
        ContainerCreateBody, EndpointSettings, HostConfig, HostConfigIsolationEnum,
        HostConfigLogConfig, NetworkCreateRequest, NetworkingConfig, VolumeCreateRequest,
    },
};
use node_task_inputs::{
    payloads::PayloadFile,
    values::{GRACE_PERIOD_MS, generic_resources, milliseconds},
};
use protocol::{
    cluster_image,
    image::is_host,
    template::{Context, expand_container},
    wire::{
        self,
        container_spec::{DnsConfig, Isolation},
    },
};

use self::{
    api_version::check_mounts,
    health_check::health_check,
    mounts::{mounts, volumes},
    payloads::payloads,
    ports::port_bindings,
    security::security_options,
};

pub use self::{
    gateway_use::{GATEWAY_PRIORITY, is_gateway},
    mounts::tmpfs_flags,
    overlays::ROUTER_LABEL,
};
pub(super) use self::{
    gateway_use::{GATEWAY_SORTED_FIRST, GatewayUse},
    networks::{
        Routers, container_networks, has_overlays, joins_host, network_name, network_names,
    },
    options::device_mapping,
    overlays::{BRIDGE_NAME_OPTION, INGRESS_LABEL, gateway_request, has_router},
    payloads::payload_mounts,
    resources::resources,
    unsupported_container::UnsupportedContainer,
};

/// The label with the ID of the node that runs a container or has created a network.
pub(super) const NODE_LABEL: &str = "com.docker.swarm.node.id";
/// The label with the ID of the task of a container.
pub const TASK_LABEL: &str = "com.docker.swarm.task.id";
/// The label with the name with which a container was created.
pub(crate) const NAME_LABEL: &str = "com.docker.swarm.task.name";
/// The label with the name of the service of a container.
pub(super) const SERVICE_LABEL: &str = "com.docker.swarm.service.name";
/// The label with the ID that a network has in its cluster.
pub const NETWORK_LABEL: &str = "swarm.network.id";
/// The label that tells the containers and networks of this executor from those of the engine's own
/// swarm mode. Its value is [`OWNER`].
pub const OWNER_LABEL: &str = "swarm.executor";
/// The value of that label.
pub const OWNER: &str = "swarmd";

/// The version of the API from which an engine accepts names and priorities for the interfaces of a container.
pub(super) const INTERFACE_SETTINGS_SINCE: ClientVersion =
    ClientVersion { major_version: 1, minor_version: 48 };

/// What the engine needs for the container of a task.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ContainerPlan {
    pub(super) name: String,
    pub(super) image: String,
    /// The credentials for the registry of the image, in Docker's encoding; empty without any.
    pub(super) registry_auth: String,
    pub(super) body: ContainerCreateBody,
    /// The networks that must exist before the container.
    pub(super) networks: Vec<NetworkCreateRequest>,
    /// The names of the networks that a user has created in the engine. The node only joins them.
    pub(super) external_networks: BTreeSet<String>,
    /// The settings in the networks that the container joins before it starts, by their names.
    /// Engines before version 25 create a container in one network at most.
    pub(super) further_endpoints: BTreeMap<String, EndpointSettings>,
    /// Decides whether the gateway bridge stays among these, once the networks of the engine are known.
    pub(super) gateway_use: GatewayUse,
    /// The name server and the settings for the container's `resolv.conf`, if it needs one of ours.
    pub(super) resolver: Option<(Ipv4Addr, DnsConfig)>,
    /// The volumes with a driver configuration, which must exist before the container.
    pub(super) volumes: Vec<VolumeCreateRequest>,
    /// The secrets and configs that the container gets as files.
    pub(super) payloads: Vec<PayloadFile>,
    /// How long the container may take to stop before the engine kills it.
    pub(super) grace_period_seconds: i32,
}

impl ContainerPlan {
    /// Whether the container has a MAC address from the files of its project.
    pub(super) fn has_mac_address(&self) -> bool {
        self.initial_endpoints().any(|(_, endpoint)| endpoint.mac_address.is_some())
    }

    /// Returns the settings in the networks with which the container is created, by their names.
    pub(super) fn initial_endpoints(&self) -> impl Iterator<Item = (&String, &EndpointSettings)> {
        let configs = self.body.networking_config.iter();
        configs.flat_map(|config| config.endpoints_config.iter().flatten())
    }

    /// Joins the gateway bridge under the name that the engine has for it, or not at all for `None`.
    pub(super) fn set_gateway(&mut self, name: Option<&str>) {
        let endpoint = self.further_endpoints.remove(network::GATEWAY);
        if let Some((name, endpoint)) = name.zip(endpoint) {
            self.further_endpoints.insert(name.to_owned(), endpoint);
        }
    }
}

/// Returns how to run a task as a container of the described node, whose engine speaks this
/// version of the API.
pub(super) fn container_plan(
    task: &wire::Task,
    node: &wire::NodeDescription,
    version: ClientVersion,
    routers: &Routers,
) -> Result<ContainerPlan, UnsupportedContainer> {
    let spec = task.spec.as_ref().ok_or(UnsupportedContainer::Runtime)?;
    let Some(container) = spec.container() else {
        return Err(UnsupportedContainer::Runtime);
    };
    if is_host(&container.image) {
        return Err(UnsupportedContainer::Host);
    }

    let context = Context::of_task(task, node);
    let container = expand_container(container, &context)?;
    let mounts = mounts(&container.mounts)?;

    let mut networks = container_networks(task, routers)?;
    if version >= INTERFACE_SETTINGS_SINCE {
        networks.apply_interface_settings(&container);
        networks.name_interfaces();
        networks.rank_ways_out();
    }
    let initial_endpoints = networks.take_initial_endpoints();

    let grace_period = container.stop_grace_period.as_ref().map_or(GRACE_PERIOD_MS, milliseconds);
    // Rounded up, because the engine kills a container at once if it has 0 seconds.
    let grace_period_seconds = i32::try_from(grace_period.div_ceil(1_000)).unwrap_or(i32::MAX);
    let mut body = ContainerCreateBody {
        // The engine uses it when the machine shuts down.
        stop_timeout: Some(grace_period_seconds.into()),
        host_config: Some(HostConfig {
            mounts: list(mounts),
            security_opt: list(security_options(container.privileges.as_ref())?),
            network_mode: networks.mode,
            ..host_config(task, &container, node)
        }),
        networking_config: Some(NetworkingConfig { endpoints_config: map(initial_endpoints) }),
        ..container_config(task, &container, &context)
    };
    let host = body.host_config.get_or_insert_default();
    if let Some(server) = networks.name_server {
        // The resolver forwards to the servers of the spec.
        host.dns = Some(vec![server.to_string()]);
    }
    compose::pass_tmpfs_options(&container, host);
    check_mounts(task, host.mounts.as_deref().unwrap_or_default(), version)?;
    compose::describe(task, &container, &mut body);
    compose::name_traefik_network(task, &mut body);
    options::apply(&container, &mut body).map_err(UnsupportedContainer::Option)?;

    let labels = body.labels.get_or_insert_default();
    labels.remove(INGRESS_LABEL);
    labels.extend(networks.ingress.map(|address| (INGRESS_LABEL.to_owned(), address.to_string())));

    let pull = container.pull_options.clone().unwrap_or_default();
    Ok(ContainerPlan {
        name: context.task_name,
        image: container.image.clone(),
        registry_auth: pull.registry_auth,
        body,
        networks: networks.created,
        external_networks: networks.external,
        further_endpoints: networks.endpoints,
        gateway_use: networks.gateway_use,
        resolver: networks
            .name_server
            .map(|server| (server, container.dns_config.clone().unwrap_or_default())),
        volumes: volumes(&container.mounts),
        payloads: payloads(&container)?,
        grace_period_seconds,
    })
}

/// Returns the name of an image in the engine. For an image of the cluster, `NAME@sha256:HASH`
/// becomes `NAME:HASH`, because this daemon names the image by a tag, which cannot contain `@`. All
/// other names stay as they are.
pub(super) fn local_name(image: &str) -> String {
    if let Some(reference) = cluster_image::reference(image)
        && let Some(hash) = reference.digest.and_then(cluster_image::hex)
    {
        return format!("{}{}:{hash}", cluster_image::PREFIX, reference.name);
    }
    image.to_owned()
}

/// The settings of the process in the container.
fn container_config(
    task: &wire::Task,
    container: &wire::ContainerSpec,
    context: &Context,
) -> ContainerCreateBody {
    let mut env = container.env.clone();
    env.extend(generic_resources(&task.assigned_generic_resources));
    ContainerCreateBody {
        image: text(&local_name(&container.image)),
        labels: map(labels(task, container, context)),
        // The image keeps its entry point if there are only arguments.
        entrypoint: list(container.command.clone()),
        cmd: list(container.args.clone()),
        env: list(env),
        hostname: text(&container.hostname),
        user: text(&container.user),
        working_dir: text(&container.dir),
        tty: flag(container.tty),
        open_stdin: flag(container.open_stdin),
        stop_signal: text(&container.stop_signal),
        healthcheck: container.healthcheck.as_ref().map(health_check),
        exposed_ports: list(port_bindings(task).into_keys().collect()),
        ..ContainerCreateBody::default()
    }
}

/// The labels of the spec, then those of the task, then those by which the container is found.
fn labels(
    task: &wire::Task,
    container: &wire::ContainerSpec,
    context: &Context,
) -> BTreeMap<String, String> {
    let mut labels = container.labels.clone();
    labels.extend(task.annotations.iter().flat_map(|own| own.labels.clone()));
    let ours = [
        (OWNER_LABEL, OWNER),
        (NODE_LABEL, &*task.node_id),
        (TASK_LABEL, &*task.id),
        ("com.docker.swarm.task", ""),
        (NAME_LABEL, &*context.task_name),
        ("com.docker.swarm.service.id", &*task.service_id),
        (SERVICE_LABEL, &*context.service_name),
    ];
    labels.extend(ours.map(|(name, value)| (name.to_owned(), value.to_owned())));
    labels
}

/// The settings that every engine has, and that cannot be refused here.
fn host_config(
    task: &wire::Task,
    container: &wire::ContainerSpec,
    node: &wire::NodeDescription,
) -> HostConfig {
    let resolver = container.dns_config.clone().unwrap_or_default();
    let ports = port_bindings(task).into_iter().map(|(port, bindings)| (port, Some(bindings)));
    HostConfig {
        group_add: list(container.groups.clone()),
        cap_add: list(container.capability_add.clone()),
        cap_drop: list(container.capability_drop.clone()),
        readonly_rootfs: flag(container.read_only),
        sysctls: map(container.sysctls.clone()),
        init: container.init,
        isolation: match container.isolation() {
            Isolation::Default => None,
            Isolation::Process => Some(HostConfigIsolationEnum::PROCESS),
            Isolation::Hyperv => Some(HostConfigIsolationEnum::HYPERV),
        },
        dns: list(resolver.nameservers),
        dns_search: list(resolver.search),
        dns_options: list(resolver.options),
        extra_hosts: list(extra_hosts(&container.hosts)),
        port_bindings: map(ports.collect()),
        log_config: task.log_driver.clone().map(|driver| HostConfigLogConfig {
            typ: text(&driver.name),
            config: map(driver.options),
        }),
        ..resources(task, container, node)
    }
}

/// Converts lines of a hosts file, `address name [alias…]`, into `name:address`.
fn extra_hosts(lines: &[String]) -> Vec<String> {
    let hosts = lines.iter().flat_map(|line| {
        let mut words = line.split_whitespace();
        let address = words.next().unwrap_or_default();
        words.map(move |name| format!("{name}:{address}"))
    });
    hosts.collect()
}

// What a spec leaves empty is left out of the requests: the image or the engine then decides.

fn text(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

fn flag(is_on: bool) -> Option<bool> {
    is_on.then_some(true)
}

fn list<T>(items: Vec<T>) -> Option<Vec<T>> {
    (!items.is_empty()).then_some(items)
}

fn map<V, M: FromIterator<(String, V)>>(pairs: BTreeMap<String, V>) -> Option<M> {
    (!pairs.is_empty()).then(|| pairs.into_iter().collect())
}
