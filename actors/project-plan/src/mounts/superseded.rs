//! Refuses to mount a folder whose data has moved into a volume.

use std::{collections::BTreeMap, path::Path};

use protocol::{
    project_path::volume_of,
    remedy,
    swarm::{FolderState, ProjectRecord},
    wire::ServiceSpec,
};

/// Fails if a `planned` service mounts a place of the `record` whose node calls it superseded.
pub fn check_no_superseded_path(
    project: &str,
    record: &ProjectRecord,
    states: &BTreeMap<String, FolderState>,
    planned: &[&ServiceSpec],
) -> Result<(), String> {
    let is_mounted = |path: &str| {
        let mut mounts = planned.iter().flat_map(|spec| spec.bind_mounts());
        mounts.any(|mount| Path::new(&mount.source) == Path::new(path))
    };

    for (key, place) in &record.places {
        if states.get(&place.path) == Some(&FolderState::Superseded) && is_mounted(&place.path) {
            let volume = volume_of(project, key);
            return Err(format!(
                "nothing was deployed, because the data of {key} has moved from {} into volume \
                 {volume}: deploy without --reset-mounts, and move that volume back if it should \
                 run here; if restored managers do not know that move, run {}; to give up all that \
                 was written since the move, run {}",
                place.path,
                remedy::use_volume(&volume, "NODE"),
                remedy::use_volume(&volume, &place.node_id)
            ));
        }
    }
    Ok(())
}
