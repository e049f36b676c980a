//! The filters, which decide whether a node can run a task, and their texts. Further rules are in
//! `docs/internals/design/scheduler.md`.

pub use protocol::reason::PlacementFilter as Filter;
use protocol::{
    condition::{ConditionKind, NodeCondition},
    docker_api::VIEWER_PLUGIN,
    image::is_host,
    objects::Node,
    reason::{Sentence, StatusReason},
    wire::{PluginDescription, node_spec::Availability, node_status::State},
};

use super::{
    equivalence_class::{EquivalenceClass, Platform},
    node_set::NodeInfo,
    side::NetworkSide,
};

/// The type of plugins that name what a node of this project runs tasks with. Other nodes are
/// container engines themselves and have none.
const RUNTIME: &str = "Runtime";

/// The runtimes that run tasks as processes of the host, and as containers.
const PROCESS: &str = "process";
const DOCKER: &str = "docker";

/// The types of plugins, as engines name them.
const VOLUME: &str = "Volume";
const NETWORK: &str = "Network";
const LOG: &str = "Log";

/// The driver of networks that span nodes.
const OVERLAY: &str = "overlay";

/// The first filter that a node fails among those that do not depend on its tasks. `side` is the
/// result of `NodeSet::side`.
pub(crate) fn first_static_failure(
    kind: &EquivalenceClass,
    node: &Node,
    side: &NetworkSide,
) -> Option<Filter> {
    let asks = &kind.requirements;
    let failed = if !is_ready(node) {
        Filter::Ready
    } else if node.is_retired() {
        Filter::Release
    } else if node.disk_error().is_some() {
        Filter::Disk
    } else if engine_fault(kind, node).is_some() {
        Filter::Engine
    } else if !runs(&asks.image, node) {
        Filter::Runtime
    } else if missing_extension(kind, node).is_some() || missing_plugin(kind, node).is_some() {
        Filter::Plugin
    } else if missing_device(kind, node).is_some() {
        Filter::Device
    } else if !side.admits(node) {
        side.filter()
    } else if !asks.constraints.iter().all(|one| one.matches(node)) {
        Filter::Constraints
    } else if !fits_platform(&asks.platforms, node) {
        Filter::Platform
    } else {
        return None;
    };
    Some(failed)
}

/// Whether a node passes the filters that only read its description and its labels.
pub(crate) fn fits_description(kind: &EquivalenceClass, node: &Node) -> bool {
    let asks = &kind.requirements;
    runs(&asks.image, node)
        && missing_extension(kind, node).is_none()
        && missing_plugin(kind, node).is_none()
        && missing_device(kind, node).is_none()
        && asks.constraints.iter().all(|one| one.matches(node))
        && fits_platform(&asks.platforms, node)
}

impl NetworkSide {
    /// The filter that the nodes of other sides fail.
    pub(crate) fn filter(&self) -> Filter {
        match self {
            Self::Engines(_) => Filter::Plugin,
            Self::Encrypted(_) => Filter::Encryption,
            Self::Any | Self::Swarmd(_) | Self::Split(..) => Filter::Overlay,
        }
    }
}

/// The first filter that a node fails, except the volumes filter. `static_failure` is the result of
/// [`first_static_failure`].
pub(crate) fn first_failure(
    kind: &EquivalenceClass,
    place: &NodeInfo,
    static_failure: Option<Filter>,
) -> Option<Filter> {
    if matches!(
        static_failure,
        Some(Filter::Ready | Filter::Release | Filter::Disk | Filter::Engine)
    ) {
        return static_failure;
    }
    if kind.requirements.reserves() && !place.load.taken.fits(place.offered(), &kind.requirements) {
        return Some(Filter::Resources);
    }
    if static_failure.is_some() {
        return static_failure;
    }
    let is_taken = kind.ports.iter().any(|port| place.load.ports.contains_key(port));
    if is_taken && !injected_bug!(HostPortShared) {
        return Some(Filter::HostPort);
    }
    let replicas_max = kind.requirements.replicas_max;
    let is_below = replicas_max == 0 || place.load.active_of(&kind.service) < replicas_max;
    (!is_below).then_some(Filter::MaxReplicas)
}

