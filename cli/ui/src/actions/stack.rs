//! Restores a revision of a stack.

use maud::{Html, html};
use protocol::{
    harm,
    swarm::{
        DeploymentPlan, GetStackRequest, RollbackStackRequest, ServiceDifference,
        change_request::Change, rollout_step::Action,
    },
};
use swarm_client::Error;

use super::{confirmation, harm_codes, unknown_action, warnings_among};
use crate::{
    visit::{Content, Visit},
    widgets::{ROWS_MAX, change_table, empty, more, path, spec_changes},
};

/// A rollback that is ready to be sent.
struct PreparedRollback {
    request: RollbackStackRequest,
    /// How the running services differ from the revision to restore.
    differences: Vec<ServiceDifference>,
    /// The number of the newest revision, by which a confirmation notices later deployments.
    newest_revision: u64,
}

/// Reads the stack, and prepares the rollback to the revision that the URL names with `?to=`.
async fn prepare(visit: &Visit) -> Result<PreparedRollback, Error> {
    // Revisions count from 1. With 0, the leader would choose a revision itself.
    let Some(revision @ 1..) = visit.query.to else { return Err(unknown_action()) };

    let get = GetStackRequest { name: visit.name.clone(), with_specs: true, revision };
    let found = visit.client()?.stacks.get(get).await?.into_inner();
    let revisions = found.stack.unwrap_or_default().revisions;
    let newest_revision = revisions.first().map_or(0, |newest| newest.number);

    let request = RollbackStackRequest {
        name: visit.name.clone(),
        revision,
        ticket: found.ticket,
        options: Some(Default::default()),
        leaving_services: Vec::new(),
        accepted: visit.query.accepted(),
    };
    Ok(PreparedRollback { request, differences: found.differences, newest_revision })
}

/// Shows which services a rollback would change, and asks for a confirmation.
pub(crate) async fn plan(visit: Visit) -> Result<Content, Error> {
    let PreparedRollback { request, differences, newest_revision } = prepare(&visit).await?;
    let revision = request.revision;

    let DeploymentPlan { steps, findings } = dry_run(&visit, request).await?;
    let plan = html! {
        @if steps.is_empty() { (empty("No service changes.")) }
        @for step in steps.iter().take(ROWS_MAX) {
            h3 { (step.name) ": " (step.action().as_str_name().to_lowercase()) }
            (changes_of(&step.name, &differences))
        }
        (more(steps.len(), ROWS_MAX))
        (warnings_among(&findings))
    };

    let title = format!("Restore revision {revision} of {}", visit.name);
    let stack_page = path("stacks", &visit.name);
    // `version` lets `apply` notice a deployment between this dry run and the confirmation.
    let mut target = format!("{stack_page}/restore?to={revision}&version={newest_revision}");
    if let Some(codes) = harm_codes(&findings) {
        target = format!("{target}&accept={codes}");
    }
    Ok(confirmation(title, plan, &target, &stack_page))
}

/// Asks the leader for a dry run, and keeps only the steps that change a service.
async fn dry_run(visit: &Visit, request: RollbackStackRequest) -> Result<DeploymentPlan, Error> {
    // The page shows the harms, and asks.
    let accepted = harm::names(harm::CODES);
    let dry_run = Change::Rollback(RollbackStackRequest { accepted, ..request });
    let response = visit.client()?.plan_change(dry_run).await?;

    let mut steps = response.stack.unwrap_or_default().steps;
    steps.retain(|step| !matches!(step.action(), Action::Keep | Action::Leave));
    Ok(DeploymentPlan { steps, findings: response.plan.unwrap_or_default().findings })
}

/// Shows how the spec of a service would change. A service that is created or removed has nothing
/// to compare.
fn changes_of(service: &str, differences: &[ServiceDifference]) -> Html {
    for difference in differences {
        if let Some(running) = &difference.running
            && let Some(restored) = &difference.deployed
            && running.name() == service
        {
            return change_table(&spec_changes(running, restored));
        }
    }
    html! {}
}

/// Begins a confirmed rollback, unless the stack has a new revision since the dry run. Returns the
/// page to show next.
pub(crate) async fn apply(visit: Visit) -> Result<String, Error> {
    let rollback = prepare(&visit).await?;
    if visit.query.version != Some(rollback.newest_revision) {
        return Err(Error::usage(
            "The stack has changed since the dry run, so nothing was done. \
             Begin again on its page.",
        ));
    }

    visit.client()?.submit_change(Change::Rollback(rollback.request)).await?;
    Ok(path("stacks", &visit.name))
}
