//! What the planners of all verbs share.

use std::time::Duration;

use protocol::{
    finding::Finding,
    stop,
    swarm::{CommandRequest, CommandStage, CommandStep, command_step::Action},
    wire::Service,
};
use rollout::object::service::name;

use super::order::DependencyGraph;
use crate::deployed::{DeployedProject, spec_of};

/// How long a node may take to report the end of a task that it has killed.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);

/// The inputs of a plan, and its findings so far.
pub(super) struct PlanContext<'p> {
    pub(super) request: &'p CommandRequest,
    pub(super) project: &'p DeployedProject,
    pub(super) graph: DependencyGraph<'p>,
    pub(super) findings: Vec<Finding>,
}

impl<'p> PlanContext<'p> {
    pub(super) fn new(request: &'p CommandRequest, project: &'p DeployedProject) -> Self {
        let graph = DependencyGraph::new(project, request.files.as_ref());
        Self { request, project, graph, findings: Vec::new() }
    }

    /// Returns the deployed services that the request names.
    pub(super) fn named_services(&self) -> Vec<&'p Service> {
        self.project.services_named(&self.request.services)
    }

    /// Returns a stage that ends the tasks of some services, with enough time for the slowest of them.
    pub(super) fn ending_stage(
        &self,
        services: &[&Service],
        step_for: impl Fn(&Service) -> CommandStep,
    ) -> CommandStage {
        let task_specs = services.iter().filter_map(|service| spec_of(service).task.as_ref());
        let longest_stop = task_specs.map(stop::deadline).max().unwrap_or_default();
        let requested_seconds = self.request.manner.unwrap_or_default().grace_seconds();

        let limit = REPORT_TIMEOUT
            .saturating_add(longest_stop)
            .saturating_add(Duration::from_secs(requested_seconds.into()));

        CommandStage {
            steps: services.iter().map(|service| step_for(service)).collect(),
            wait_seconds: limit.as_secs(),
            needs_success: false,
        }
    }
}

/// Returns a step that acts on a service.
pub(super) fn service_step(service: &Service, action: Action) -> CommandStep {
    CommandStep {
        name: name(service).to_owned(),
        id: service.id.clone(),
        changes_nothing: false,
        action: Some(action),
    }
}
