//! Finds the data that a change of specs leaves behind. The leader also keeps a record of that data, and judges by it
//! (`actors/project-plan/src/data/`).

pub mod anonymous;
pub mod left;
mod uses;

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    finding::Finding,
    swarm::{CoveredPaths, DataFacts, ImagePaths, LocalVolume, ProjectData},
    wire::{Node, ServiceSpec},
};

pub use self::{
    left::LeftData,
    uses::{ServiceMounts, file_targets, location_of, mounted_path, normalized, program_of},
};
use crate::planner::Running;

/// What the cluster knows about the data of a project.
#[derive(Debug, Default)]
pub struct DataSnapshot {
    pub project: String,
    pub record: ProjectData,
    /// What the tasks of each deployed service have reported about its image.
    pub images: BTreeMap<String, ImagePaths>,
    /// For each deployed service: what the other images that it has run declare, by their names.
    pub earlier_images: BTreeMap<String, BTreeMap<String, ImagePaths>>,
    /// For each deployed service that keeps the volumes of its image: their names, by their paths.
    pub image_volumes: BTreeMap<String, BTreeMap<String, String>>,
    /// The slot of each single replica that is not in slot 1.
    pub slots: BTreeMap<String, u64>,
    /// For each deployed or removed service: the ID of the node on which each slot has the volumes of its image.
    pub slot_nodes: BTreeMap<String, BTreeMap<u64, String>>,
    /// All nodes, if there are any `slot_nodes`.
    pub nodes: Vec<Node>,
    /// The name of the node of each volume that has data.
    pub bound_volumes: BTreeMap<String, String>,
    /// The copies of each anonymous volume in all slots that a node can empty now, by its name in the first slot.
    pub anonymous_copies: BTreeMap<String, Vec<LocalVolume>>,
    /// The volumes that nodes have reported as remote, such as external ones on NFS. They bind no task.
    pub remote_volumes: BTreeSet<String>,
    /// The volumes that stand for sent folders.
    pub sent_volumes: BTreeSet<String>,
    /// The volumes that other projects or services have.
    pub foreign_volumes: BTreeSet<String>,
    /// Only for a new project: the others that were last deployed from its folder, and the removed ones from its repository.
    pub predecessors: Vec<EarlierProject>,
    /// Only for a project without a record: the unused volumes that an earlier release may have left of it.
    pub unclaimed_volumes: Vec<String>,
}

impl DataSnapshot {
    /// Returns what the image of a service declares, as far as its tasks or an earlier deployment have told.
    pub fn image_of(&self, service: &str) -> Option<&ImagePaths> {
        self.images.get(service).or(self.record.images.get(service))
    }

    /// Returns what the image of a spec declares, if its service has run that image before the present one.
    pub fn earlier_image(&self, spec: &ServiceSpec) -> Option<&ImagePaths> {
        self.earlier_images.get(spec.name())?.get(&spec.container()?.image)
    }
}

/// Another project with data.
#[derive(Debug, Default)]
pub struct EarlierProject {
    pub name: String,
    pub record: ProjectData,
    pub is_deployed: bool,
    /// Whether it was deployed from another folder with the same Git remote.
    pub is_of_other_clone: bool,
}

/// Names the data that the `wanted` specs leave behind, as far as the `running` services show it. No `staying` service is
/// taken for a renamed one.
pub fn left_without_record(
    wanted: &[&ServiceSpec],
    staying: &[String],
    facts: &DataFacts,
    running: &Running,
) -> Vec<Finding> {
    let cluster = DataSnapshot::default();
    let mut before = ProjectData::default();
    add_uses(&mut before, &deployed_mounts(running, &cluster));

    let mounts_of = |spec| ServiceMounts::planned(spec, facts, &before, running, &cluster);
    let services = Vec::from_iter(wanted.iter().copied().map(mounts_of));

    let left = left::find(&before, &services, &staying.iter().collect());
    left.iter().map(|one| one.judged(facts, &cluster)).collect()
}

pub fn deployed_mounts<'r>(running: &'r Running, cluster: &DataSnapshot) -> Vec<ServiceMounts<'r>> {
    running.values().filter_map(|service| ServiceMounts::deployed(service, cluster)).collect()
}

/// Adds to a record where some services write, and what their images declare.
pub fn add_uses(record: &mut ProjectData, services: &[ServiceMounts<'_>]) {
    for service in services {
        record.uses.extend(service.written.iter().filter(|one| !one.location.is_empty()).cloned());
        record.images.extend(service.image.clone().map(|image| (service.name.to_owned(), image)));

        if !service.written.is_empty() {
            record.programs.insert(service.name.to_owned(), program_of(service.spec).to_owned());

            let targets = BTreeSet::from_iter(service.covers.iter().map(|one| one.target.clone()));
            let covered = CoveredPaths { targets: targets.into_iter().collect() };
            record.covered_paths.insert(service.name.to_owned(), covered);
        }
    }

    record
        .uses
        .sort_by(|one, other| (&one.service, &one.target).cmp(&(&other.service, &other.target)));
}
