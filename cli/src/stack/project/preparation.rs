//! Has the leader plan the mounts of a project, and gives the services their prepared specs.

use compose::Stack;
use protocol::{
    finding::{Finding, FindingCode},
    swarm::{
        DeploymentChange, GetStackResponse, Preparation, PrepareRequest, change_request::Change,
    },
};
use swarm_client::{Client, Error};

use super::data_facts::LocalData;
use crate::stack::options::DeployOptions;

/// Returns the request for the first plan.
pub(super) fn request(
    stack: &Stack,
    local: &LocalData,
    stored: &GetStackResponse,
    options: &DeployOptions,
) -> Box<PrepareRequest> {
    let mut request = Box::new(stack.prepare_request(local.node_id.as_deref()));
    request.ticket.clone_from(&stored.ticket);
    request.resets_places = options.mounts.reset_mounts;
    request.create = options.create;
    request.is_for_restart = options.is_for_restart;
    request.is_for_run = options.is_run_itself;

    let checkout = request.checkout.get_or_insert_default();
    checkout.origin = Some(local.origin.clone());
    checkout.found_paths = local.found_paths();
    checkout.cloned_folders = local.related_folders(&stored.folder, options);
    for (path, source) in &mut checkout.sources {
        source.identity = super::origin::identity(path.as_ref()).unwrap_or_default();
    }

    // A dry run checks the files while Compose still runs the project.
    request.accepted.clone_from(&options.acceptance.harms.codes);
    if options.manner.dry_run {
        request.accepted.push(FindingCode::SecondWriter.name().to_owned());
    }
    // A preview is meant to have its own copy of a folder that another project has too.
    if options.is_disposable {
        request.accepted.push(FindingCode::MountElsewhere.name().to_owned());
    }
    request
}

/// Rewrites the specs of a project, and returns the files to send. Adds to the request what later ones must repeat.
pub(super) async fn apply(
    client: &mut Client,
    stack: &mut Stack,
    request: &mut PrepareRequest,
    findings: &mut Vec<Finding>,
) -> Result<Box<Preparation>, Error> {
    let first_plan = DeploymentChange { project: Some(request.clone()), finished: None };
    let change = Change::Deployment(Box::new(first_plan));

    let ask = async |client: &mut Client| Ok(Box::pin(client.plan_change(change.clone())).await?);
    let mut preparation = client.until_answered(ask).await?.preparation.unwrap_or_default();

    findings.append(&mut preparation.findings);
    stack.apply_preparation(&preparation).map_err(Error::Failed)?;

    request.answers = preparation.answers.take();
    request.tasks = preparation.tasks.take();
    Ok(Box::new(preparation))
}
