//! The first plan of a project: asks the nodes about its paths and networks, and plans its mounts.

use std::{collections::BTreeSet, mem};

use actors_manager::{
    project_commands::logic::{
        outside_writers,
        preparation::{self, NodeQuestions},
        sent_sources,
    },
    stacks::logic::{rights::author, submit::stored_places},
};
use actors_state::{api::Caller, store::View};
use futures_util::future::join;
use protocol::random::os_random;
use protocol::{
    finding::{Finding, FindingCode},
    image_volume::is_generated_name,
    swarm::{
        NodeAnswers, Preparation, PrepareRequest, UsedPlace, missing_paths::Nodes,
        node_answers::Content,
    },
};
use rollout::plan::data::anonymous::compose::HIDDEN_ANONYMOUS_VOLUME;
use tonic::Status;

use super::{
    access::reach, advisor::run_blocking, control::checked, local_volumes::LocalVolumeService,
    stack_turns::StackTurn,
};

/// Returns the specs to finish, the files to upload, and what later requests repeat.
pub(super) async fn answer(
    volumes: &LocalVolumeService,
    caller: &Caller,
    mut request: PrepareRequest,
    turn: StackTurn,
) -> Result<Preparation, Status> {
    let view = volumes.control.read().await?;
    let is_deployer = checked(author(&view, caller))?.is_deployer;
    if !request.is_for_restart {
        view.check_upgraded().map_err(Status::failed_precondition)?;
    }

    let mut warnings = Vec::new();
    let asking = ask_nodes(volumes, &view, &request, is_deployer, &mut warnings);
    let mut answers = Box::pin(asking).await?;
    if let Some(reach) = reach(&view, Some(caller)) {
        reach.narrow_answers(&mut answers);
    }
    request.answers = Some(answers);
    request.tasks = None;

    let view = volumes.control.read().await?;
    let accepted = request.accepted.clone();
    let project = request.project.clone();
    let planning_view = view.clone();
    let planning_caller = caller.clone();
    let planned = run_blocking(move || {
        let _turn = turn;
        let project = request.project.clone();
        let checkout = request.checkout.clone().unwrap_or_default();
        let prepared =
            preparation::prepare(&planning_view, request, &planning_caller, &mut os_random())
                .preparation;
        let new_folders = outside_writers::new_folders(&planning_view, &project, &prepared);
        let sent = sent_sources::of(&planning_view, &project, &checkout, &prepared);
        Ok((prepared, new_folders, sent))
    });
    let (mut prepared, new_folders, sent) = planned.await?.into_inner();
    prepared.findings.extend(warnings);

    // A deployer must not learn which paths the nodes have.
    if !is_deployer && !sent.is_empty() {
        let paths = Vec::from_iter(sent.iter().map(|source| source.question(&project)));
        let listed = volumes.calls().await?.find_paths_on_all_nodes(&paths).await;
        prepared.findings.extend(sent.iter().filter_map(|source| source.judge(&view, &listed)));
    }

    let mut users = Ok(Vec::new());
    // The deployment of a deployer is refused if it mounts a folder of a node.
    if !is_deployer && !new_folders.is_empty() {
        users = volumes.calls().await?.find_folder_users(&new_folders).await;
    }
    Ok(outside_writers::judge(&view, prepared, users, &accepted))
}

/// Asks the nodes all that the plan of the mounts needs.
async fn ask_nodes(
    volumes: &LocalVolumeService,
    view: &View,
    request: &PrepareRequest,
    is_deployer: bool,
    warnings: &mut Vec<Finding>,
) -> Result<NodeAnswers, Status> {
    let record = stored_places(view, &request.project);
    let mut questions = NodeQuestions::of(request, &record);
    let mut networks = preparation::possible_engine_networks(view, request);

    // A deployer must not learn which paths the nodes have, nor any network that no admin has recorded.
    if is_deployer {
        questions.keep_recorded_paths(&record);
        networks.retain(|name| preparation::is_of_engine(view, name));
    }

    let folders = mem::take(&mut questions.folders);
    let mut answers = search_all_nodes(volumes, questions, warnings).await?;

    if !networks.is_empty() {
        answers.engine_networks = volumes.node_calls().find_networks(view, networks).await;

        let names = preparation::volumes_beside_networks(request, &answers.engine_networks);
        let holders = volumes.calls().await?.find_holders(names).await;
        for (volume, ids) in holders.map_err(|error| Status::unavailable(error.to_string()))? {
            answers.volume_holders.insert(volume, Nodes { ids: ids.into_iter().collect() });
        }

        // For any other name, the client reports that the network does not exist.
        answers
            .engine_networks
            .retain(|name, nodes| !nodes.ids.is_empty() || preparation::is_of_engine(view, name));
    }

    let calls = volumes.calls().await?;
    for (path, (state, identity)) in calls.find_folder_states(&request.project, folders).await {
        answers.folder_identities.insert(path.clone(), identity);
        answers.folder_states.insert(path, state.into());
    }

    let volume_paths = preparation::volume_questions(view, request);
    answers.volume_paths = volumes.node_calls().find_files_in_volumes(view, &volume_paths).await;

    // Both searches ask every node, so a node that hangs delays the deployment only once.
    let specs = Vec::from_iter(request.services.iter().filter_map(|service| service.spec.as_ref()));
    let finding_data = Box::pin(calls.find_unrecorded_data(request, warnings));
    let finding_copies = Box::pin(calls.find_copies(&specs));
    (answers.found, answers.volume_copies) = join(finding_data, finding_copies).await;

    if is_deployer && let Some(found) = &mut answers.found {
        hide_unknown_names(&mut found.compose_volumes, request);
    }

    for (volume, place) in calls.find_unused_folder_volumes(&request.project).await {
        let content = match place {
            None => Content::Unknown,
            Some(place) if place.is_file => Content::File,
            Some(_) => Content::Folder,
        };
        answers.unused_volumes.insert(volume, content.into());
    }
    Ok(answers)
}

/// Hides the names that a request does not have, with which a deployer could mount what no admin has given to the project.
fn hide_unknown_names(places: &mut [UsedPlace], request: &PrepareRequest) {
    let containers =
        request.services.iter().filter_map(|service| service.spec.as_ref()?.container());
    let mounts = containers.flat_map(|container| &container.mounts);
    let known = BTreeSet::from_iter(mounts.map(|mount| mount.first_volume()));

    for place in places {
        if place.is_path() || !known.contains(place.location.as_str()) {
            let is_anonymous = is_generated_name(&place.location);
            let stand_in = if is_anonymous { HIDDEN_ANONYMOUS_VOLUME } else { "(name hidden)" };
            stand_in.clone_into(&mut place.location);
        }
    }
}

/// A failed search for volumes is an error. A failed one for paths is only a warning, and every node then counts as having them.
async fn search_all_nodes(
    volumes: &LocalVolumeService,
    questions: NodeQuestions,
    warnings: &mut Vec<Finding>,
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
            Ok(missing_paths) => answers.missing_paths = Some(missing_paths),
            Err(error) => {
                let message = format!("cannot check which nodes have the mounted paths: {error}");
                warnings.push(FindingCode::CheckIncomplete.general(message));
            }
        }
    }
    Ok(answers)
}
