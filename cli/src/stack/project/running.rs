//! Where the running services of a project have their data.

use std::collections::{BTreeMap, BTreeSet};

use protocol::wire::{Mount, Service, ServiceSpec, Task, list_tasks_request::Filters};
use swarm_client::{
    Client, Error,
    object::{service::name, task::is_wanted},
};

pub(super) struct RunningMounts {
    pub(super) mounts: Vec<Mount>,
    /// The node of all its tasks; empty if there is no such node.
    pub(super) node_id: String,
    pub(super) is_compose: bool,
    /// Whether a named volume, or one that its image declares, binds the service to its node.
    pub(super) is_bound: bool,
}

/// Whether the image of a task declares a volume that the next task of the slot gets.
fn keeps_declared_volumes(task: &Task) -> bool {
    let Some((spec, declared)) = task.spec.as_ref().zip(task.declared_volumes()) else {
        return false;
    };
    spec.instructions().keeps_image_volumes()
        && declared.paths.iter().any(|path| !spec.has_mount_at(path))
}

impl RunningMounts {
    /// By the names of the services.
    pub(super) async fn read(
        client: &mut Client,
        running: &[Service],
    ) -> Result<BTreeMap<String, Self>, Error> {
        if running.is_empty() {
            return Ok(BTreeMap::new());
        }
        let tasks = client
            .tasks(Filters {
                service_ids: running.iter().map(|it| it.id.clone()).collect(),
                ..Default::default()
            })
            .await?;
        let of = |service: &Service| {
            let own = tasks.iter().filter(|it| it.service_id == service.id && is_wanted(it));
            let has_image_volumes = own.clone().any(keeps_declared_volumes);
            let nodes = BTreeSet::from_iter(own.map(|it| it.node_id.clone()));
            let node_id = nodes.first().filter(|_| nodes.len() == 1).cloned().unwrap_or_default();
            let mounts = service.spec.as_ref()?.container()?.mounts.clone();
            let is_bound_by_image =
                has_image_volumes && service.spec.as_ref()?.binds_image_volumes();
            let is_bound = is_bound_by_image || mounts.iter().any(Mount::binds);
            Some((
                name(service).to_owned(),
                Self { mounts, node_id, is_bound, is_compose: super::is_compose(service) },
            ))
        };
        Ok(running.iter().filter_map(of).collect())
    }

    /// Its writable mounts, each with the one that a new spec has at the same place.
    pub(super) fn same_targets<'m>(
        &'m self,
        new: &'m ServiceSpec,
    ) -> impl Iterator<Item = (&'m Mount, &'m Mount)> {
        let writable = self.mounts.iter().filter(|it| !it.readonly);
        writable.filter_map(|old| {
            Some((old, new.container()?.mounts.iter().find(|it| it.target == old.target)?))
        })
    }
}
