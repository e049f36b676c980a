//! Where a deployed service has its data.

use std::collections::BTreeSet;

use protocol::{
    swarm::ServiceTasks,
    wire::{Mount, Service, ServiceSpec, Task},
};
use rollout::{health::is_active, object::task::is_wanted, second_writer::keeps_declared_volumes};

/// The mounts of a deployed service, and where its tasks are.
#[derive(Debug, Default)]
pub struct DeployedMounts {
    pub mounts: Vec<Mount>,
    /// The node of all its tasks, if they have the same.
    pub node_id: Option<String>,
    /// Whether it is from `swarmctl up`.
    pub is_compose: bool,
    /// Whether a named volume, or one that its image declares, binds the service to its node.
    pub is_bound: bool,
    /// Whether a constraint names the ID of its node.
    pub is_pinned: bool,
}

/// Sums up the tasks of a service. `tasks` can include those of other services.
pub fn observe_tasks(service: &Service, tasks: &[Task]) -> ServiceTasks {
    let mut wanted = tasks.iter().filter(|task| task.service_id == service.id && is_wanted(task));

    let nodes = BTreeSet::from_iter(wanted.clone().map(|task| task.node_id.as_str()));
    let only_node = nodes.first().copied().filter(|_| nodes.len() == 1);

    ServiceTasks {
        node_id: only_node.unwrap_or_default().to_owned(),
        has_image_volumes: wanted.any(keeps_declared_volumes),
        is_active: is_active(service, tasks),
    }
}

impl DeployedMounts {
    /// Describes a service that has containers.
    pub fn of(spec: &ServiceSpec, tasks: &ServiceTasks) -> Option<Self> {
        let mounts = spec.container()?.mounts.clone();
        let is_bound_by_image = tasks.has_image_volumes && spec.binds_image_volumes();

        Some(Self {
            node_id: Some(tasks.node_id.clone()).filter(|node_id| !node_id.is_empty()),
            is_compose: spec.is_of_project(),
            is_bound: is_bound_by_image || mounts.iter().any(Mount::binds),
            is_pinned: spec.required_node().is_some(),
            mounts,
        })
    }

    /// Returns the writable mounts that a new spec replaces by another mount at the same target.
    pub(super) fn replaced_by<'m>(&'m self, spec: &'m ServiceSpec) -> Vec<MountChange<'m>> {
        let Some(container) = spec.container() else { return Vec::new() };

        let change = |old: &'m Mount| {
            let new = container.mounts.iter().find(|new| new.target == old.target)?;
            Some(MountChange { old, new })
        };
        self.mounts.iter().filter(|old| !old.readonly).filter_map(change).collect()
    }
}

/// The deployed and the wanted mount at one target.
pub(super) struct MountChange<'m> {
    pub(super) old: &'m Mount,
    pub(super) new: &'m Mount,
}
