//! The requirements of pending tasks, parsed once for all tasks with the same requirements.

use std::{collections::BTreeMap, sync::Arc};

use protocol::{
    constraint::{Constraint, Label},
    container_option::GpuRequest,
    device::GPU,
    docker_api::SocketRole,
    id::ServiceId,
    image,
    objects::Task,
    swarm::PlacementStrategy,
    wire::{
        self, TaskSpec, generic_resource::Resource, mount, placement_preference::Preference,
        port_config::PublishMode, task_spec::Runtime,
    },
};

use super::{
    extensions::needed_extension,
    filter::architecture,
    side::{ClassNetwork, class_networks, encrypted_ingress, side_keys},
    spread::Draw,
};

/// The maximum number of cached classes, one for each version of a service. A class that is no
/// longer cached is created again.
const REMEMBERED: usize = 4096;

/// A host port: protocol and number.
pub(super) type HostPort = (i32, u32);

/// A reserved number of a generic resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GenericRequest {
    pub(crate) kind: String,
    /// None for a reservation by name, which no node can satisfy.
    pub(crate) count: Option<i64>,
    /// Whether the task also gets all other named resources of this kind that are free on its node.
    pub(crate) takes_all: bool,
}

/// An operating system and an architecture in Go's spelling; empty for any.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Platform {
    pub(crate) os: String,
    pub(crate) architecture: String,
}

/// A mount of a cluster volume.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClusterMount {
    /// The name of a volume, or `group:` and the name of a group of volumes.
    pub(crate) source: String,
    pub(crate) target: String,
    pub(crate) is_readonly: bool,
}

/// What a task spec requires of a node.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Requirements {
    pub(crate) nano_cpus: i64,
    pub(crate) memory_bytes: i64,
    pub(crate) generic: Vec<GenericRequest>,
    pub(crate) image: String,
    pub(crate) volume_drivers: Vec<String>,
    pub(crate) log_driver: Option<String>,
    pub(crate) constraints: Vec<Constraint>,
    pub(crate) platforms: Vec<Platform>,
    /// The maximum number of the service's tasks on one node; 0 is no limit.
    pub(crate) replicas_max: u64,
    pub(crate) mounts: Vec<ClusterMount>,
    pub(crate) spread_over: Vec<Label>,
    pub(crate) strategy: PlacementStrategy,
    /// A part of the spec that only `swarmd` supports, in words for users.
    pub(crate) extension: Option<String>,
    /// The names of the devices that the node must report.
    pub(crate) devices: Vec<String>,
}

/// Tasks with the same requirements, either of one version of a service or without a service.
/// Classes of services come before those of tasks without a service or a spec version.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EquivalenceClass {
    pub(crate) is_alone: bool,
    pub(crate) service: ServiceId,
    pub(crate) version: Option<u64>,
    pub(crate) requirements: Arc<Requirements>,
    pub(crate) ports: Vec<HostPort>,
    /// Whether its node must enforce the role `viewer`.
    pub(crate) is_viewer: bool,
    /// Whether its node must know how to join a network that a user has created in the engine.
    pub(crate) joins_engine_network: bool,
    /// The drivers of the networks. Networks without a driver are left out.
    pub(crate) network_drivers: Vec<String>,
    /// The overlay networks of a container.
    pub(crate) overlays: Vec<ClassNetwork>,
    /// Whether the tasks are containers in the ingress network.
    pub(crate) uses_ingress: bool,
    /// The name of the ingress network, if that asks for encryption.
    pub(crate) encrypted_ingress: Option<String>,
    /// The IDs under which its tasks hold a side; those of `overlays` if it has any.
    pub(crate) side_keys: Vec<String>,
    /// The part of the pseudo-random order of nodes that depends on the service.
    pub(crate) draw: Draw,
}

