//! The services that `swarmctl up` has pinned to a node, and whether a move can take them elsewhere.

use std::sync::Arc;

use actors_state::store::View;
use protocol::{
    local_volume::is_system_path,
    objects::Service,
    swarm::{ProjectPath, StackPlaces},
    wire::ServiceSpec,
};
use rollout::NAMESPACE_LABEL;

use super::project_paths;
use crate::spec::satisfies_constraints;

/// A service of a project that is pinned to a node.
#[derive(Clone)]
pub struct PinnedService {
    pub service: Arc<Service>,
    pub project: String,
    pub node_id: String,
    /// The paths of the project of which it sees any files.
    pub paths: Vec<ProjectPath>,
}

/// Returns the node to which `swarmctl up` has pinned a spec of a service. A pin that only its user has written does not
/// count.
pub fn generated_pin<'s>(view: &View, service: &Service, spec: &'s ServiceSpec) -> Option<&'s str> {
    let node = spec.pins().last()?;
    let deployed = source_of_run(view, service).unwrap_or(service);
    let places: StackPlaces = view.state(deployed.spec.label(NAMESPACE_LABEL)?)?;

    places.has_generated_pin(deployed.name(), node).then_some(node)
}

/// Returns the service from which a one-off run was made. The run has the pin of that service.
fn source_of_run<'v>(view: &'v View, run: &Service) -> Option<&'v Service> {
    let source_id = run.runs()?.source_id.as_str().into();
    view.service(&source_id).map(Arc::as_ref)
}

/// Returns a service with its node and its paths, if `swarmctl up` has pinned it.
pub fn pinned_service(view: &View, service: &Arc<Service>) -> Option<PinnedService> {
    // Most services have no pin, and so need no record to be decoded.
    service.spec.pins().next()?;

    let deployed = source_of_run(view, service).unwrap_or(service);
    let project = deployed.spec.label(NAMESPACE_LABEL)?;
    let places: StackPlaces = view.state(project)?;
    let node = places.pinned_node(deployed.name(), &service.spec)?;

    let paths = service.spec.seen_paths(project_paths::on_node(view, project, &places, node));
    Some(PinnedService {
        service: service.clone(),
        project: project.to_owned(),
        node_id: node.to_owned(),
        paths,
    })
}

/// Returns the services that are pinned to a node.
pub fn services_pinned_to(view: &View, node: &str) -> Vec<PinnedService> {
    let pinned = view.services().filter(|service| service.spec.pins().last() == Some(node));
    pinned.filter_map(|service| pinned_service(view, service)).collect()
}

impl PinnedService {
    /// Whether the service sees the path with this name.
    pub fn sees(&self, name: &str) -> bool {
        self.paths.iter().any(|path| path.name() == name)
    }

    /// Whether one of two services runs in the network of the other.
    pub fn is_beside(&self, other: &Self) -> bool {
        self.network_owner() == Some(other.service.name())
            || other.network_owner() == Some(self.service.name())
    }

    fn network_owner(&self) -> Option<&str> {
        self.service.task_spec()?.instructions().network_owner()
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
        view.nodes().filter(|node| node.id.as_str() != self.node_id).any(|node| {
            let mut spec = ServiceSpec::clone(&self.service.spec);
            spec.change_last_pin(&self.node_id, node.id.as_str());
            spec.task.is_some_and(|task| satisfies_constraints(&task, node))
        })
    }
}
