//! The paths that the tasks of a restored manager mount, and that its new machine lacks.

use std::{collections::BTreeSet, path::Path};

use actors_state::store::View;
use anyhow::Result;
use protocol::{
    swarm::{SavedGroup, SavedVolume},
    wire::mount::Type,
};

use crate::state_directory::{StateDirectory, WORKER};

pub(super) struct MissingPaths {
    /// Those that a restore of the data brings.
    awaited: BTreeSet<String>,
    /// The saved paths that exist here, and that may have other files, as in a fresh clone.
    pub(super) occupied: BTreeSet<String>,
    /// Those that the operator has to copy.
    pub(super) unsaved: BTreeSet<String>,
}

impl MissingPaths {
    pub(super) fn find(view: &View, node_id: &str, groups: &[SavedGroup]) -> Self {
        let volumes =
            groups.iter().filter(|group| group.node_id == node_id).flat_map(|group| &group.volumes);
        let saved = Vec::from_iter(volumes.filter_map(SavedVolume::project_path));

        let mut unsaved = BTreeSet::new();
        for task in view.tasks_on_node(&node_id.into()) {
            let mounts = task.spec.container().into_iter().flat_map(|container| &container.mounts);
            unsaved.extend(
                mounts
                    .filter(|mount| mount.r#type() == Type::Bind)
                    .map(|mount| mount.source.clone()),
            );
        }

        let exists = |path: &String| Path::new(path).exists();
        unsaved.retain(|source| !exists(source) && !saved.iter().any(|path| path.provides(source)));

        let (occupied, awaited) =
            saved.iter().map(|original| original.path.clone()).partition(exists);
        Self { awaited, occupied, unsaved }
    }

    /// Has the services wait for the saved paths. They would otherwise start with new, empty folders.
    pub(super) fn hold_services(&self, state: &StateDirectory) -> Result<()> {
        if !self.awaited.is_empty() {
            node_containers::await_paths(&self.awaited, &state.folder(WORKER)?)?;
        }
        Ok(())
    }
}
