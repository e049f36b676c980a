//! Finds out which nodes lack the absolute paths that a project reads, such as `/etc/letsencrypt`.

use std::{collections::BTreeSet, path::Path};

use compose::Stack;
use protocol::{
    local_volume::is_system_path,
    swarm::{FindMissingPathsRequest, MissingPaths, projects_client::ProjectsClient},
};
use rollout::mounts::bind_mounts;
use swarm_client::Client;

/// Asks the leader. Without an answer, as from an older leader or for a deployer, every node counts as having the paths.
pub(super) async fn find(client: &Client, stack: &Stack) -> MissingPaths {
    let is_of_project = |source: &str| {
        let is_in_folder = stack
            .project_folder
            .as_ref()
            .is_some_and(|folder| Path::new(source).starts_with(folder));
        is_in_folder || stack.is_written_as_relative(source)
    };

    let mut paths = BTreeSet::new();
    for mount in stack.services.iter().flat_map(|service| bind_mounts(&service.spec)) {
        if mount.readonly && !is_system_path(&mount.source) && !is_of_project(&mount.source) {
            paths.insert(mount.source.clone());
        }
    }
    if paths.is_empty() {
        return MissingPaths::default();
    }

    let request = FindMissingPathsRequest { paths: paths.into_iter().collect() };
    let answer = ProjectsClient::new(client.channel.clone()).find_missing_paths(request).await;
    answer.map(tonic::Response::into_inner).unwrap_or_default()
}
