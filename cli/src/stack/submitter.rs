//! Passes the services of a deployment to the leader, which plans their writes and stores them as a revision.
//!
//! `request` is always the first message, which has no services. A leader that stores no such revision answers
//! `Unimplemented`.

use compose::plan::{PlannedService, StackPlan};
use protocol::{
    finding::Finding,
    swarm::{DeployStackRequest, DeploymentPlan},
};
use rollout::SERVICE_KEY;
use swarm_client::{Client, Error};
use tokio_stream::Stream;
use tonic::Status;

use super::follow::SubmittedRevision;

/// Returns the steps of the rollout, or the reason why the stack cannot be deployed. Writes nothing.
pub(super) async fn check(
    client: &Client,
    request: &DeployStackRequest,
    plan: &StackPlan,
) -> Result<DeploymentPlan, Error> {
    let answer = client.plans().plan_deployment(messages(request, plan)).await;
    Ok(answer.map_err(|status| refusal(plan, status))?.into_inner())
}

/// Stores a revision, which has the ID of the ticket.
pub(super) async fn submit(
    client: &Client,
    request: &DeployStackRequest,
    plan: &StackPlan,
    findings: &mut Vec<Finding>,
) -> Result<SubmittedRevision, Error> {
    let answer = client.plans().deploy(messages(request, plan)).await;
    let answer = answer.map_err(|status| refusal(plan, status))?.into_inner();

    // The leader has planned again, and tasks may have ended since its first plan.
    findings.extend(answer.plan.unwrap_or_default().findings);

    let id = request.ticket.clone().unwrap_or_default().id;
    Ok(SubmittedRevision { id, stack: answer.stack.unwrap_or_default() })
}

/// Returns the request for the leader. Each service has a message of its own, so that a large stack does
/// not exceed the size limit of one message.
fn messages(
    request: &DeployStackRequest,
    plan: &StackPlan,
) -> impl Stream<Item = DeployStackRequest> + use<> {
    let payload_ids = plan.references.payload_ids();
    let restrictions = Some(plan.restrictions.clone());
    let mut messages = vec![DeployStackRequest { payload_ids, restrictions, ..request.clone() }];

    for service in plan.messages() {
        messages.push(DeployStackRequest { services: vec![service], ..Default::default() });
    }
    tokio_stream::iter(messages)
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
