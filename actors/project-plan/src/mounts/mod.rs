//! Decides what becomes of the bind mounts of a Compose project, and on which nodes their services run. The leader
//! and the simulator both use this plan.
//!
//! The *key* of a source is its name on all machines, such as `./data`. Its *place* is a path on a node, or a volume.
//! A writable source keeps its place, wherever later deployments come from. The *home* of a service is the node on
//! which it must run.

mod adoption;
mod deployed;
mod engine_networks;
mod found_places;
mod home;
mod incomplete_move;
mod kept_files;
pub(crate) mod keys;
pub(crate) mod links;
pub mod moves;
mod nested;
mod node_needs;
pub(crate) mod outdated;
mod parts;
mod path_warnings;
pub(crate) mod renamed;
mod replacement;
mod rewrite;
pub(crate) mod second_names;
pub(crate) mod sources;
pub mod superseded;
mod together;
mod volume_nodes;
mod warnings;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use protocol::{
    finding::Finding,
    swarm::{
        DirectMounts, FileUpload, FolderUpload, FoundPath, ImagePaths, MountSource, NodeAnswers,
        PreparationRefusal, ProjectRecord,
    },
    wire::{Mount, Node, ServiceSpec},
};

pub use self::deployed::{DeployedMounts, observe_tasks};
use self::sources::Sources;
use crate::DeployedProject;

/// The way out that errors and warnings about places name.
const RESET_ADVICE: &str =
    "--reset-mounts chooses the node and path of each bind mount again, but moves no data";

/// A project on the machine that deploys it.
pub struct ProjectFolder<'p> {
    /// The name of its stack.
    pub stack: &'p str,
    pub path: &'p Path,
    /// What the files say about the source of each bind mount, and what this machine has there, by its absolute path.
    pub sources: &'p BTreeMap<String, MountSource>,
    /// What this machine has at the paths that earlier deployments have mounted from it.
    pub found_paths: &'p BTreeMap<String, FoundPath>,
    /// The sources without files to which services of inactive profiles write.
    pub unused_data_paths: &'p [String],
    /// The other project folders on this machine of which this one is a clone.
    pub cloned_folders: &'p [String],
    /// What the new images declare, by the names of their services, as far as that is known.
    pub images: &'p BTreeMap<String, ImagePaths>,
    /// The services of the files that this deployment leaves out. They share sources and ports with the others.
    pub unselected: Vec<&'p ServiceSpec>,
    /// Whether the plan is for a one-off run.
    pub is_for_run: bool,
}

/// What the plan needs to know about the cluster.
pub struct ClusterSnapshot<'c> {
    /// The oldest node comes first.
    pub nodes: &'c [Node],
    /// The node that has the project's folder; `None` if the files must be sent.
    pub local_node: Option<&'c str>,
    /// What earlier deployments have recorded.
    pub record: ProjectRecord,
    /// Whether the user has asked to choose all places again, so that `record` is empty.
    pub resets_places: bool,
    /// The services that the stack has, by name.
    pub deployed: BTreeMap<String, DeployedMounts>,
    pub project: &'c DeployedProject,
    /// What the nodes have said about their paths, volumes and networks.
    pub answers: &'c NodeAnswers,
}

/// What a deployment has to do beside writing the rewritten specs.
#[derive(Debug, Default)]
pub struct MountPlan {
    /// The places and homes for later deployments. New places have no IDs yet.
    pub record: ProjectRecord,
    /// By the names of their volumes.
    pub folders: BTreeMap<String, FolderUpload>,
    pub files: Vec<FileUpload>,
    pub direct_mounts: Vec<DirectMounts>,
}

