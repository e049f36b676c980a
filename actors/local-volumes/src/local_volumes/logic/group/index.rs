//! What the search for a group has to read from all services and projects. A backup searches a group for each volume, and would
//! otherwise take the square of their number.

use std::{cell::OnceCell, collections::BTreeMap};

use actors_placement::bindings::{
    VolumeUser,
    pinned::{PinnedService, pinned_service},
    project_paths, users_on,
};
use actors_state::store::View;
use protocol::swarm::ProjectPath;

use super::uses_copy_on;

/// Each part is read when it is first needed.
pub(crate) struct MountIndex<'v> {
    pub(crate) view: &'v View,
    /// The first slot of each service, by the names of its volumes.
    first_slots: OnceCell<BTreeMap<String, Vec<VolumeUser>>>,
    /// By the IDs of their nodes.
    pinned: OnceCell<BTreeMap<String, Vec<PinnedService>>>,
    /// By the IDs of their nodes, and their names.
    paths: OnceCell<BTreeMap<(String, String), ProjectPath>>,
}

impl<'v> MountIndex<'v> {
    pub(crate) fn of(view: &'v View) -> Self {
        Self { view, first_slots: OnceCell::new(), pinned: OnceCell::new(), paths: OnceCell::new() }
    }

    /// Returns the users of the copy of a volume on a node, by their names.
    pub(super) fn users(&self, volume: &str, node: &str) -> BTreeMap<String, VolumeUser> {
        // A user whose first task still waits has no binding yet.
        let first_slots = self.first_slots().get(volume).into_iter().flatten();
        let unbound = first_slots.filter(|user| uses_copy_on(self.view, volume, user, node));

        let users = users_on(self.view, volume, node).chain(unbound.cloned());
        users.map(|user| (user.name.clone(), user)).collect()
    }

    fn first_slots(&self) -> &BTreeMap<String, Vec<VolumeUser>> {
        self.first_slots.get_or_init(|| {
            let mut by_volume = BTreeMap::<_, Vec<_>>::new();

            for user in
                self.view.services().filter_map(|one| VolumeUser::in_slot(self.view, one, 1))
            {
                for volume in &user.volumes {
                    by_volume.entry(volume.name.clone()).or_default().push(user.clone());
                }
            }
            by_volume
        })
    }

    /// Returns the services that `swarmctl up` has pinned to a node.
    pub(super) fn pinned_to(&self, node: &str) -> &[PinnedService] {
        let by_node = self.pinned.get_or_init(|| {
            let mut by_node = BTreeMap::<_, Vec<_>>::new();

            for pinned in self.view.services().filter_map(|one| pinned_service(self.view, one)) {
                if pinned.service.spec.required_node() == Some(&pinned.node_id) {
                    by_node.entry(pinned.node_id.clone()).or_default().push(pinned);
                }
            }
            by_node
        });

        by_node.get(node).map_or(&[], Vec::as_slice)
    }

    /// Returns the folder or file of a project that has this name on a node.
    pub(crate) fn path(&self, name: &str, node: &str) -> Option<&ProjectPath> {
        let paths = self.paths.get_or_init(|| {
            let mut paths = BTreeMap::new();

            for path in project_paths::all(self.view) {
                paths.entry((path.node_id.clone(), path.name())).or_insert(path);
            }
            paths
        });

        paths.get(&(node.to_owned(), name.to_owned()))
    }
}
