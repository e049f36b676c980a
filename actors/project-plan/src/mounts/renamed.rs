//! Recognises a data folder under a new key, as after `mv data store` and an edit of the mount. Its node has recorded the
//! same identity for both paths, so it is the same data.

use std::{collections::BTreeMap, path::Path};

use protocol::{
    finding::FindingCode,
    swarm::{FolderState, MountPlace, NodeAnswers, ProjectRecord},
    wire::ServiceSpec,
};

use super::{moves::PathChanges, sources::writes_to};

/// Counts each renamed folder as a move, so that the record of the data and rollbacks follow it. `record` has the places of
/// the `planned` specs. It forgets the earlier key, which may later name another folder.
pub(crate) fn follow_renamed_folders(
    record: &mut ProjectRecord,
    planned: &[&ServiceSpec],
    answers: &NodeAnswers,
    changes: &mut PathChanges,
) {
    let mut present_paths = BTreeMap::new();
    for place in record.places.values() {
        if let Some(identity) = identity_in_state(place, FolderState::Intact, answers)
            && planned.iter().any(|spec| writes_to(spec, &place.path))
        {
            present_paths.insert((place.node_id.clone(), identity), place.path.clone());
        }
    }

    let is_still_mounted = |path: &str| {
        let mut mounts = planned.iter().flat_map(|spec| spec.bind_mounts());
        mounts.any(|mount| Path::new(&mount.source).starts_with(path))
    };

    record.places.retain(|key, place| {
        let identity = identity_in_state(place, FolderState::Deleted, answers);
        let present = identity.and_then(|known| present_paths.get(&(place.node_id.clone(), known)));
        let Some(present) = present.filter(|_| !is_still_mounted(&place.path)) else { return true };

        let message = format!("{key} has moved to {present}");
        changes.findings.push(FindingCode::FolderMoved.about(key, message));
        changes.moved_folders.insert(place.path.clone(), present.clone());
        false
    });
}

/// Returns the recorded identity of a place, if its node reports this `state` for it.
fn identity_in_state(
    place: &MountPlace,
    state: FolderState,
    answers: &NodeAnswers,
) -> Option<String> {
    let identity = answers.folder_identities.get(&place.path)?;
    let has_state = answers.folder_states.get(&place.path) == Some(&i32::from(state));

    (has_state && !identity.is_empty()).then(|| identity.clone())
}

#[cfg(test)]
mod tests {
    use protocol::wire::{ContainerSpec, Mount, mount::Type, task_spec::Runtime};

    use super::*;

    /// The folder `7-1` is gone from `./data`, and a service now mounts `./store`. Returns the keys and the moves.
    fn after_edit(identity_of_store: &str) -> (Vec<String>, BTreeMap<String, String>) {
        let mut record = ProjectRecord::default();
        let mut answers = NodeAnswers::default();
        for (name, state, identity) in [
            ("data", FolderState::Deleted, "7-1"),
            ("store", FolderState::Intact, identity_of_store),
        ] {
            let path = format!("/shop/{name}");
            answers.folder_states.insert(path.clone(), state.into());
            answers.folder_identities.insert(path.clone(), identity.to_owned());
            record.places.insert(format!("./{name}"), MountPlace { path, ..Default::default() });
        }

        let mount =
            Mount { r#type: Type::Bind.into(), source: "/shop/store".into(), ..Default::default() };
        let container = ContainerSpec { mounts: vec![mount], ..Default::default() };
        let mut spec = ServiceSpec::default();
        spec.task.get_or_insert_default().runtime = Some(Runtime::Container(container));

        let mut changes = PathChanges::default();
        follow_renamed_folders(&mut record, &[&spec], &answers, &mut changes);
        (record.places.into_keys().collect(), changes.moved_folders)
    }

    #[test]
    fn same_folder_under_a_new_key_is_a_move() {
        let (keys, moves) = after_edit("7-1");

        assert_eq!(keys, ["./store"]);
        assert_eq!(moves["/shop/data"], "/shop/store");
    }

    #[test]
    fn other_folder_under_a_new_key_is_no_move() {
        let (keys, moves) = after_edit("8-2");

        assert_eq!(keys, ["./data", "./store"]);
        assert!(moves.is_empty());
    }
}
