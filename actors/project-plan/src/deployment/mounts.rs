//! Has [`crate::mounts`] replace the bind mounts of a project by paths of nodes, volumes and secrets.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use crate::mounts::{
    self, ClusterSnapshot, DeclaredSources, DeployedMounts, FileFacts, FileKind, MountPlan,
    MountRefusal, PathFacts, ProjectFolder, SentFile, SentFolder,
};
use protocol::{
    swarm::{
        DirectMounts, FileUpload, FolderUpload, Preparation, PreparationRefusal, PrepareRequest,
        ProjectCheckout, StackPlaces,
        mount_source::{Declaration, Kind},
    },
    wire::{Node, ServiceSpec},
};
use rollout::object::service::name;

use super::{specs, specs_mut};
use crate::DeployedProject;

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

/// Rewrites the mounts and the constraints in a request, and adds the places and the uploads to its preparation.
pub(super) fn replace_bind_mounts(
    request: &mut PrepareRequest,
    project: &DeployedProject,
    preparation: &mut Preparation,
) -> Result<(), PreparationRefusal> {
    let Some(checkout) = &request.checkout else { return Ok(()) };
    for spec in specs(&request.services).chain(specs(&request.unselected_services)) {
        check_described(spec, checkout)?;
    }

    let nodes = oldest_first(&project.nodes);
    let cluster = cluster_snapshot(request, project, &nodes, &checkout.node_id);
    let mut sources = SortedSources::of(checkout);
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
    add_plan(preparation, plan);
    Ok(())
}

fn add_cluster_facts(facts: &mut PathFacts, project: &DeployedProject) {
    facts.missing_paths.clone_from(&project.missing_paths);
    facts.unused_volumes.clone_from(&project.unused_volumes);
    facts.moved_paths.clone_from(&project.moved_paths);
    facts.volume_holders.clone_from(&project.volume_holders);
    facts.bound_nodes.clone_from(&project.bound_nodes);
    facts.engine_networks.clone_from(&project.engine_networks);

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

/// Returns what the plan of mounts knows about the cluster. With `--reset-mounts`, it knows no recorded place.
fn cluster_snapshot<'c>(
    request: &PrepareRequest,
    project: &DeployedProject,
    nodes: &'c [Node],
    local_node_id: &'c str,
) -> ClusterSnapshot<'c> {
    let mut deployed = BTreeMap::new();
    for service in &project.services {
        if let Some(mounts) = DeployedMounts::of(service, &project.tasks) {
            deployed.insert(name(service).to_owned(), mounts);
        }
    }

    let places = match &request.places {
        Some(recorded) if !request.resets_places => recorded.clone(),
        Some(_) | None => StackPlaces::default(),
    };

    ClusterSnapshot {
        nodes,
        local_node: (!local_node_id.is_empty()).then_some(local_node_id),
        places,
        resets_places: request.resets_places,
        deployed,
        new_folder_volumes: project.absent_volumes.clone(),
    }
}

/// Copies the places and the uploads of a plan into the answer for the client.
fn add_plan(preparation: &mut Preparation, plan: MountPlan) {
    let text = |path: &PathBuf| path.display().to_string();
    preparation.places = Some(plan.places);

    for SentFile { service, source, secret, target } in plan.sent_files {
        preparation.files.push(FileUpload { service, source: text(&source), secret, target });
    }
    for (volume, SentFolder { key, source }) in plan.fills {
        preparation.folders.push(FolderUpload { volume, key, source: text(&source) });
    }
    for (service, sources) in plan.followed_sources {
        let read_only_sources = sources.iter().map(text).collect();
        preparation.direct_mounts.push(DirectMounts { service, read_only_sources });
    }
}

/// Returns the places and the uploads of a preparation, with paths of the client's machine.
pub fn mount_plan(preparation: &Preparation) -> MountPlan {
    let mut plan =
        MountPlan { places: preparation.places.clone().unwrap_or_default(), ..Default::default() };

    for FileUpload { service, source, secret, target } in preparation.files.clone() {
        plan.sent_files.push(SentFile { service, source: source.into(), secret, target });
    }
    for FolderUpload { volume, key, source } in preparation.folders.clone() {
        plan.fills.insert(volume, SentFolder { key, source: source.into() });
    }
    for DirectMounts { service, read_only_sources } in preparation.direct_mounts.clone() {
        let sources = read_only_sources.into_iter().map(PathBuf::from).collect();
        plan.followed_sources.insert(service, sources);
    }
    plan
}
