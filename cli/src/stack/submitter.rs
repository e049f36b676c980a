//! Passes the services of a deployment to the leader, which plans their writes and stores them as a revision.

use compose::plan::{PlannedService, StackPlan};
use protocol::{
    finding::Finding,
    swarm::{
        DeployStackRequest, DeploymentChange, DeploymentPlan, PrepareRequest,
        change_request::Change,
    },
};
use rollout::{BEYOND_LIMIT_KEY, SERVICE_KEY};
use swarm_client::{Client, Error};
use tonic::Status;

use super::follow::SubmittedRevision;

/// What each call of a deployment repeats beside the planned services.
#[derive(Clone, Copy)]
pub(super) struct Submitter<'s> {
    pub(super) request: &'s DeployStackRequest,
    /// A project as its files describe it, from which the leader plans the mounts again.
    pub(super) project: Option<&'s PrepareRequest>,
}

impl Submitter<'_> {
    /// Returns the steps of the rollout, or the reason why the stack cannot be deployed. Writes nothing.
    pub(super) async fn check(
        self,
        client: &Client,
        plan: &StackPlan,
    ) -> Result<DeploymentPlan, Error> {
        let answer = Box::pin(client.plan_change(self.change(plan))).await;
        Ok(answer.map_err(|status| refusal(plan, status))?.plan.unwrap_or_default())
    }

    /// Stores a revision, which has the ID of the ticket.
    pub(super) async fn submit(
        self,
        client: &Client,
        plan: &StackPlan,
        findings: &mut Vec<Finding>,
    ) -> Result<SubmittedRevision, Error> {
        let answer = Box::pin(client.submit_change(self.change(plan))).await;
        let answer = answer.map_err(|status| refusal(plan, status))?;

        // The leader has planned again, and tasks may have ended since its first plan.
        findings.extend(answer.plan.unwrap_or_default().findings);

        let id = self.request.ticket.clone().unwrap_or_default().id;
        Ok(SubmittedRevision { id, stack: answer.stack.unwrap_or_default() })
    }

    fn change(self, plan: &StackPlan) -> Change {
        let finished = DeployStackRequest {
            services: plan.messages(),
            payload_ids: plan.references.payload_ids(),
            restrictions: Some(plan.restrictions.clone()),
            ..self.request.clone()
        };

        let project = self.project.cloned();
        Change::Deployment(Box::new(DeploymentChange { project, finished: Some(finished) }))
    }
}

/// Whether the leader has refused a stack because it is too large for a revision.
pub(super) fn exceeds_limit(error: &Error) -> bool {
    matches!(error, Error::Status(status) if status.metadata().contains_key(BEYOND_LIMIT_KEY))
}

/// Converts a refusal by the leader. If it concerns one service, the error names the file and line of that service.
fn refusal(plan: &StackPlan, status: Status) -> Error {
    match refused_service(plan, &status) {
        Some(service) => service.wanted.place.diagnostic(Error::from(status)).into(),
        None => status.into(),
    }
}

/// Returns the service that the leader has refused. The metadata of the status has that service's index in the
/// plan.
fn refused_service<'p>(plan: &'p StackPlan, status: &Status) -> Option<&'p PlannedService> {
    let position: usize = status.metadata().get(SERVICE_KEY)?.to_str().ok()?.parse().ok()?;
    plan.services.get(position)
}