impl Requirements {
    fn of(spec: &TaskSpec) -> Self {
        let reserved = reserved(spec).cloned().unwrap_or_default();
        let none = wire::Placement::default();
        let placement = spec.placement.as_ref().unwrap_or(&none);
        let mounts = mounts(spec);
        let devices = spec.container().into_iter().flat_map(wire::ContainerSpec::required_devices);

        Self {
            nano_cpus: reserved.nano_cpus,
            memory_bytes: reserved.memory_bytes,
            generic: reserved
                .generic
                .iter()
                .filter_map(|resource| wanted(resource, spec))
                .collect(),
            image: match &spec.runtime {
                Some(Runtime::Container(container)) => container.image.clone(),
                // The container exists already, in the engine that has requested the attachment.
                Some(Runtime::Attachment(_)) => "(network attachment)".to_owned(),
                Some(Runtime::Generic(_)) | None => image::HOST.to_owned(),
            },
            volume_drivers: mounts.iter().filter_map(volume_driver).collect(),
            log_driver: spec.log_driver.as_ref().map(|driver| driver.name.clone()),
            // The control API refuses invalid constraints. Those that were stored in another way
            // are ignored.
            constraints: Constraint::parse_all(&placement.constraints).unwrap_or_default(),
            platforms: placement.platforms.iter().map(Platform::of).collect(),
            replicas_max: placement.max_replicas,
            mounts: mounts.iter().filter_map(cluster_mount).collect(),
            spread_over: placement.preferences.iter().filter_map(label).collect(),
            strategy: placement.strategy(),
            extension: needed_extension(spec),
            devices: devices.map(str::to_owned).collect(),
        }
    }

    /// Whether the task reserves any resources.
    pub(crate) fn reserves(&self) -> bool {
        self.nano_cpus != 0 || self.memory_bytes != 0 || !self.generic.is_empty()
    }
}

impl Platform {
    pub(crate) fn of(platform: &wire::Platform) -> Self {
        let architecture = architecture(&platform.architecture).to_owned();
        Self { os: platform.os.clone(), architecture }
    }
}

/// Converts one reservation of a generic resource, such as two GPUs, into what the scheduler looks for on a
/// node.
fn wanted(resource: &wire::GenericResource, spec: &TaskSpec) -> Option<GenericRequest> {
    Some(match resource.resource.as_ref()? {
        Resource::DiscreteResourceSpec(wanted) => {
            // `gpus=all` is stored as a reservation of one GPU. The task also gets the other free GPUs of its
            // node.
            let takes_all =
                wanted.kind == GPU && spec.engine_flags().gpus() == Some(GpuRequest::AllFree);
            GenericRequest { kind: wanted.kind.clone(), count: Some(wanted.value), takes_all }
        }
        Resource::NamedResourceSpec(wanted) => {
            // A spec cannot reserve a resource by name. No node satisfies a request without a
            // count.
            GenericRequest { kind: wanted.kind.clone(), count: None, takes_all: false }
        }
    })
}

/// The reservations of a spec.
pub(crate) fn reserved(spec: &TaskSpec) -> Option<&wire::Resources> {
    spec.resources.as_ref()?.reservations.as_ref()
}

fn mounts(spec: &TaskSpec) -> &[wire::Mount] {
    spec.container().map_or(&[], |container| &container.mounts)
}

fn volume_driver(mount: &wire::Mount) -> Option<String> {
    let driver = mount.volume_options.as_ref()?.driver_config.as_ref()?;
    let is_plugin = mount.r#type() == mount::Type::Volume;
    (is_plugin && !["", "local"].contains(&driver.name.as_str())).then(|| driver.name.clone())
}

fn cluster_mount(mount: &wire::Mount) -> Option<ClusterMount> {
    let wire::Mount { source, target, readonly, .. } = mount;
    let (source, target) = (source.clone(), target.clone());
    (mount.r#type() == mount::Type::Cluster).then_some(ClusterMount {
        source,
        target,
        is_readonly: *readonly,
    })
}

fn label(preference: &wire::PlacementPreference) -> Option<Label> {
    match preference.preference.as_ref()? {
        Preference::Spread(spread) => Label::named(&spread.spread_descriptor),
    }
}

fn is_viewer(task: &Task) -> bool {
    SocketRole::of(Some(&task.service_annotations)) == SocketRole::Viewer
}

