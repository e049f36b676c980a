//! What a plan knows about a project in the cluster.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    swarm::{
        DependencyCondition, ListLocalVolumesResponse, ProjectData, ProjectPath, ProjectRecord,
        StackService, command_step::RemovedKind,
    },
    wire::{Node, Service, ServiceSpec, Task},
};
use rollout::object::service::name;

/// A project at the moment of a plan.
#[derive(Debug, Default)]
pub struct DeployedProject {
    pub name: String,
    pub record: ProjectData,
    /// Sorted by name.
    pub services: Vec<Service>,
    /// The tasks of these services.
    pub tasks: Vec<Task>,
    /// The dependencies of each service in the newest revision, by their full names.
    pub dependencies: BTreeMap<String, Vec<String>>,
    /// The services for whose health or completion another one waits in that revision.
    pub needed_healthy: BTreeSet<String>,
    pub nodes: Vec<Node>,

    /// The other services of the cluster, which include the one-off runs of the project. Only a removal needs this and
    /// the following fields.
    pub other_services: Vec<Service>,
    /// The secrets, configs and networks of the project.
    pub objects: Vec<NamedObject>,
    /// The folders and files of the project that moves have turned into volumes. A deployment needs them too.
    pub former_folders: Vec<FormerFolder>,
    /// The volumes of all nodes, if the command deletes volumes.
    pub volumes: ListLocalVolumesResponse,
    /// Whether the user may delete any volume, and not only those of a disposable project.
    pub may_delete_any_volume: bool,

    /// Whether the cluster makes `sticky: require` the default. Only a deployment needs this and the following fields.
    pub is_required_by_default: bool,
    /// The stored places and homes, without `data`.
    pub places: ProjectRecord,
    /// A random ID, with which the IDs of new places begin.
    pub id_prefix: String,
    /// The folders of other projects that have become volumes. One that was sent has no node, and its path on the client.
    pub moved_paths: Vec<ProjectPath>,
    /// The IDs of the nodes to which the leader has bound each volume, also while no task uses it.
    pub bound_nodes: BTreeMap<String, BTreeSet<String>>,
    /// For each deployed or removed service: the ID of the node on which each slot has the volumes of its image.
    pub slot_nodes: BTreeMap<String, BTreeMap<u64, String>>,
}

/// A folder or file of a project on one node, whose data a move has taken into a volume.
#[derive(Clone, Debug, Default)]
pub struct FormerFolder {
    /// As in the compose file, such as `./pg`.
    pub key: String,
    pub volume: String,
    pub node_id: String,
    /// Where it was on that node.
    pub path: String,
    pub node_name: String,
    /// Whether the volume is on that node again, without having taken the path.
    pub is_back: bool,
    /// Whether the files from before the move have left the path.
    pub is_renamed: bool,
}

/// A secret, a config or a network.
#[derive(Clone, Debug)]
pub struct NamedObject {
    pub kind: RemovedKind,
    pub id: String,
    pub name: String,
}

impl DeployedProject {
    /// Takes the dependencies from the services of the newest revision.
    pub fn record_dependencies(&mut self, revision: Vec<StackService>) {
        for StackService { spec, depends_on } in revision {
            for (needed, condition) in &depends_on {
                let condition = DependencyCondition::try_from(*condition).unwrap_or_default();
                if matches!(
                    condition,
                    DependencyCondition::Healthy | DependencyCondition::Completed
                ) {
                    self.needed_healthy.insert(needed.clone());
                }
            }

            let name = spec.unwrap_or_default().name().to_owned();
            self.dependencies.insert(name, depends_on.into_keys().collect());
        }
    }

    /// Returns the service with a full name.
    pub(crate) fn service(&self, wanted: &str) -> Option<&Service> {
        self.services.iter().find(|service| name(service) == wanted)
    }

    /// Returns the deployed services among some full names.
    pub(crate) fn services_named(&self, names: &[String]) -> Vec<&Service> {
        let is_named = |service: &&Service| names.iter().any(|wanted| wanted == name(service));
        self.services.iter().filter(is_named).collect()
    }

    pub(crate) fn tasks_of<'p>(&'p self, service: &'p Service) -> impl Iterator<Item = &'p Task> {
        self.tasks.iter().filter(|task| task.service_id == service.id)
    }

    pub(crate) fn has_docker_manager(&self) -> bool {
        self.nodes.iter().any(Node::is_docker_manager)
    }

    /// Returns the hostname of a node, or else its ID.
    pub(crate) fn node_name<'p>(&'p self, id: &'p str) -> &'p str {
        let node = self.nodes.iter().find(|node| node.id == id);
        let description = node.and_then(|node| node.description.as_ref());

        description.map_or(id, |description| &description.hostname)
    }
}

pub(crate) fn spec_of(service: &Service) -> &ServiceSpec {
    service.spec.as_ref().expect("a stored service has a spec")
}
