//! Has [`crate::mounts`] replace the bind mounts of a project by paths of nodes, volumes and secrets.

use std::{collections::BTreeMap, path::Path};

use protocol::{
    swarm::{
        MountPlace, NodeAnswers, ObservedTasks, Preparation, PreparationRefusal, PrepareRequest,
        ProjectCheckout, ProjectRecord,
        mount_source::{Declaration, Kind},
        node_answers::Content,
    },
    wire::{Node, ServiceSpec},
};

use super::{specs, specs_mut};
use crate::{
    DeployedProject,
    deployed::spec_of,
    mounts::{
        self, ClusterSnapshot, DeclaredSources, DeployedMounts, FileFacts, FileKind, MountRefusal,
        PathFacts, ProjectFolder,
    },
};

/// The sources of a checkout, sorted as the plan of mounts takes them.
#[derive(Default)]
struct SortedSources {
    written_paths: BTreeMap<String, String>,
    files: BTreeMap<String, FileFacts>,
    facts: PathFacts,
    declared: DeclaredSources,
}

impl SortedSources {
    fn of(checkout: &ProjectCheckout) -> Self {
        let mut sorted = Self::default();
        sorted.facts.unused_data_paths.clone_from(&checkout.unused_data_paths);

        for (path, source) in &checkout.sources {
            let kind = match source.kind() {
                Kind::Absent => FileKind::Absent,
                Kind::Folder => FileKind::Folder,
                Kind::File | Kind::LargeFile => FileKind::Other,
            };
            let resolved = source.resolved_path.clone();
            sorted.files.insert(path.clone(), FileFacts { kind, resolved });

            if source.kind() == Kind::LargeFile {
                sorted.facts.large_files.insert(path.clone());
            }
            if source.is_empty {
                sorted.facts.empty_folders.insert(path.clone());
            }
            if let Some(written) = &source.written_path {
                sorted.written_paths.insert(path.clone(), written.clone());
            }

            if source.declaration() == Declaration::Data {
                sorted.declared.data.insert(path.clone());
            } else if source.declaration() == Declaration::Source {
                sorted.declared.source.insert(path.clone());
            }
        }
        sorted
    }
}

/// Rewrites the mounts and the constraints in a request, and adds the uploads to its preparation. Returns the `record` with
/// the new places and homes.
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
    let cluster = ClusterSnapshot {
        nodes: &nodes,
        local_node: Some(checkout.node_id.as_str()).filter(|node_id| !node_id.is_empty()),
        record,
        resets_places: request.resets_places,
        deployed: deployed_mounts(project, tasks),
        new_folder_volumes: answers.absent_volumes.iter().cloned().collect(),
    };

    let mut sources = SortedSources::of(checkout);
    add_answers(&mut sources.facts, answers);
    add_cluster_facts(&mut sources.facts, project);

    let folder = ProjectFolder {
        stack: &request.project,
        path: Path::new(&checkout.folder),
        relative_sources: &sources.written_paths,
        unselected: specs(&request.unselected_services).collect(),
        files: sources.files,
    };

    let planned = mounts::plan(
        &folder,
        specs_mut(&mut request.services).collect(),
        &cluster,
        &sources.declared,
        &sources.facts,
    );
    let (plan, findings) = planned
        .map_err(|MountRefusal { service, reason }| PreparationRefusal { service, reason })?;

    preparation.findings.extend(findings);
    preparation.files = plan.files;
    preparation.folders = plan.folders.into_values().collect();
    preparation.direct_mounts = plan.direct_mounts;
    Ok(plan.record)
}

fn add_answers(facts: &mut PathFacts, answers: NodeAnswers) {
    facts.missing_paths = answers.missing_paths.unwrap_or_default();
    facts.engine_networks = answers.engine_networks;

    for (volume, nodes) in answers.volume_holders {
        facts.volume_holders.insert(volume, nodes.ids.into_iter().collect());
    }
    for (volume, content) in answers.unused_volumes {
        let place = match Content::try_from(content).unwrap_or_default() {
            Content::Unknown => None,
            Content::Folder => Some(MountPlace::default()),
            Content::File => Some(MountPlace { is_file: true, ..Default::default() }),
        };
        facts.unused_volumes.insert(volume, place);
    }
}

fn add_cluster_facts(facts: &mut PathFacts, project: &DeployedProject) {
    facts.moved_paths.clone_from(&project.moved_paths);
    facts.bound_nodes.clone_from(&project.bound_nodes);

    for spec in project.services.iter().filter_map(|service| service.spec.as_ref()) {
        let secrets = spec.container().into_iter().flat_map(|container| &container.secrets);
        let names = secrets.map(|secret| secret.secret_name.clone());
        facts.deployed_secrets.insert(spec.name().to_owned(), names.collect());
    }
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
