//! Has the leader plan the mounts of a project, and gives the services their prepared specs.

use std::{collections::BTreeMap, iter, mem};

use compose::Stack;
use project_plan::deployment::mount_plan;
use project_plan::mounts::MountPlan;
use protocol::{
    finding::{Finding, FindingCode},
    swarm::{
        FolderState, Preparation, PrepareRequest, StackPlaces, projects_client::ProjectsClient,
    },
};
use swarm_client::{Client, Error, connect::ANSWER_BYTES_MAX};

use crate::stack::options::DeployOptions;

/// What the leader has answered beside the specs.
pub(super) struct PlannedMounts {
    pub(super) plan: MountPlan,
    /// What the nodes have said about the directly mounted paths.
    pub(super) folder_states: BTreeMap<String, FolderState>,
}

/// Rewrites the specs of a project, and returns the files to send. `places` are the recorded ones.
pub(super) async fn apply(
    client: &mut Client,
    stack: &mut Stack,
    places: StackPlaces,
    options: &DeployOptions,
    findings: &mut Vec<Finding>,
) -> Result<PlannedMounts, Error> {
    // A dry run checks the files while Compose still runs the project.
    let mut accepted = options.acceptance.harms.codes.clone();
    if options.manner.dry_run {
        accepted.push(FindingCode::SecondWriter.name().to_owned());
    }

    let request = PrepareRequest {
        accepted,
        places: Some(places),
        resets_places: options.mounts.reset_mounts,
        create: options.create,
        ..stack.prepare_request(options.mounts.local_node(client))
    };

    let answer = client.until_answered(async |client| ask_leader(client, request.clone()).await);
    let mut preparation = answer.await?;

    stack.apply_preparation(&preparation).map_err(Error::Failed)?;
    findings.append(&mut preparation.findings);

    let plan = mount_plan(&preparation);
    let states = preparation.folder_states.into_iter();
    let folder_states =
        states.map(|(path, state)| (path, state.try_into().unwrap_or_default())).collect();
    Ok(PlannedMounts { plan, folder_states })
}

/// Calls `Projects/Prepare`, and joins the messages of its answer.
async fn ask_leader(client: &Client, request: PrepareRequest) -> Result<Preparation, Error> {
    let mut leader =
        ProjectsClient::new(client.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX);
    let mut answers = leader.prepare(tokio_stream::iter(split(request))).await?.into_inner();

    let mut preparation = answers.message().await?.unwrap_or_default();
    while let Some(next) = answers.message().await? {
        preparation.services.extend(next.services);
    }
    Ok(preparation)
}

/// Gives each service a message of its own, so that a large stack does not exceed the size limit of one message.
fn split(mut first: PrepareRequest) -> Vec<PrepareRequest> {
    let selected = mem::take(&mut first.services).into_iter();
    let selected =
        selected.map(|service| PrepareRequest { services: vec![service], ..Default::default() });

    let unselected = mem::take(&mut first.unselected_services).into_iter();
    let unselected = unselected
        .map(|service| PrepareRequest { unselected_services: vec![service], ..Default::default() });

    iter::once(first).chain(selected).chain(unselected).collect()
}
