//! Where a deployed service has its data.

use std::collections::BTreeSet;

use protocol::wire::{Mount, Service, ServiceSpec, Task};

use rollout::object::task::is_wanted;
use rollout::second_writer::keeps_declared_volumes;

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

impl DeployedMounts {
    /// Describes a service that has containers. `tasks` can include those of other services.
    pub fn of(service: &Service, tasks: &[Task]) -> Option<Self> {
        let spec = service.spec.as_ref()?;
        let mounts = spec.container()?.mounts.clone();
        let own_tasks =
            tasks.iter().filter(|task| task.service_id == service.id && is_wanted(task));

        let nodes = BTreeSet::from_iter(own_tasks.clone().map(|task| &task.node_id));
        let only_node = nodes.first().filter(|node| nodes.len() == 1 && !node.is_empty());

        let has_image_volumes = own_tasks.clone().any(keeps_declared_volumes);
        let is_bound_by_image = has_image_volumes && spec.binds_image_volumes();
        Some(Self {
            node_id: only_node.map(ToString::to_string),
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
