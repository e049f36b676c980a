//! Explains as data why a task has no node and which node comes closest. Only reads a view.

use std::{cmp::Reverse, fmt};

use actors_state::store::View;
use protocol::{condition::NodeCondition, id::NodeId, objects::Task, wire};

use super::{
    equivalence_class::EquivalenceClass,
    filter::{
        Filter, FilterCounts, describe, engine_fault, first_failure, first_static_failure,
        fits_platform, is_ready, missing_device, missing_extension, missing_plugin, runs,
    },
    node_set::NodeInfo,
    side::NetworkSide,
    state::build_node_set,
    volumes::{UnmatchedMount, Volumes},
};

/// Why the nodes of a view cannot run a task.
#[derive(Clone, Debug, PartialEq)]
pub struct Explanation {
    /// The number of nodes for each filter that they fail first, the most frequent filter first.
    pub failed: Vec<(Filter, usize)>,
    /// The number of nodes that can run the task.
    pub suitable: usize,
    /// The node that comes closest among those that cannot run the task.
    pub closest: Option<ClosestNode>,
    image: String,
}

/// A node that cannot run a task, and everything that it lacks.
#[derive(Clone, Debug, PartialEq)]
pub struct ClosestNode {
    /// The node.
    pub node: NodeId,
    /// The missing requirements, in the order of the filters.
    pub lacks: Vec<MissingRequirement>,
}

/// A requirement that a node does not meet, and by how much.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names say it")]
pub enum MissingRequirement {
    /// The node is not ready, or does not accept new tasks.
    Ready { state: i32, availability: i32 },
    /// The `swarmd` of the node is too old for this cluster.
    Release,
    /// The node cannot write to its disk.
    Disk { error: String },
    /// The engine of the node is stopped or hung.
    Engine(NodeCondition),
    /// CPU time, in billionths of a CPU.
    NanoCpus { wanted: i64, free: i64 },
    /// Memory in bytes.
    MemoryBytes { wanted: i64, free: i64 },
    /// A generic resource. `wanted` is none for a reservation by name, which no node can satisfy.
    Generic { kind: String, wanted: Option<i64>, free: i64 },
    /// A runtime for the image.
    Runtime { image: String },
    /// A device.
    Device { name: String },
    /// Something that only `swarmd` supports.
    Extension { name: String },
    /// A plugin.
    Plugin { of: String, name: String },
    /// The side that has the overlay networks and the ports of the task.
    Side(NetworkSide),
    /// A constraint.
    Constraint { expression: String },
    /// One of the requested platforms.
    Platform { offered: Option<wire::Platform> },
    /// A host port, which is in use.
    HostPort { protocol: i32, port: u32 },
    /// The node runs the maximum number of the service's tasks.
    MaxReplicas { most: u64, active: u64 },
    /// A volume for the mount with this source. `limit` is set if one matches, but the node has as
    /// many volumes as its plugin allows.
    Volume { source: String, limit: Option<usize> },
}

impl MissingRequirement {
    /// The filter that checks the requirement.
    pub fn filter(&self) -> Filter {
        match self {
            Self::Ready { .. } => Filter::Ready,
            Self::Release => Filter::Release,
            Self::Disk { .. } => Filter::Disk,
            Self::Engine(_) => Filter::Engine,
            Self::NanoCpus { .. } | Self::MemoryBytes { .. } | Self::Generic { .. } => {
                Filter::Resources
            }
            Self::Runtime { .. } => Filter::Runtime,
            Self::Device { .. } => Filter::Device,
            Self::Extension { .. } | Self::Plugin { .. } => Filter::Plugin,
            Self::Side(side) => side.filter(),
            Self::Constraint { .. } => Filter::Constraints,
            Self::Platform { .. } => Filter::Platform,
            Self::HostPort { .. } => Filter::HostPort,
            Self::MaxReplicas { .. } => Filter::MaxReplicas,
            Self::Volume { .. } => Filter::Volumes,
        }
    }

    /// The missing part of the requirement, in thousandths.
    fn missing(&self) -> u64 {
        let share = |wanted: i64, free: i64| {
            let missing = i128::from(wanted) - i128::from(free.max(0));
            let share = missing.max(0) * 1000 / i128::from(wanted.max(1));
            u64::try_from(share.min(1000)).expect("between 0 and 1000")
        };
        match self {
            Self::NanoCpus { wanted, free }
            | Self::MemoryBytes { wanted, free }
            | Self::Generic { wanted: Some(wanted), free, .. } => share(*wanted, *free),
            Self::Generic { wanted: None, .. }
            | Self::Ready { .. }
            | Self::Release
            | Self::Disk { .. }
            | Self::Engine(_)
            | Self::Runtime { .. }
            | Self::Extension { .. }
            | Self::Plugin { .. }
            | Self::Device { .. }
            | Self::Side(_)
            | Self::Constraint { .. }
            | Self::Platform { .. }
            | Self::HostPort { .. }
            | Self::MaxReplicas { .. }
            | Self::Volume { .. } => 1000,
        }
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&describe(&self.failed, &self.image))
    }
}

