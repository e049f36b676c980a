//! What a plan knows about the cluster.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    objects::Node,
    swarm::{DeployStackRequest, MountedFiles},
    wire::{ServiceSpec, Task},
};

use super::data::DataSnapshot;
use crate::planner::Running;

/// The cluster at the moment of a plan. A client knows neither tasks nor what the leader has recorded.
#[derive(Debug, Default)]
pub struct ClusterFacts<'c> {
    /// The deployed services of the stack.
    pub running: Running,
    /// The tasks of those services for which the request has facts, by the name of the service.
    pub tasks: BTreeMap<String, Vec<Task>>,
    /// The specs that the last rollout has written, of those services that another client has changed since, by name.
    pub last_written: BTreeMap<String, ServiceSpec>,
    /// The specs of all services of the cluster.
    pub specs: Vec<&'c ServiceSpec>,
    pub nodes: Vec<&'c Node>,
    /// The names of the deployed services that the author of the request may not change.
    pub protected_services: BTreeSet<String>,
    /// What earlier deployments have recorded.
    pub mounted_files: MountedFiles,
    pub data: DataSnapshot,
    /// Whether the cluster makes `sticky: require` the default.
    pub is_required_by_default: bool,
    /// Whether the client writes the services itself. It can only write specs, and does not outlast its command.
    pub is_without_revision: bool,
    pub unix_nanos: i64,
}

impl ClusterFacts<'_> {
    pub fn deployed_spec(&self, service: &str) -> Option<&ServiceSpec> {
        self.running.get(service)?.spec.as_ref()
    }

    pub fn deployed_specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        self.running.values().filter_map(|service| service.spec.as_ref())
    }

    pub fn has_docker_manager(&self) -> bool {
        self.nodes.iter().any(|node| node.is_docker_manager())
    }

    pub fn tasks_of(&self, service: &str) -> &[Task] {
        self.tasks.get(service).map_or(&[], Vec::as_slice)
    }
}

/// Returns the specs that a request deploys.
pub fn wanted_specs(request: &DeployStackRequest) -> impl Iterator<Item = &ServiceSpec> {
    request.services.iter().filter_map(|service| service.spec.as_ref())
}

/// Returns the command that repeats a request, and also removes the services which are no longer in its files.
pub fn pruning_command(request: &DeployStackRequest) -> String {
    match &request.facts {
        Some(facts) if !facts.pruning_command.is_empty() => format!("`{}`", facts.pruning_command),
        Some(_) | None => "the same command with --prune".to_owned(),
    }
}