/// Replaces each bind mount in the `specs`, such as `./data:/data`, by a path of a node, a volume or a secret, and constrains
/// each service that must run on one node. Returns the uploads and the decisions to record, with the findings for the user.
///
/// Fails at the first service whose mounts or node cannot work. The specs may then be partly rewritten.
pub fn plan(
    project: &ProjectFolder<'_>,
    mut specs: Vec<&mut ServiceSpec>,
    cluster: &ClusterSnapshot<'_>,
) -> Result<(MountPlan, Vec<Finding>), PreparationRefusal> {
    let wanted = Vec::from_iter(specs.iter().map(|spec| &**spec));
    let mut planner = MountPlanner::new(project, &wanted, cluster);

    // Locate the data that exists already, so that the services are placed where it is.
    planner.adopt_places(&wanted)?;
    planner.expect_volumes_beside_bound_ones(&wanted);
    for spec in wanted {
        planner.find_unsent_paths_behind_links(spec);
    }

    // Choose the node of each service, and rewrite its mounts.
    for spec in &mut specs {
        let service = spec.name().to_owned();
        planner.find_data_moved_out_of_node_paths(spec);
        planner.add_data_of_writable_folders(spec);
        planner.add_nested_data(spec);
        planner.add_service(spec).map_err(|reason| PreparationRefusal { service, reason })?;

        planner.find_unplaced_host_gateway(spec);
    }

    // A service still reads files from the previous project folder, because this one lacks them. Keep that folder in the
    // record: after `down`, no deployed spec is left to tell where those files are.
    if planner.keeps_earlier_path {
        planner.plan.record.folder.clone_from(&cluster.record.folder);
    }

    // All mounts are decided. The remaining steps only add warnings.
    planner.find_copies_of_direct_data();
    planner.find_sources_inside_volumes();
    planner.find_sources_apart_from_their_data();

    let planned = Vec::from_iter(specs.iter().map(|spec| &**spec));
    planner.find_services_apart_from_traefik(&planned);
    planner.find_unnamed_traefik_networks(&planned);

    Ok((planner.plan, planner.findings))
}

/// A plan while the services are added to it. The other files of this folder have its steps.
struct MountPlanner<'p> {
    project: &'p ProjectFolder<'p>,
    cluster: &'p ClusterSnapshot<'p>,
    /// The names of the members of each group.
    group_members: BTreeMap<String, Vec<String>>,
    /// The members of groups whose recorded home is also that of another member.
    members_sharing_home: BTreeSet<String>,
    sources: Sources,
    /// The node on which each volume of a service with bound volumes will lie.
    expected_nodes: BTreeMap<String, String>,
    /// The sources that are mounted as parts of an outer volume, or that the users of an outer folder mount too.
    shared_sources: BTreeSet<String>,
    /// A mount of each source that gets sent because no place of its data was found.
    sent_without_place: Vec<Mount>,
    /// Whether a service goes on reading a path of another checkout, because this one lacks its files.
    keeps_earlier_path: bool,
    /// Whether a service on the network of its node may use a port of another service on loopback.
    shares_loopback: bool,
    /// The services that share a network, with the specs that they have in the files.
    namespace_groups: Vec<Vec<ServiceSpec>>,
    plan: MountPlan,
    findings: Vec<Finding>,
}

impl<'p> MountPlanner<'p> {
    /// Returns a planner that has only the decisions of earlier deployments. `wanted` has the specs to deploy.
    fn new(
        project: &'p ProjectFolder<'p>,
        wanted: &[&ServiceSpec],
        cluster: &'p ClusterSnapshot<'p>,
    ) -> Self {
        let mut all: Vec<&ServiceSpec> = wanted.to_vec();
        all.extend(project.unselected.iter().copied());

        Self {
            project,
            cluster,
            group_members: together::group_members(&all),
            members_sharing_home: together::members_sharing_home(&all, &cluster.record),
            expected_nodes: BTreeMap::new(),
            shared_sources: BTreeSet::new(),
            sent_without_place: Vec::new(),
            keeps_earlier_path: false,
            sources: Sources::new(project, &all, cluster),
            shares_loopback: home::shares_loopback(&all),
            namespace_groups: together::namespace_groups(&all),
            plan: MountPlan { record: cluster.record.clone(), ..MountPlan::default() },
            findings: Vec::new(),
        }
    }
}
