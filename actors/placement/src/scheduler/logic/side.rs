//! Docker engines and `swarmd` nodes cannot share an overlay network. This decides which of the two may run a task.
//! For an encrypted network, it also leaves out the nodes that cannot encrypt it.

use std::collections::BTreeMap;

use actors_state::store::View;
use protocol::{
    image::is_host,
    objects::{Node, Task},
    overlay::SIDE_LABEL,
    wire::{self, node_status::State, task_spec::Runtime},
};

use super::{
    equivalence_class::{EquivalenceClass, uses_ingress},
    filter::{fits_description, is_engine},
};

/// The nodes that may run the tasks of a class.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum NetworkSide {
    /// All of them.
    #[default]
    Any,
    /// Docker engines, to which the named network belongs. Without a name, they are only preferred.
    Engines(Option<String>),
    /// `swarmd` nodes that can route containers, likewise.
    Swarmd(Option<String>),
    /// `swarmd` nodes that also have WireGuard, because the named network is encrypted.
    Encrypted(String),
    /// None: the first network belongs to engines, and the second to `swarmd` nodes.
    Split(String, String),
}

/// An overlay network of a class.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClassNetwork {
    name: String,
    /// The side that its spec demands.
    demanded: NetworkSide,
    is_encrypted: bool,
}

/// Whether the cluster encrypts all networks.
pub fn encrypts_networks(view: &View) -> bool {
    view.default_cluster().is_some_and(|cluster| cluster.spec.encrypt_networks == Some(true))
}

/// Returns the name of the ingress network, if that network asks for encryption and the task is a
/// container that gets connections through it.
pub(crate) fn encrypted_ingress(task: &Task) -> Option<String> {
    let mut networks = task.networks.iter().filter_map(|attachment| attachment.network.as_ref());
    let network = networks.find(|network| network.is_ingress() && network.is_encrypted())?;
    if !uses_ingress(task) {
        return None;
    }

    Some(network.spec.as_ref()?.annotations.as_ref()?.name.clone())
}

/// The overlay networks of a container, without the ingress network.
fn overlays(task: &Task) -> impl Iterator<Item = &wire::Network> {
    let is_process = match &task.spec.runtime {
        Some(Runtime::Container(container)) => is_host(&container.image),
        Some(Runtime::Attachment(_)) => false,
        Some(Runtime::Generic(_)) | None => true,
    };
    let networks = task.networks.iter().filter_map(|attachment| attachment.network.as_ref());
    networks.filter(move |network| {
        !is_process
            && network.driver_state.is_some()
            && network.is_overlay()
            && !network.is_ingress()
    })
}

pub(crate) fn class_networks(task: &Task) -> Vec<ClassNetwork> {
    let convert = |network: &wire::Network| {
        let annotations = network.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
        let name = annotations.map_or(&network.id, |annotations| &annotations.name).clone();
        let label = annotations.and_then(|annotations| annotations.labels.get(SIDE_LABEL));
        let demanded = match label.map(String::as_str) {
            Some("engines") => NetworkSide::Engines(Some(name.clone())),
            Some("swarmd") => NetworkSide::Swarmd(Some(name.clone())),
            Some(_) | None => NetworkSide::Any,
        };
        ClassNetwork { name, demanded, is_encrypted: network.is_encrypted() }
    };
    overlays(task).map(convert).collect()
}

/// The IDs under which a task holds a side: those of its overlay networks. Without any, a service with ports
/// in ingress mode stays on one side as a whole, because its ports answer only there.
pub(crate) fn side_keys(task: &Task) -> Vec<String> {
    let networks = Vec::from_iter(overlays(task).map(|network| network.id.clone()));
    if networks.is_empty() && uses_ingress(task) {
        vec![task.service_id.to_string()]
    } else {
        networks
    }
}

/// The number of nodes on each side that have a live task, by side key.
#[derive(Debug, Default)]
pub(crate) struct SideUsage {
    on_engines: BTreeMap<String, usize>,
    on_swarmd: BTreeMap<String, usize>,
}

impl SideUsage {
    fn of_node(&mut self, node: &Node) -> Option<&mut BTreeMap<String, usize>> {
        match is_engine(node) {
            true => Some(&mut self.on_engines),
            false => can_route(node).then_some(&mut self.on_swarmd),
        }
    }

    /// Counts a node for a key.
    pub(crate) fn add(&mut self, node: &Node, key: &str) {
        if let Some(counts) = self.of_node(node) {
            *counts.entry(key.to_owned()).or_default() += 1;
        }
    }

    /// Reverts `add`. Returns whether the key has left the side of the node.
    pub(crate) fn remove(&mut self, node: &Node, key: &str) -> bool {
        let Some(counts) = self.of_node(node) else { return false };
        let count = counts.get_mut(key).expect("the node was counted");
        *count -= 1;
        *count == 0 && counts.remove(key).is_some()
    }

