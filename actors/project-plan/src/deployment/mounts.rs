//! Has [`crate::mounts`] replace the bind mounts of a project by paths of nodes, volumes and secrets.

use std::{collections::BTreeMap, path::Path};

use protocol::{
    swarm::{
        ObservedTasks, Preparation, PreparationRefusal, PrepareRequest, ProjectCheckout,
        ProjectRecord,
    },
    wire::{Node, ServiceSpec},
};

use super::{specs, specs_mut};
use crate::{
    DeployedProject,
    deployed::spec_of,
    mounts::{self, ClusterSnapshot, DeployedMounts, ProjectFolder},
};

/// Replaces each bind mount in a request, such as `./data:/data`, by a path of a node, a volume or a secret, and constrains
/// the services that must run on one node. Adds the files to upload and the findings to `preparation`. `checkout` describes
/// the project folder on the client's machine.
///
/// `record` says where earlier deployments have put each source and each service. Returns it with this deployment's
/// decisions added. Fails if the request is incomplete, or if a mount or the node of a service cannot work.
pub(super) fn replace_bind_mounts(
    request: &mut PrepareRequest,
    checkout: &ProjectCheckout,
    project: &DeployedProject,
    tasks: &ObservedTasks,
    record: ProjectRecord,
    preparation: &mut Preparation,
) -> Result<ProjectRecord, PreparationRefusal> {
    for spec in specs(&request.services).chain(specs(&request.unselected_services)) {
        check_described(spec, checkout)?;
    }

    let answers = request.answers.clone().unwrap_or_default();
    let nodes = oldest_first(&project.nodes);
    // The ID is empty if the client's machine is no node of the cluster.
    let local_node = Some(checkout.node_id.as_str()).filter(|node_id| !node_id.is_empty());
    let cluster = ClusterSnapshot {
        nodes: &nodes,
        local_node,
        record,
        resets_places: request.resets_places,
        deployed: deployed_mounts(project, tasks),
        project,
        answers: &answers,
    };

    let folder = ProjectFolder {
        stack: &request.project,
        path: Path::new(&checkout.folder),
        sources: &checkout.sources,
        found_paths: &checkout.found_paths,
        unused_data_paths: &checkout.unused_data_paths,
        cloned_folders: &checkout.cloned_folders,
        images: &request.images,
        unselected: specs(&request.unselected_services).collect(),
        is_for_run: request.is_for_run,
    };

    let wanted = specs_mut(&mut request.services).collect();
    let (plan, findings) = mounts::plan(&folder, wanted, &cluster)?;

    preparation.findings.extend(findings);
    preparation.files = plan.files;
    preparation.folders = plan.folders.into_values().collect();
    preparation.direct_mounts = plan.direct_mounts;
    Ok(plan.record)
}

/// Fails unless a spec has a container, and the checkout describes the source of each of its bind mounts.
fn check_described(
    spec: &ServiceSpec,
    checkout: &ProjectCheckout,
) -> Result<(), PreparationRefusal> {
    let has_all_sources =
        spec.bind_mounts().all(|mount| checkout.sources.contains_key(&mount.source));
    if spec.container().is_some() && has_all_sources {
        return Ok(());
    }

    Err(PreparationRefusal {
        service: spec.name().to_owned(),
        reason: "the request lacks its container, or the source of a bind mount".to_owned(),
    })
}

fn oldest_first(nodes: &[Node]) -> Vec<Node> {
    let creation_time = |node: &Node| {
        let created = node.meta?.created_at?;
        Some((created.seconds, created.nanos))
    };

    let mut sorted = nodes.to_vec();
    sorted.sort_by_key(creation_time);
    sorted
}

/// Describes the deployed services, except those that a rollout has created since the first plan.
fn deployed_mounts(
    project: &DeployedProject,
    tasks: &ObservedTasks,
) -> BTreeMap<String, DeployedMounts> {
    let mut deployed = BTreeMap::new();

    for spec in project.services.iter().map(spec_of) {
        if let Some(observed) = tasks.services.get(spec.name())
            && let Some(mounts) = DeployedMounts::of(spec, observed)
        {
            deployed.insert(spec.name().to_owned(), mounts);
        }
    }
    deployed
}