/// Returns the condition that keeps the containers of a class off a node.
pub(crate) fn engine_fault(kind: &EquivalenceClass, node: &Node) -> Option<NodeCondition> {
    if is_host(&kind.requirements.image) || !node.is_engine_down() {
        return None;
    }
    node.conditions().into_iter().find(|condition| condition.kind.is_engine_down())
}

/// Whether a node gets the tasks of a class only if no other node can run them. A full engine disk
/// is no filter, because a container whose image is present may still start.
pub(crate) fn is_last_resort(kind: &EquivalenceClass, node: &Node) -> bool {
    !is_host(&kind.requirements.image) && node.has_condition(ConditionKind::EngineDiskFull)
}

/// Whether a node accepts new tasks.
pub(crate) fn is_ready(node: &Node) -> bool {
    node.status.state() == State::Ready && node.spec.availability() == Availability::Active
}

/// Whether a node can run an image. The image of the host needs the runtime for processes, every
/// other one the runtime for containers or a container engine. A node without an engine description
/// passes.
pub(crate) fn runs(image: &str, node: &Node) -> bool {
    let Some(plugins) = plugins(node) else { return true };
    let has = |name: &str| runtimes(plugins).any(|plugin| plugin.name == name);
    if is_host(image) { has(PROCESS) } else { has(DOCKER) || is_engine(node) }
}

/// Whether a node describes itself as a Docker engine or as SwarmKit's own daemon. A node of this
/// project that runs containers in an engine is neither.
pub fn is_engine(node: &Node) -> bool {
    node.description.as_ref().is_some_and(|description| description.is_engine())
}

fn runtimes(plugins: &[PluginDescription]) -> impl Iterator<Item = &PluginDescription> {
    plugins.iter().filter(|plugin| plugin.r#type == RUNTIME)
}

/// The type and name of the first required plugin that a node lacks. A node without an engine
/// description passes, except for a viewer.
pub(crate) fn missing_plugin<'k>(
    kind: &'k EquivalenceClass,
    node: &Node,
) -> Option<(&'static str, &'k str)> {
    let is_for_viewers = |plugin| is_plugin(plugin, VIEWER_PLUGIN.0, VIEWER_PLUGIN.1);
    if kind.is_viewer && !plugins(node).unwrap_or_default().iter().any(is_for_viewers) {
        return Some(VIEWER_PLUGIN);
    }

    let plugins = plugins(node)?;
    // The plugins belong to the engine of the node, which processes do not use.
    let plugins: &[_] = if is_host(&kind.requirements.image) { &[] } else { plugins };
    let lacks = |of: &str, name: &str| !plugins.iter().any(|plugin| is_plugin(plugin, of, name));
    let volumes = kind.requirements.volume_drivers.iter().map(|name| (VOLUME, name.as_str()));
    // The side of a container decides whether a `swarmd` node can give it overlay networks.
    let is_plugin_needed =
        |name: &&String| *name != OVERLAY || kind.overlays.is_empty() || is_engine(node);
    let networks = kind.network_drivers.iter().filter(is_plugin_needed);
    let networks = networks.map(|name| (NETWORK, name.as_str()));
    // Older engines have log plugins but do not list them.
    let lists_logs = plugins.iter().any(|plugin| plugin.r#type == LOG);
    let log = kind.requirements.log_driver.as_deref();
    let log = log.filter(|name| lists_logs && !["", "none"].contains(name));
    let wanted = volumes.chain(networks).chain(log.map(|name| (LOG, name)));
    wanted.into_iter().find(|(of, name)| lacks(of, name))
}

/// Names what the tasks of a class need from `swarmd`, unless the node is known to run it.
pub(crate) fn missing_extension<'k>(kind: &'k EquivalenceClass, node: &Node) -> Option<&'k str> {
    let for_networks = kind.joins_engine_network.then_some("joining a network of the engine");
    let needed = kind.requirements.extension.as_deref().or(for_networks)?;

    (!node.program().is_swarmd()).then_some(needed)
}

