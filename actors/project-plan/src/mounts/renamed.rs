//! Recognises a data folder under a new key, as after `mv data store` and an edit of the mount. The new path has the identity
//! that the node has recorded for the earlier one, so it is the same data.

use std::{collections::BTreeMap, path::Path};

use protocol::{
    finding::FindingCode,
    swarm::{DataUse, FolderState, MountPlace, NodeAnswers, ProjectCheckout, ProjectRecord},
    wire::ServiceSpec,
};

use super::{moves::PathChanges, sources::writes_to};

/// What shows that a folder has got another name.
pub(crate) struct RenameEvidence<'e> {
    pub(crate) planned: &'e [&'e ServiceSpec],
    /// Where the services have written so far.
    pub(crate) uses: &'e [DataUse],
    pub(crate) checkout: &'e ProjectCheckout,
    pub(crate) answers: &'e NodeAnswers,
}

impl RenameEvidence<'_> {
    /// Returns the paths to which the planned services write, by their nodes and the identities of the folders there now.
    fn present_paths(&self, record: &ProjectRecord) -> BTreeMap<(String, String), String> {
        let sources = self.checkout.sources.values().filter(|source| !source.identity.is_empty());
        let seen_by_client =
            BTreeMap::from_iter(sources.map(|source| (&source.resolved_path, &source.identity)));

        let mut paths = BTreeMap::new();
        for place in record.places.values() {
            // If a folder has taken the name of another, the node still has the identity of that other one.
            let is_local = place.node_id == self.checkout.node_id;
            let seen = seen_by_client.get(&place.path).filter(|_| is_local);
            let recorded = self
                .recorded_identity(place)
                .filter(|_| self.has_state(place, FolderState::Intact));

            if let Some(identity) = recorded.or(seen.copied())
                && self.planned.iter().any(|spec| writes_to(spec, &place.path))
            {
                paths.insert((place.node_id.clone(), identity.clone()), place.path.clone());
            }
        }
        paths
    }

    /// Returns the identity of the folder on which a task has last started at a place.
    fn recorded_identity(&self, place: &MountPlace) -> Option<&String> {
        self.answers.folder_identities.get(&place.path).filter(|identity| !identity.is_empty())
    }

    fn has_state(&self, place: &MountPlace, state: FolderState) -> bool {
        self.answers.folder_states.get(&place.path) == Some(&i32::from(state))
    }

    /// Whether the path of a place is gone, and no planned service mounts it.
    fn is_given_up(&self, place: &MountPlace) -> bool {
        let mut mounts = self.planned.iter().flat_map(|spec| spec.bind_mounts());
        let is_mounted = mounts.any(|mount| Path::new(&mount.source).starts_with(&place.path));

        self.has_state(place, FolderState::Deleted) && !is_mounted
    }

    /// Whether the planned writers of a place now mount `present` instead. This ends once the record has followed the rename,
    /// whereas the node reports the same identities until a task starts.
    fn have_writers_followed(&self, place: &MountPlace, present: &str) -> bool {
        let mut sources = Vec::new();
        for old in self.uses.iter().filter(|old| Path::new(&old.location) == Path::new(&place.path))
        {
            let specs = self.planned.iter().filter(|spec| spec.name() == old.service);
            let mounts = specs.flat_map(|spec| spec.bind_mounts());

            let at_target =
                mounts.filter(|mount| Path::new(&mount.target) == Path::new(&old.target));
            sources.extend(at_target.map(|mount| mount.source.as_str()));
        }
        !sources.is_empty() && sources.iter().all(|source| *source == present)
    }
}

/// Counts each renamed folder as a move, so that the record of the data and rollbacks follow it. `record` has the places of
/// the planned specs. It forgets an earlier key that is no longer in use, which may later name another folder.
pub(crate) fn follow_renamed_folders(
    record: &mut ProjectRecord,
    evidence: &RenameEvidence<'_>,
    changes: &mut PathChanges,
) {
    let present_paths = evidence.present_paths(record);

    record.places.retain(|key, place| {
        let identity = evidence.recorded_identity(place);
        let present =
            identity.and_then(|known| present_paths.get(&(place.node_id.clone(), known.clone())));
        let Some(present) = present.filter(|present| **present != place.path) else { return true };

        let is_given_up = evidence.is_given_up(place);
        // A snapshot can have the identity of its original, which is then still at its path.
        let is_still_there = evidence.has_state(place, FolderState::Intact);
        if is_given_up || (!is_still_there && evidence.have_writers_followed(place, present)) {
            let message = format!("{key} has moved to {present}");
            changes.findings.push(FindingCode::FolderMoved.about(key, message));
            changes.moved_folders.insert(place.path.clone(), present.clone());
            changes.renamed_folders.insert(place.path.clone(), present.clone());
        }
        !is_given_up
    });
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
        let planned = [&spec];
        let checkout = ProjectCheckout::default();
        let evidence =
            RenameEvidence { planned: &planned, uses: &[], checkout: &checkout, answers: &answers };
        follow_renamed_folders(&mut record, &evidence, &mut changes);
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
