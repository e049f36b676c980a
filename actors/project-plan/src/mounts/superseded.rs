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

#[cfg(test)]
mod tests {
    use protocol::{
        swarm::MountPlace,
        wire::{ContainerSpec, Mount, mount::Type, task_spec::Runtime},
    };

    use super::*;

    #[test]
    fn refusal_names_the_moved_copy_before_the_original() {
        let path = "/shop/pg";
        let place = MountPlace { node_id: "a".into(), path: path.into(), ..Default::default() };
        let mut record = ProjectRecord::default();
        record.places.insert("./pg".into(), place);
        let states = BTreeMap::from([(path.to_owned(), FolderState::Superseded)]);

        let mount = Mount { r#type: Type::Bind.into(), source: path.into(), ..Default::default() };
        let container = ContainerSpec { mounts: vec![mount], ..Default::default() };
        let mut spec = ServiceSpec::default();
        spec.task.get_or_insert_default().runtime = Some(Runtime::Container(container));

        let refusal = check_no_superseded_path("shop", &record, &states, &[&spec]).unwrap_err();

        let moved_copy = refusal.find("--node NODE`").expect("the way to the newest data");
        let original = refusal.find("--node a`").expect("the way to the original");
        assert!(moved_copy < original, "{refusal}");
    }
}