/// The host ports that a task uses.
pub(crate) fn host_ports(task: &Task) -> Vec<HostPort> {
    let ports = task.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let host = i32::from(PublishMode::Host);
    ports
        .filter(|port| port.publish_mode == host && port.published_port != 0)
        .map(|port| (port.protocol, port.published_port))
        .collect()
}

/// Whether a task is a container that gets connections through the ingress network, for an HTTP
/// route or for a port in ingress mode. A process listens on its ports itself.
pub(crate) fn uses_ingress(task: &Task) -> bool {
    let is_container =
        task.spec.container().is_some_and(|container| !image::is_host(&container.image));
    let mut ports = task.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let ingress = i32::from(PublishMode::Ingress);
    let has_ingress_ports = is_container && ports.any(|port| port.publish_mode == ingress);

    has_ingress_ports || task.spec.is_proxied_container()
}

/// The network drivers that a node must have. That of the ingress network is not among them:
/// the side of the task decides about it.
fn network_drivers(task: &Task) -> impl Iterator<Item = &str> {
    let networks = task.networks.iter().filter_map(|attachment| attachment.network.as_ref());
    let networks = networks.filter(|network| !network.is_ingress());
    let drivers = networks.filter_map(|network| network.driver_state.as_ref());
    drivers.map(|driver| driver.name.as_str()).filter(|name| !name.is_empty())
}

fn joins_engine_network(task: &Task) -> bool {
    let mut networks = task.networks.iter().filter_map(|attachment| attachment.network.as_ref());

    networks.any(|network| network.is_of_engine())
}

impl EquivalenceClass {
    /// Creates the class of a task without the cache.
    pub(crate) fn of(task: &Task) -> Self {
        Self {
            is_alone: task.spec_version.is_none() || task.service_id.is_empty(),
            service: task.service_id.clone(),
            version: task.spec_version,
            requirements: Arc::new(Requirements::of(&task.spec)),
            ports: host_ports(task),
            is_viewer: is_viewer(task),
            joins_engine_network: joins_engine_network(task),
            network_drivers: network_drivers(task).map(str::to_owned).collect(),
            overlays: class_networks(task),
            uses_ingress: uses_ingress(task),
            encrypted_ingress: encrypted_ingress(task),
            side_keys: side_keys(task),
            draw: Draw::of(task.service_id.as_str()),
        }
    }
}

/// A cache of classes. Most tasks have the same spec as an earlier one.
#[derive(Debug, Default)]
pub(crate) struct EquivalenceClasses {
    known: BTreeMap<(ServiceId, Option<u64>), CachedClass>,
}

#[derive(Debug)]
struct CachedClass {
    spec: Arc<TaskSpec>,
    endpoint: Option<Arc<wire::Endpoint>>,
    kind: Arc<EquivalenceClass>,
}

impl EquivalenceClasses {
    /// The class of a task.
    pub(crate) fn of(&mut self, task: &Task) -> Arc<EquivalenceClass> {
        let key = (task.service_id.clone(), task.spec_version);
        if let Some(known) = self.known.get(&key)
            && is_same(&known.spec, &task.spec)
            && known.has_endpoint_of(task)
            && known.kind.is_viewer == is_viewer(task)
            && side_keys(task) == known.kind.side_keys
            && network_drivers(task).eq(known.kind.network_drivers.iter().map(String::as_str))
        {
            return known.kind.clone();
        }
        let kind = Arc::new(EquivalenceClass::of(task));
        if self.known.len() >= REMEMBERED {
            self.known.clear();
        }
        let (spec, endpoint) = (task.spec.clone(), task.endpoint.clone());
        self.known.insert(key, CachedClass { spec, endpoint, kind: kind.clone() });
        kind
    }
}

impl CachedClass {
    fn has_endpoint_of(&self, task: &Task) -> bool {
        match (&self.endpoint, &task.endpoint) {
            (None, None) => true,
            (Some(known), Some(own)) => is_same(known, own),
            (None, Some(_)) | (Some(_), None) => false,
        }
    }
}

fn is_same<T: PartialEq>(left: &Arc<T>, right: &Arc<T>) -> bool {
    Arc::ptr_eq(left, right) || left == right
}
