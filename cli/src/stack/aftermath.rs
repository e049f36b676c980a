//! Finds out after a rollout what only the nodes can tell: which URLs a stack has, which of its tasks have failed, and
//! where its volumes, networks and ports do not work.

use std::time::Duration;

use compose::Stack;
use futures_util::{StreamExt, stream};
use protocol::{
    finding::{Finding, FindingCode},
    wire::{Mount, Service, ServiceSpec, port_config::PublishMode},
};
use swarm_client::{
    Client, Error,
    convergence::{POLL_TIMEOUT, within},
    object::{service::name, task::created},
};

use super::{
    objects,
    project::{self, PreparedProject, differences},
};
use crate::{output::workload, routes};

/// How long the report about the volumes of images may take. The leader waits 20 s for a node that hangs.
const VOLUMES_TIMEOUT: Duration = Duration::from_secs(30);

/// For how many services the leader is asked at once.
const CONCURRENT_SERVICES_MAX: usize = 4;

/// A deployment for which the command no longer waits.
pub(super) struct EndedDeployment<'d> {
    pub(super) stack: &'d Stack,
    /// The services of the stack before the deployment.
    pub(super) before: &'d [Service],
    /// When it began, in nanoseconds of the leader's clock. `None` under a leader without revisions.
    pub(super) began: Option<i64>,
    pub(super) has_succeeded: bool,
    pub(super) has_waited: bool,
}

impl EndedDeployment<'_> {
    /// Adds the findings. Each question has a time limit, because a slow manager must not hold up the command.
    pub(super) async fn examine(
        &self,
        client: &mut Client,
        project: &mut PreparedProject,
        findings: &mut Vec<Finding>,
    ) {
        let stack = &self.stack.name;
        let is_complete = self.has_succeeded && self.has_waited;

        let checked = within(POLL_TIMEOUT, self.examine_services(client, findings)).await;
        findings.extend(self.incomplete("the routes, volumes and networks", checked));
        if self.stack.project_folder.is_none() {
            return;
        }

        let limit = if is_complete { VOLUMES_TIMEOUT } else { POLL_TIMEOUT };
        let checked = within(limit, project.image_volumes.finish(client, stack)).await;
        findings.append(&mut project.image_volumes.findings);
        findings.extend(self.incomplete("the volumes that the images declare", checked));

        if let Some(began) = self.began {
            let checked = within(POLL_TIMEOUT, self.examine_tasks(client, began, findings)).await;
            findings.extend(self.incomplete("the tasks", checked));
        }
    }

    async fn examine_tasks(
        &self,
        client: &mut Client,
        began: i64,
        findings: &mut Vec<Finding>,
    ) -> Result<(), Error> {
        let services = objects::services(client, &self.stack.name).await?;
        let mut tasks = objects::tasks(client, &services).await?;
        // `created` sorts the newest task first.
        tasks.sort_by_key(created);

        project::examine_failures(client, &services, &tasks, self.before, began, findings).await;

        if self.has_succeeded && self.has_waited {
            findings.extend(differences::hidden_outputs(self.stack, &tasks));
        }
        findings.extend(differences::unchecked_dependencies(self.stack, &tasks));
        Ok(())
    }

    /// Says that a check has failed, so that silence is not taken for its result. A failed command has its own error.
    fn incomplete(&self, subject: &str, checked: Result<(), Error>) -> Option<Finding> {
        let error = checked.err().filter(|_| self.has_succeeded)?;

        let finding =
            FindingCode::CheckIncomplete.general(format!("cannot check {subject}: {error}"));
        Some(finding.with_remedy("see `swarmctl service explain NAME`"))
    }

    async fn examine_services(
        &self,
        client: &mut Client,
        findings: &mut Vec<Finding>,
    ) -> Result<(), Error> {
        let services = objects::services(client, &self.stack.name).await?;

        findings.extend(self.route_findings(client, &services).await);
        for service in &services {
            findings.extend(
                workload::outlook(service)
                    .map(|text| FindingCode::Outlook.about(name(service), text)),
            );
        }

        let examined = stream::iter(services.iter().filter(|service| can_have_problems(service)));
        let mut answers = examined
            .map(|service| problems(client.clone(), service))
            .buffered(CONCURRENT_SERVICES_MAX);
        while let Some(found) = answers.next().await {
            findings.extend(found);
        }
        Ok(())
    }

    /// The routes of the whole cluster are requested and then filtered, which saves a request for each service.
    async fn route_findings(&self, client: &Client, services: &[Service]) -> Vec<Finding> {
        let mut specs = services.iter().filter_map(|service| service.spec.as_ref());
        if specs.all(|spec| spec.http.is_empty()) {
            return Vec::new();
        }

        let all_services = "";
        let mut overview = client.http_overview(all_services).await;
        overview
            .routes
            .retain(|route| services.iter().any(|service| name(service) == route.service));
        routes::findings(&overview, self.has_succeeded)
    }
}

/// Asks where the volumes, networks and ports of a service do not work.
async fn problems(mut client: Client, service: &Service) -> Vec<Finding> {
    let name = name(service);
    let describe =
        |warning| FindingCode::ServiceProblem.about(name, format!("service {name}: {warning}"));

    client.service_warnings(&service.id).await.into_iter().map(describe).collect()
}

fn can_have_problems(service: &Service) -> bool {
    let Some(spec) = &service.spec else { return false };
    project::is_compose(service) || has_named_volumes(spec) || is_networked(spec)
}

fn has_named_volumes(spec: &ServiceSpec) -> bool {
    spec.container().is_some_and(|container| container.mounts.iter().any(Mount::is_named_volume))
}

/// Whether a service depends on the networks of the cluster: the service joins a network, is a container behind
/// HTTP routes, or publishes an ingress port.
pub(super) fn is_networked(spec: &ServiceSpec) -> bool {
    let is_attached = spec
        .task
        .as_ref()
        .is_some_and(|task| !task.networks.is_empty() || task.is_proxied_container());
    let has_ingress_port =
        spec.ports().iter().any(|port| port.publish_mode() == PublishMode::Ingress);
    is_attached || has_ingress_port
}
