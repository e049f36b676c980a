//! Lists all data that the cluster knows of, for the backups that it makes by itself.

use std::sync::Arc;

use actors_placement::bindings::project_paths;
use actors_state::store::View;
use protocol::{
    objects::Service,
    swarm::{BackupOmission, PlaceUses, SavedGroup},
};

use super::{catalog, paths, uses};

/// The data of a cluster, according to its store.
pub struct DataInventory {
    /// Also those of nodes that are down or removed. Each volume has its users.
    pub groups: Vec<SavedGroup>,
    pub uses: PlaceUses,
    /// The mounts that no backup includes.
    pub unsaved: Vec<(Arc<Service>, BackupOmission)>,
}

impl DataInventory {
    pub fn of(view: &View) -> Self {
        // The paths of a removed node can no longer be saved, but have yet to be restored.
        let is_removed = |node: &str| view.node(&node.into()).is_none();
        let mut written = project_paths::all(view);
        written.retain(|path| {
            path.is_written
                && (paths::are_savable(view, &path.node_id) || is_removed(&path.node_id))
        });

        let mut groups = catalog::all_groups(view, &written);
        for group in &mut groups {
            for volume in &mut group.volumes {
                let is_path = volume.project_path().is_some();
                volume.users = catalog::users_of(view, &volume.name, &group.node_id, is_path);
            }
        }

        let mut unsaved = Vec::new();
        for service in view.services() {
            let omissions = catalog::unsaved_mounts(view, service, &written);
            unsaved.extend(omissions.into_iter().map(|omission| (service.clone(), omission)));
        }
        Self { groups, uses: uses::present(view), unsaved }
    }
}
