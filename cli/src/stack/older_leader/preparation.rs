//! Plans the mounts of a deployment in this process, because a leader before 0.6.0 does not.

use projects::{DeployedProject, deployment::NodeQuestions};
use protocol::{
    features::PROJECT_COMMANDS,
    finding::FindingCode,
    swarm::{Preparation, PrepareRequest},
};
use swarm_client::{Client, Error};

use crate::stack::objects;

/// Returns what the leader would answer. Only a leader can ask the nodes for paths, so all count as having them.
pub(crate) async fn prepare(
    client: &mut Client,
    request: PrepareRequest,
) -> Result<Preparation, Error> {
    let mut project = DeployedProject {
        name: request.project.clone(),
        services: objects::services(client, &request.project).await?,
        is_required_by_default: client.is_required_by_default().await,
        ..Default::default()
    };

    if request.checkout.is_some() {
        project.tasks = objects::tasks(client, &project.services).await?;
        project.nodes = client.all_nodes().await?;
    }

    let NodeQuestions { paths, volumes, .. } = NodeQuestions::of(&request);
    if !volumes.is_empty() {
        let search = client.search_local_volumes(volumes.into_iter().collect()).await?;
        project.absent_volumes = NodeQuestions::absent_volumes(search);
    }

    let mut preparation = projects::deployment::prepare(request, &project);

    // A recent leader has declined only because the project is too large, and its user expects the check.
    let is_recent_cluster = !project.nodes.iter().any(|node| node.lacks_feature(PROJECT_COMMANDS));
    if is_recent_cluster && !paths.is_empty() {
        let message = "the project is too large to check which nodes have its mounted paths";
        preparation.findings.push(FindingCode::CheckIncomplete.general(message));
    }
    Ok(preparation)
}
