//! Finds out which nodes lack the absolute paths that a project reads, such as `/etc/letsencrypt`.

use std::{collections::BTreeSet, path::Path};

use compose::Stack;
use protocol::{
    finding::{Finding, FindingCode},
    local_volume::is_system_path,
    swarm::{FindMissingPathsRequest, MissingPaths, projects_client::ProjectsClient},
    wire::{ServiceSpec, service_spec::Mode},
};
use rollout::mounts::bind_mounts;
use swarm_client::{Client, Error};
use tonic::Code;

/// Asks the leader. Without an answer, every node counts as having the paths. `has_folder` says that this machine is a
/// node with the project's folder: as under Compose, services then run here, unless the files place them otherwise.
pub(super) async fn find(
    client: &Client,
    stack: &Stack,
    has_folder: bool,
    findings: &mut Vec<Finding>,
) -> MissingPaths {
    let mut paths = BTreeSet::new();
    for spec in stack.services.iter().map(|service| &service.spec) {
        if !has_folder || has_own_placement(spec) {
            paths.extend(read_paths_of_node(stack, spec));
        }
    }
    if paths.is_empty() {
        return MissingPaths::default();
    }

    let request = FindMissingPathsRequest { paths: paths.into_iter().collect() };
    match ProjectsClient::new(client.channel.clone()).find_missing_paths(request).await {
        Ok(answer) => return answer.into_inner(),
        // An older leader cannot ask the nodes, and a deployer may not.
        Err(status) if matches!(status.code(), Code::Unimplemented | Code::PermissionDenied) => {}
        Err(status) => {
            let message =
                format!("cannot check which nodes have the mounted paths: {}", Error::from(status));
            findings.push(FindingCode::CheckIncomplete.general(message));
        }
    }
    MissingPaths::default()
}

fn has_own_placement(spec: &ServiceSpec) -> bool {
    let is_global = matches!(spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)));
    is_global || spec.group().is_some() || !spec.constraints().is_empty()
}

/// Returns the read-only sources of a service that are neither files of the project nor system paths.
fn read_paths_of_node(stack: &Stack, spec: &ServiceSpec) -> Vec<String> {
    let is_of_project = |source: &str| {
        let folder = stack.project_folder.as_ref();
        let is_in_folder = folder.is_some_and(|folder| Path::new(source).starts_with(folder));
        is_in_folder || stack.is_written_as_relative(source)
    };

    let sources = bind_mounts(spec).filter(|mount| mount.readonly).map(|mount| &mount.source);
    sources.filter(|source| !is_system_path(source) && !is_of_project(source)).cloned().collect()
}