/// Compares all nodes of a view with the requirements of a task. The closest node is the one that
/// fails the fewest filters, then one whose release, disk or engine fails, then the one whose first failed filter is the
/// latest, then the one that lacks the smallest part of the requirements, then the one with the lowest ID.
pub fn explain(view: &View, task: &Task) -> Explanation {
    let (kind, places, volumes) =
        (EquivalenceClass::of(task), build_node_set(view), Volumes::of(view));
    let (mut counts, mut suitable, mut nearest) = (FilterCounts::default(), 0, None);
    let side = places.side(&kind, view);
    for place in places.all() {
        let static_failure = first_static_failure(&kind, &place.node, &side);
        let first = first_failure(&kind, place, static_failure);
        let lacks = missing_requirements(&kind, place, &side, &volumes);
        match first.or_else(|| lacks.first().map(MissingRequirement::filter)) {
            Some(filter) => counts.add(filter),
            None => {
                suitable += 1;
                continue;
            }
        }
        let mut filters: Vec<_> = lacks.iter().map(MissingRequirement::filter).collect();
        filters.dedup();
        let missing: u64 = lacks.iter().map(MissingRequirement::missing).sum();
        let first = filters
            .first()
            .filter(|first| !matches!(first, Filter::Release | Filter::Disk | Filter::Engine));
        let distance = (filters.len(), first.map(|first| Reverse(*first)), missing);
        if nearest.as_ref().is_none_or(|(least, _)| distance < *least) {
            nearest = Some((distance, ClosestNode { node: place.node.id.clone(), lacks }));
        }
    }
    Explanation {
        failed: counts.counts(),
        suitable,
        closest: nearest.map(|(_, miss)| miss),
        image: kind.requirements.image.clone(),
    }
}

/// All requirements that a node does not meet, not only the first.
fn missing_requirements(
    kind: &EquivalenceClass,
    place: &NodeInfo,
    side: &NetworkSide,
    volumes: &Volumes,
) -> Vec<MissingRequirement> {
    let (asks, node) = (&kind.requirements, &place.node);
    let mut lacks = Vec::new();
    if !is_ready(node) {
        let (state, availability) = (node.status.state, node.spec.availability);
        lacks.push(MissingRequirement::Ready { state, availability });
    }
    if node.is_retired() {
        lacks.push(MissingRequirement::Release);
    }
    lacks.extend(node.disk_error().map(|error| MissingRequirement::Disk { error: error.into() }));
    // A node lists no runtime and no plugins of an engine that is down.
    let fault = engine_fault(kind, node);
    let knows_plugins = fault.is_none();
    lacks.extend(fault.map(MissingRequirement::Engine));
    lack_resources(kind, place, &mut lacks);
    if knows_plugins && !runs(&asks.image, node) {
        lacks.push(MissingRequirement::Runtime { image: asks.image.clone() });
    }
    if let Some(name) = missing_extension(kind, node) {
        lacks.push(MissingRequirement::Extension { name: name.to_owned() });
    }
    if knows_plugins && let Some((of, name)) = missing_plugin(kind, node) {
        lacks.push(MissingRequirement::Plugin { of: of.to_owned(), name: name.to_owned() });
    }
    if let Some(name) = missing_device(kind, node) {
        lacks.push(MissingRequirement::Device { name: name.clone() });
    }
    if !side.admits(node) {
        lacks.push(MissingRequirement::Side(side.clone()));
    }
    let unmet = asks.constraints.iter().filter(|constraint| !constraint.matches(node));
    lacks.extend(
        unmet.map(|unmet| MissingRequirement::Constraint { expression: unmet.to_string() }),
    );
    if !fits_platform(&asks.platforms, node) {
        let offered = node.description.as_ref().and_then(|found| found.platform.clone());
        lacks.push(MissingRequirement::Platform { offered });
    }
    let used = kind.ports.iter().filter(|port| place.load.ports.contains_key(port));
    lacks.extend(
        used.map(|(protocol, port)| MissingRequirement::HostPort {
            protocol: *protocol,
            port: *port,
        }),
    );
    let (most, active) = (asks.replicas_max, place.load.active_of(&kind.service));
    if most > 0 && active >= most {
        lacks.push(MissingRequirement::MaxReplicas { most, active });
    }
    if let Err(UnmatchedMount { source, limit }) = volumes.choose(&asks.mounts, node) {
        lacks.push(MissingRequirement::Volume { source: source.to_owned(), limit });
    }
    lacks
}

fn lack_resources(kind: &EquivalenceClass, place: &NodeInfo, lacks: &mut Vec<MissingRequirement>) {
    let (asks, offered, taken) = (&kind.requirements, place.offered(), &place.load.taken);
    let (wanted, free) = (asks.nano_cpus, taken.free_nano_cpus(offered));
    if wanted != 0 && wanted > free {
        lacks.push(MissingRequirement::NanoCpus { wanted, free });
    }
    let (wanted, free) = (asks.memory_bytes, taken.free_memory_bytes(offered));
    if wanted != 0 && wanted > free {
        lacks.push(MissingRequirement::MemoryBytes { wanted, free });
    }
    for wanted in &asks.generic {
        let free = taken.free_of(offered, &wanted.kind);
        if wanted.count.is_none_or(|count| count > free) {
            lacks.push(MissingRequirement::Generic {
                kind: wanted.kind.clone(),
                wanted: wanted.count,
                free,
            });
        }
    }
}