/// Returns the first device that a class needs and that a node does not report.
pub(crate) fn missing_device<'k>(kind: &'k EquivalenceClass, node: &Node) -> Option<&'k String> {
    let is_reported = |name: &str| {
        node.description.as_ref().is_some_and(|description| description.has_device(name))
    };
    kind.requirements.devices.iter().find(|name| !is_reported(name))
}

fn plugins(node: &Node) -> Option<&[PluginDescription]> {
    Some(&node.description.as_ref()?.engine.as_ref()?.plugins)
}

fn is_plugin(plugin: &PluginDescription, of: &str, name: &str) -> bool {
    plugin.r#type == of
        && (plugin.name == name || plugin.name.strip_suffix(":latest") == Some(name))
}

/// Whether a node has one of the requested platforms, or none is requested.
pub(crate) fn fits_platform(wanted: &[Platform], node: &Node) -> bool {
    let offered = node.description.as_ref().and_then(|found| found.platform.as_ref());
    let is_or_any = |wanted: &str, offered: &str| wanted.is_empty() || wanted == offered;
    wanted.is_empty()
        || offered.is_some_and(|offered| {
            wanted.iter().any(|wanted| {
                is_or_any(&wanted.os, &offered.os)
                    && is_or_any(&wanted.architecture, architecture(&offered.architecture))
            })
        })
}

/// Go's name for an architecture.
pub(crate) fn architecture(name: &str) -> &str {
    match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// The number of nodes that fail each filter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FilterCounts([usize; Filter::ALL.len()]);

impl FilterCounts {
    pub(crate) fn add(&mut self, filter: Filter) {
        self.0[filter as usize] += 1;
    }

    pub(crate) fn remove(&mut self, filter: Filter) {
        self.0[filter as usize] -= 1;
    }

    /// The filters that nodes fail, the most frequent first, then in the order of the filters.
    pub(crate) fn counts(&self) -> Vec<(Filter, usize)> {
        let counts = Filter::ALL.map(|filter| (filter, self.0[filter as usize]));
        let mut counts: Vec<_> = counts.into_iter().filter(|(_, count)| *count > 0).collect();
        counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        counts
    }
}

/// The error of a task for which nodes fail these filters, each with the number of such nodes.
pub(crate) fn sentence(reason: StatusReason, counts: &[(Filter, usize)], image: &str) -> Sentence {
    let filters = Vec::from_iter(counts.iter().map(|(filter, _)| *filter));
    Sentence::with_filters(reason, describe(counts, image), &filters)
}

/// The text for the numbers of nodes that fail each filter.
pub(crate) fn describe(counts: &[(Filter, usize)], image: &str) -> String {
    let texts = counts.iter().map(|(filter, count)| describe_one(*filter, *count, image));
    texts.collect::<Vec<_>>().join("; ")
}

fn describe_one(filter: Filter, count: usize, image: &str) -> String {
    let (phrase, nodes) = (filter.phrase(), if count == 1 { "node" } else { "nodes" });
    match filter {
        Filter::Ready => format!("{count} {nodes} {phrase}"),
        Filter::Runtime => format!("{phrase} {image}"),
        Filter::MaxReplicas => phrase.to_owned(),
        Filter::Release
        | Filter::Disk
        | Filter::Engine
        | Filter::Resources
        | Filter::Plugin
        | Filter::Device
        | Filter::Overlay
        | Filter::Encryption
        | Filter::Constraints
        | Filter::Platform
        | Filter::HostPort
        | Filter::Volumes => format!("{phrase} on {count} {nodes}"),
    }
}
