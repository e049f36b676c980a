//! The services that `swarmctl up` has pinned to a node, and whether a move can take them elsewhere.

use std::sync::Arc;

use actors_state::store::View;
use project_plan::facts::seen_paths;
use protocol::{
    local_volume::is_system_path, objects::Service, swarm::ProjectPath, wire::ServiceSpec,
};

use super::project_paths;
use crate::{
    recorded_service::{RecordedService, places_of},
    spec::satisfies_constraints,
};

/// A service of a project that is pinned to a node.
#[derive(Clone)]
pub struct PinnedService {
    pub service: Arc<Service>,
    pub project: String,
    pub node_id: String,
    /// The paths of the project of which it sees any files.
    pub paths: Vec<ProjectPath>,
}

/// Returns a service with its node and its paths, if `swarmctl up` has pinned it to its present home.
pub fn pinned_service(view: &View, service: &Arc<Service>) -> Option<PinnedService> {
    // Most services can run on any node, and so need no record to be decoded.
    service.spec.required_node()?;

    let recorded = RecordedService::of(view, service)?;
    let places = recorded.places(&service.spec);
    let RecordedService { project, name, record } = recorded;
    let home =
        record.homes.get(&name).filter(|home| places.pinned_node() == Some(home.as_str()))?;

    let paths = seen_paths(&service.spec, project_paths::on_node(view, &project, &record, home));
    Some(PinnedService { service: service.clone(), project, node_id: home.clone(), paths })
}

/// Returns the services that are pinned to a node.
pub fn services_pinned_to(view: &View, node: &str) -> Vec<PinnedService> {
    let on_node = view.services().filter(|service| service.spec.required_node() == Some(node));
    let pinned = on_node.filter_map(|service| pinned_service(view, service));

    pinned.filter(|pinned| pinned.node_id == node).collect()
}

impl PinnedService {
    /// Whether the service sees the path with this name.
    pub fn sees(&self, name: &str) -> bool {
        self.paths.iter().any(|path| path.name() == name)
    }

    /// Whether one of two services runs in a namespace of the other, such as its network.
    pub fn is_beside(&self, other: &Self) -> bool {
        self.namespace_owner() == Some(other.service.name())
            || other.namespace_owner() == Some(self.service.name())
    }

    fn namespace_owner(&self) -> Option<&str> {
        self.service.task_spec()?.instructions().namespace_owner()
    }

    /// Says why no move can take the service to another node.
    pub fn obstacle_to_move(&self, view: &View) -> Option<String> {
        let name = self.service.name();

        let is_copied = |source: &str| self.paths.iter().any(|path| path.provides(source));
        let mut sources = self.service.spec.bind_mounts().map(|mount| &mount.source);
        if let Some(source) = sources.find(|source| !is_system_path(source) && !is_copied(source)) {
            return Some(format!(
                "{name} mounts {source}, which is outside its recorded project folder"
            ));
        }

        // The options of a volume are fixed, so it would still lead to the old path.
        let mut folder_volumes = self.service.spec.folder_volumes();
        if let Some(mount) = folder_volumes.find(|mount| mount.node_path().is_some_and(is_copied)) {
            return Some(format!(
                "{name} mounts {} through the volume {}, and not directly",
                mount.node_path()?,
                mount.source
            ));
        }

        let mut addresses =
            self.service.task_spec()?.instructions().port_addresses().map(|port| port.address);
        if let Some(address) =
            addresses.find(|address| !address.starts_with("127.") && *address != "::1")
        {
            return Some(format!("{name} listens on {address}"));
        }

        let attachments = &self.service.task_spec()?.networks;
        let mut networks =
            attachments.iter().filter_map(|one| view.network(&one.target.as_str().into()));
        if let Some(network) = networks.find(|network| network.body.is_of_engine()) {
            let network = network.body.spec.as_ref()?.name_in_engine()?;
            return Some(format!("{name} is in the network {network} of this node's Docker"));
        }

        (!self.allows_other_node(view))
            .then(|| format!("the constraints of {name} allow no other node"))
    }

    fn allows_other_node(&self, view: &View) -> bool {
        let mut unpinned = ServiceSpec::clone(&self.service.spec);
        unpinned.set_places(places_of(view, &self.service));
        unpinned.remove_pin();
        let Some(task) = &unpinned.task else { return false };

        let mut others = view.nodes().filter(|node| node.id.as_str() != self.node_id);
        others.any(|node| satisfies_constraints(task, node))
    }
}
