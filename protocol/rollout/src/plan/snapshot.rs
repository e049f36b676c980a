//! What a plan knows about the cluster.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    compose_project::PLANS_FEATURE,
    features,
    objects::Node,
    swarm::{DeployStackRequest, MountedFiles},
    wire::{NodeRole, ServiceSpec, Task},
    writers::SINGLETON_FEATURE,
};

use super::data::DataSnapshot;
use crate::planner::Running;

/// The cluster at the moment of a plan.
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
    pub executor: Executor,
    pub unix_nanos: i64,
}

/// Who can execute a plan. That limits which steps it has. The least capable comes first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Executor {
    /// A leader before 0.4.0, which gives a service new tasks only for a new spec.
    WithoutReruns,
    /// A leader before 0.5.0, which only writes specs.
    WithoutPlans,
    /// The leader executes plans, but an older manager could succeed it.
    LeaderOnly,
    /// Every manager could continue the plan.
    #[default]
    AnyManager,
}

impl Executor {
    /// Returns who could execute the plan of a recent leader. A manager without a description is taken to be recent.
    pub fn among<'n>(nodes: impl Iterator<Item = &'n Node>) -> Self {
        let managers = nodes.filter(|node| node.role == NodeRole::Manager as i32);
        let mut descriptions = managers.filter_map(|node| node.description.as_ref());

        let are_recent =
            descriptions.all(|manager| features::contains(manager.features(), PLANS_FEATURE));
        if are_recent { Self::AnyManager } else { Self::LeaderOnly }
    }
}

impl ClusterFacts<'_> {
    pub(super) fn deployed_spec(&self, service: &str) -> Option<&ServiceSpec> {
        self.running.get(service)?.spec.as_ref()
    }

    pub(super) fn deployed_specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        self.running.values().filter_map(|service| service.spec.as_ref())
    }

    pub(super) fn can_store_singletons(&self) -> bool {
        let managers = self.nodes.iter().filter(|node| node.role == NodeRole::Manager as i32);
        let mut descriptions = managers.filter_map(|node| node.description.as_ref());

        descriptions.all(|manager| features::contains(manager.features(), SINGLETON_FEATURE))
    }

    pub(super) fn tasks_of(&self, service: &str) -> &[Task] {
        self.tasks.get(service).map_or(&[], Vec::as_slice)
    }
}

/// Returns the specs that a request deploys.
pub(super) fn wanted_specs(request: &DeployStackRequest) -> impl Iterator<Item = &ServiceSpec> {
    request.services.iter().filter_map(|service| service.spec.as_ref())
}

/// Returns the command that repeats a request, and also removes the services which are no longer in its files.
pub(super) fn pruning_command(request: &DeployStackRequest) -> String {
    match &request.facts {
        Some(facts) if !facts.pruning_command.is_empty() => format!("`{}`", facts.pruning_command),
        Some(_) | None => "the same command with --prune".to_owned(),
    }
}
