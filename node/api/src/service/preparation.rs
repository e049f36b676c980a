//! `Projects/Prepare`: receives a project, asks the nodes about its paths and networks, and plans its mounts.

use std::{iter, mem};

use actors_manager::{
    project_commands::logic::{
        outside_writers,
        preparation::{self, NodeAnswers, NodeQuestions, check_limit},
    },
    stacks::logic::rights::author,
};
use actors_state::api::Caller;
use futures_util::stream;
use prost::Message;
use protocol::{
    finding::FindingCode,
    swarm::{Preparation, PrepareRequest},
};
use rollout::{CONTENT_BYTES_MAX, SERVICES_MAX};
use tonic::{Status, Streaming};

use super::{
    advisor::run_blocking,
    control::checked,
    local_volumes::LocalVolumeService,
    stack_turns::{StackTurn, receive_in_time},
    streams::ResponseStream,
};

/// Returns the answer to a request.
pub(super) async fn answer(
    volumes: &LocalVolumeService,
    caller: Caller,
    messages: Streaming<PrepareRequest>,
    turn: StackTurn,
) -> Result<ResponseStream<Preparation>, Status> {
    let request = receive_in_time(collect(messages)).await?;
    checked(preparation::check(&request))?;

    let mut questions = NodeQuestions::of(&request);
    let view = volumes.control.read().await?;
    let mut networks = preparation::possible_engine_networks(&view, &request);
    // A deployer must not learn which paths the nodes have, nor any network that no admin has recorded.
    let is_deployer = checked(author(&view, &caller))?.is_deployer;
    if is_deployer {
        questions.paths.clear();
        questions.folders.clear();
        networks.retain(|name| preparation::is_of_engine(&view, name));
    }

    // The request has other paths than the record if the project folder has moved.
    questions.add_folders(&view.state(&request.project).unwrap_or_default());
    let folders = mem::take(&mut questions.folders);
    let mut answers = ask_nodes(volumes, questions).await?;

    if !networks.is_empty() {
        answers.networks = volumes.node_calls().find_networks(&view, networks).await;

        let names = preparation::volumes_beside_networks(&request, &answers.networks);
        let holders = volumes.calls().await?.find_holders(names).await;
        answers.volume_holders = holders.map_err(|error| Status::unavailable(error.to_string()))?;
    }
    if request.checkout.is_some() {
        let calls = volumes.calls().await?;
        answers.folder_states = calls.find_folder_states(&request.project, folders).await;
        answers.unused_volumes = calls.find_unused_folder_volumes(&request.project).await;
    }

    let view = volumes.control.read().await?;
    let accepted = request.accepted.clone();
    let planning_view = view.clone();
    let planned = run_blocking(move || {
        let _turn = turn;
        let project = request.project.clone();
        let prepared = preparation::prepare(&planning_view, request, answers);
        let new_folders = outside_writers::new_folders(&planning_view, &project, &prepared);
        Ok((prepared, new_folders))
    });
    let (prepared, new_folders) = planned.await?.into_inner();

    let mut users = Ok(Vec::new());
    // The deployment of a deployer is refused if it mounts a folder of a node.
    if !is_deployer && !new_folders.is_empty() {
        users = volumes.calls().await?.find_folder_users(&new_folders).await;
    }
    Ok(split(outside_writers::judge(&view, prepared, users, &accepted)))
}

/// Joins the messages of a request. The limits are checked after each, so that a client cannot fill the memory.
async fn collect(mut messages: Streaming<PrepareRequest>) -> Result<PrepareRequest, Status> {
    let mut request = messages.message().await?.unwrap_or_default();
    let mut bytes = request.encoded_len();

    while let Some(next) = messages.message().await? {
        bytes += next.encoded_len();
        request.services.extend(next.services);
        request.unselected_services.extend(next.unselected_services);

        let services = request.services.len() + request.unselected_services.len();
        checked(check_limit(bytes, CONTENT_BYTES_MAX, "bytes of specs"))?;
        checked(check_limit(services, SERVICES_MAX, "services"))?;
    }
    Ok(request)
}

/// Asks all nodes. A failed search for volumes is an error, and a failed one for paths only a warning.
async fn ask_nodes(
    volumes: &LocalVolumeService,
    questions: NodeQuestions,
) -> Result<NodeAnswers, Status> {
    let mut answers = NodeAnswers::default();

    if !questions.volumes.is_empty() {
        let search = volumes.calls().await?.search(questions.volumes.into_iter().collect()).await;
        let search = search.map_err(|error| Status::unavailable(error.to_string()))?;
        answers.absent_volumes = NodeQuestions::absent_volumes(search);
    }

    if !questions.paths.is_empty() {
        let paths = Vec::from_iter(questions.paths);
        match volumes.calls().await?.find_missing_paths(&paths).await {
            Ok(missing_paths) => answers.missing_paths = missing_paths,
            Err(error) => {
                let message = format!("cannot check which nodes have the mounted paths: {error}");
                answers.warning = Some(FindingCode::CheckIncomplete.general(message));
            }
        }
    }
    Ok(answers)
}

/// Gives each service a message of its own, so that a large project does not exceed the size limit of one message.
fn split(mut first: Preparation) -> ResponseStream<Preparation> {
    let services = mem::take(&mut first.services).into_iter();
    let later =
        services.map(|service| Preparation { services: vec![service], ..Default::default() });

    Box::pin(stream::iter(iter::once(first).chain(later).map(Ok)))
}