    /// Decides the side of a class. `nodes` are all nodes, and are read only if `has_engines`.
    pub(crate) fn side<'n>(
        &self,
        kind: &EquivalenceClass,
        has_engines: bool,
        nodes: impl Iterator<Item = &'n Node> + Clone,
    ) -> NetworkSide {
        if kind.side_keys.is_empty() {
            return NetworkSide::Any;
        }
        let (mut engines, mut swarmd) = (None, None);
        for (position, key) in kind.side_keys.iter().enumerate() {
            let network = kind.overlays.get(position);
            let name = network.map(|network| network.name.clone());
            match network.map_or(&NetworkSide::Any, |network| &network.demanded) {
                NetworkSide::Engines(_) => engines = Some(name),
                NetworkSide::Swarmd(_) => swarmd = Some(name),
                NetworkSide::Any if self.on_engines.contains_key(key) => engines = Some(name),
                NetworkSide::Any if self.on_swarmd.contains_key(key) => swarmd = Some(name),
                NetworkSide::Any | NetworkSide::Encrypted(_) | NetworkSide::Split(..) => {}
            }
        }
        // A node that has yet to report to a new leader counts.
        let fits = |node: &&Node| {
            node.status.state() != State::Down
                && node.accepts_new_tasks()
                && fits_description(kind, node)
        };
        match (engines, swarmd) {
            (Some(engines), Some(swarmd)) => {
                NetworkSide::Split(engines.unwrap_or_default(), swarmd.unwrap_or_default())
            }
            (Some(name), None) => NetworkSide::Engines(name),
            // Ports in ingress mode alone keep no task from a node that cannot route.
            (None, _) if !has_engines && kind.overlays.is_empty() => NetworkSide::Any,
            (None, Some(name)) => NetworkSide::Swarmd(name),
            (None, None) if !has_engines => NetworkSide::Swarmd(None),
            (None, None) if nodes.clone().filter(fits).any(is_engine) => NetworkSide::Engines(None),
            (None, None) if nodes.filter(fits).any(can_route) => NetworkSide::Swarmd(None),
            (None, None) => NetworkSide::Engines(None),
        }
    }
}

pub(crate) fn can_route(node: &Node) -> bool {
    node.description.as_ref().is_some_and(|description| description.can_route())
}

/// Returns the name of the first network that the tasks of a class use and that asks for encryption
/// in its network spec.
fn encrypted_by_spec(kind: &EquivalenceClass) -> Option<String> {
    match kind.overlays.iter().find(|network| network.is_encrypted) {
        Some(network) => Some(network.name.clone()),
        None => kind.encrypted_ingress.clone(),
    }
}

/// Returns the name of the first network that the tasks of a class use and that is encrypted only
/// because the cluster encrypts all networks. Engines would leave such a network unencrypted.
fn encrypted_only_by_cluster(kind: &EquivalenceClass, view: &View) -> Option<String> {
    if !encrypts_networks(view) {
        return None;
    }
    if let Some(network) = kind.overlays.iter().find(|network| !network.is_encrypted) {
        return Some(network.name.clone());
    }

    let uses_plain_ingress = kind.uses_ingress && kind.encrypted_ingress.is_none();
    uses_plain_ingress.then(|| "ingress".to_owned())
}

impl NetworkSide {
    /// Narrows the side of a class to the nodes that can encrypt its networks. Engines encrypt a
    /// network whose spec asks for it, but ignore the setting of the cluster.
    pub(crate) fn with_encryption(self, kind: &EquivalenceClass, view: &View) -> Self {
        // Nothing is left to narrow if the tasks use no overlay network, or if no node can run
        // them.
        if kind.side_keys.is_empty() || matches!(self, Self::Split(..)) {
            return self;
        }

        match (self, encrypted_only_by_cluster(kind, view)) {
            // One network belongs to engines, but engines would not encrypt `network`: no node
            // fits.
            (Self::Engines(Some(of_engines)), Some(network)) => Self::Split(of_engines, network),
            // Only `swarmd` nodes with WireGuard follow the setting of the cluster.
            (_, Some(network)) => Self::Encrypted(network),
            // From here on only network specs can ask for encryption. Every engine can provide it, but a
            // `swarmd` node needs WireGuard.
            (engines @ Self::Engines(_), None) => engines,
            (side, None) => encrypted_by_spec(kind).map_or(side, Self::Encrypted),
        }
    }

    /// Whether a node is on this side.
    pub(crate) fn admits(&self, node: &Node) -> bool {
        match self {
            Self::Any => true,
            Self::Engines(_) => is_engine(node),
            Self::Encrypted(_) => node.description.as_ref().is_some_and(|description| {
                description.can_route() && description.tunnel_key().is_ok()
            }),
            // A node without an engine description passes every filter for plugins.
            Self::Swarmd(_) => {
                can_route(node) || node.description.as_ref().is_none_or(|it| it.engine.is_none())
            }
            Self::Split(..) => false,
        }
    }
}
