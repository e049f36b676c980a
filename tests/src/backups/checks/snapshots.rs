//! Checks what a listed snapshot contains (`contents`), which copy it shows (`copies`), and when it expires and is deleted
//! (`retention`).

use std::collections::BTreeMap;

use actors::store::View;
use protocol::{backups::CLUSTER_REPOSITORY, swarm::BackupSnapshot};

use super::{FORGED_ROWS, Moment, PendingVolume, rows::RowHistory};
use crate::backups::{application::MountedGroup, destination::AccessKind};

/// Snapshots by their repositories and IDs.
type Listing = BTreeMap<(String, String), BackupSnapshot>;

#[derive(Default)]
pub(super) struct SnapshotChecker {
    listed: Listing,
    /// The time of the first moment. A rebuilt cluster has no history of the rows in earlier snapshots.
    began_at: Option<i64>,
}

impl SnapshotChecker {
    pub(super) fn look(
        &mut self,
        moment: &Moment<'_>,
        rows: &RowHistory,
        pending: &[PendingVolume],
    ) {
        let began_at = *self.began_at.get_or_insert(moment.now);

        if moment.has_new_view() {
            let listed = listing(moment.view);
            for (key @ (repository, _), snapshot) in &listed {
                if self.listed.get(key) != Some(snapshot) {
                    check_exists(moment, repository, snapshot);
                    if repository != CLUSTER_REPOSITORY && snapshot.taken_at > began_at {
                        check_content(moment, rows, repository, snapshot);
                    }
                }
            }
            for (key @ (repository, _), snapshot) in &self.listed {
                if !listed.contains_key(key) {
                    check_expiry(moment, &listed, repository, snapshot);
                }
            }
            self.listed = listed;
        }

        for access in moment.accesses {
            if let AccessKind::Deletion(id) = &access.kind {
                self.check_deletion(moment, pending, (access.repository.clone(), id.clone()));
            }
        }
    }

    fn check_deletion(
        &self,
        moment: &Moment<'_>,
        pending: &[PendingVolume],
        key: (String, String),
    ) {
        assert!(!self.listed.contains_key(&key), "retention: {key:?} is listed and deleted");

        let is_needed = pending.iter().any(|volume| volume.source.snapshot_id == key.1);
        assert!(!is_needed, "retention: {key:?} is deleted, and a restore needs it");

        let saved_state = moment.destination.contents().newest_state.clone().unwrap_or_default();
        assert!(
            !listing(&saved_state).contains_key(&key),
            "retention: {key:?} is deleted, and the record at the destination lists it"
        );
    }
}

fn listing(view: &View) -> Listing {
    let entry = |key: &str| {
        let (repository, id) = key.split_once('/')?;
        Some(((repository.to_owned(), id.to_owned()), view.state(key)?))
    };

    view.states::<BackupSnapshot>("").filter_map(|(key, _)| entry(key)).collect()
}

fn check_exists(moment: &Moment<'_>, repository: &str, listed: &BackupSnapshot) {
    let Some(stored) = moment.destination.snapshot(repository, &listed.id) else {
        panic!("contents: {repository} lacks the listed snapshot {}", listed.id);
    };

    assert!(!stored.lacks_files, "contents: a snapshot of {repository} is incomplete");
}

fn check_content(
    moment: &Moment<'_>,
    rows: &RowHistory,
    repository: &str,
    listed: &BackupSnapshot,
) {
    let stored = moment.destination.snapshot(repository, &listed.id).unwrap_or_default();

    let group = MountedGroup::of(&listed.items[0].label);
    let mut paths = Vec::from_iter(listed.items.iter().map(|item| item.path.as_str()));
    paths.sort_unstable();
    assert_eq!(paths, group.volumes, "contents: a snapshot lacks volumes of its group");

    for volume in group.volumes {
        let saved = &stored.volumes[*volume];
        assert!(
            *saved == stored.volumes[group.first()],
            "contents: a snapshot shows {:?} at different instants",
            group.volumes
        );

        // A restore can replace the rows between the beginning of a backup and its capture.
        let states = rows.states_from(volume, listed.taken_at);
        let is_of_bound_copy =
            states.iter().any(|state| state.node == stored.node) && !saved.starts_with(FORGED_ROWS);
        assert!(is_of_bound_copy, "copies: a snapshot has another {volume} of {}", stored.node);
        assert!(
            states.iter().any(|state| state.content.is_in(saved)),
            "contents: a snapshot has {} rows of {volume}, which had {} at its time",
            saved.len(),
            states[0].content.length
        );
    }
}

fn check_expiry(moment: &Moment<'_>, listed: &Listing, repository: &str, expired: &BackupSnapshot) {
    let kept_count = moment.policy.retention.unwrap_or_default().last as usize;

    for item in &expired.items {
        let is_successor = |other: &&BackupSnapshot| {
            other.taken_at > expired.taken_at && other.items.iter().any(|one| one.key == item.key)
        };
        let successors = listed.values().filter(is_successor).count();

        assert!(
            successors >= kept_count,
            "retention: a snapshot of {} in {repository} has expired with {successors} successors",
            item.label
        );
    }
}
