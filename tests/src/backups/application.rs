//! The services of the simulation, and what their backups should contain. The checkers use this table, and not the plan of
//! the leader.

use compose::NAMESPACE_LABEL;
use protocol::{swarm::RestoredServices, wire::ServiceSpec};

use crate::data::DataWorld;

/// Its node has no room for a mirror, so its writer cannot be paused.
pub(super) const UNMIRRORED_VOLUME: &str = "big_data";

/// Its writer is a member of a group, and must never be paused.
pub(super) const MEMBER_VOLUME: &str = "big_raft";

/// Volumes that one task mounts together. The task writes the same rows to all of them.
#[derive(Debug)]
pub(super) struct MountedGroup {
    pub(super) repository: &'static str,
    pub(super) volumes: &'static [&'static str],
}

/// There are more sets than the leader saves at once.
pub(super) static GROUPS: [MountedGroup; 8] = [
    MountedGroup { repository: "project-shop", volumes: &["shop_data", "shop_log"] },
    MountedGroup { repository: "project-shop", volumes: &["shop_uploads"] },
    MountedGroup { repository: "project-stage", volumes: &["stage_data", "stage_log"] },
    MountedGroup { repository: "project-stage", volumes: &["stage_uploads"] },
    MountedGroup { repository: "project-big", volumes: &[UNMIRRORED_VOLUME] },
    MountedGroup { repository: "project-big", volumes: &[MEMBER_VOLUME] },
    MountedGroup { repository: "project-blog", volumes: &["blog_data"] },
    MountedGroup { repository: "service-lone_db", volumes: &["lone_data"] },
];

const SHOP: &str = "volumes: {data: , log: , uploads: }\nservices:
  db: {image: db, volumes: ['data:/d', 'log:/l'], x-swarm: {sticky: require}}
  web: {image: web, volumes: ['uploads:/u'], x-swarm: {sticky: require}}";

const BIG: &str = "volumes: {data: , raft: }\nservices:
  db: {image: db, volumes: ['data:/d'], x-swarm: {sticky: require}}
  peer: {image: peer, volumes: ['raft:/r'], x-swarm: {sticky: require, group: peers}}";

const DATABASE: &str = "volumes: {data: }\nservices:
  db: {image: db, volumes: ['data:/d'], x-swarm: {sticky: require}}";

pub(super) async fn deploy(world: &mut DataWorld) {
    for (project, compose) in [("shop", SHOP), ("stage", SHOP), ("big", BIG), ("blog", DATABASE)] {
        world.apply_as(project, compose, |_| {}).await.expect("no fault has begun");
    }

    let leave_project = |spec: &mut ServiceSpec| {
        spec.annotations.get_or_insert_default().labels.remove(NAMESPACE_LABEL);
    };
    world.apply_as("lone", DATABASE, leave_project).await.expect("no fault has begun");
}

pub(super) fn volumes() -> impl Iterator<Item = &'static str> {
    GROUPS.iter().flat_map(|group| group.volumes).copied()
}

impl MountedGroup {
    pub(super) fn of(volume: &str) -> &'static Self {
        GROUPS.iter().find(|group| group.volumes.contains(&volume)).expect("a service mounts it")
    }

    /// Returns the volume that stands for the group.
    pub(super) fn first(&self) -> &'static str {
        self.volumes[0]
    }

    /// Returns how a restore names its project or lone service.
    pub(super) fn owner(&self) -> RestoredServices {
        match self.repository.split_once('-').expect("it begins with its kind") {
            ("project", name) => RestoredServices { project: name.into(), ..Default::default() },
            (_, name) => RestoredServices { services: vec![name.into()], ..Default::default() },
        }
    }

    /// Whether its task has to stop for a backup.
    pub(super) fn is_nightly(&self) -> bool {
        [UNMIRRORED_VOLUME, MEMBER_VOLUME].contains(&self.first())
    }
}
