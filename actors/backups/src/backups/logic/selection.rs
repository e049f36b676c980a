//! Finds the last snapshot of each wanted volume or folder, and joins these snapshots into one catalog.

use std::{cmp::Reverse, collections::BTreeMap};

use actors_state::store::View;
use protocol::swarm::{
    BackupSet, BackupSnapshot, PlaceUse, PlaceUses, RestoreSource, SavedGroup, SavedVolume,
    VolumeCatalog,
};

use super::{records::snapshots_of, retention::last_of_predecessors};

/// The snapshots with data up to some time, the newest first.
pub(super) struct History(Vec<RecordedSnapshot>);

struct RecordedSnapshot {
    repository: String,
    snapshot: BackupSnapshot,
}

/// One volume in a snapshot.
#[derive(Clone)]
pub(super) struct Choice {
    pub(super) volume: SavedVolume,
    pub(super) source: RestoreSource,
    /// The group of the snapshot, without its volumes.
    pub(super) group: SavedGroup,
    /// Where services mounted the volumes of the snapshot.
    pub(super) uses: Vec<PlaceUse>,
}

impl History {
    /// Reads the snapshots up to a number, and up to a time unless that is 0.
    pub(super) fn until(view: &View, at: i64, last_number: u64) -> Self {
        let mut recorded = Vec::new();

        for repository in view.all_states::<BackupSet>().map(|set| set.repository()) {
            for snapshot in snapshots_of(view, &repository) {
                let is_in_time = at == 0 || snapshot.taken_at <= at;
                if snapshot.group.is_some() && is_in_time && snapshot.number <= last_number {
                    recorded.push(RecordedSnapshot { repository: repository.clone(), snapshot });
                }
            }
        }
        recorded.sort_by_key(|one| Reverse(one.snapshot.number));
        Self(recorded)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the keys of the data that a set had at its last snapshot.
    pub(super) fn keys_of_set(&self, repository: &str) -> &[String] {
        let last = self.0.iter().find(|one| one.repository == repository);
        last.map_or(&[], |one| &one.snapshot.keys_of_set)
    }

    /// Returns the volumes with a key in the last snapshot that has a wanted one. Processes and containers can each have a
    /// volume with the key.
    pub(super) fn last_of(&self, key: &str, is_wanted: impl Fn(&Choice) -> bool) -> Vec<Choice> {
        let mut choices = self.0.iter().map(|one| one.choices(key));

        choices.find(|found| found.iter().any(&is_wanted)).unwrap_or_default()
    }

    /// Returns the time of the last snapshot of the volume that has had a key before the present one.
    pub(super) fn end_of_predecessor(&self, key: &str) -> Option<i64> {
        let snapshots = self.0.iter().map(|one| &one.snapshot);
        let of_item =
            Vec::from_iter(snapshots.filter(|one| one.items.iter().any(|item| item.key == key)));

        last_of_predecessors(key, &of_item).first().map(|snapshot| snapshot.taken_at)
    }
}

impl RecordedSnapshot {
    fn choices(&self, key: &str) -> Vec<Choice> {
        let Self { repository, snapshot } = self;
        let Some(group) = &snapshot.group else { return Vec::new() };

        let volumes = snapshot.items.iter().zip(&group.volumes).filter(|(item, _)| item.key == key);
        volumes
            .map(|(item, volume)| Choice {
                volume: volume.clone(),
                source: RestoreSource {
                    repository: repository.clone(),
                    snapshot_id: snapshot.id.clone(),
                    path: item.path.clone(),
                    taken_at: snapshot.taken_at,
                    label: item.label.clone(),
                },
                group: SavedGroup { volumes: Vec::new(), ..group.clone() },
                uses: snapshot.uses.clone(),
            })
            .collect()
    }
}

impl Choice {
    /// Returns the uses through which services wrote to the volume.
    pub(super) fn writers(&self) -> impl Iterator<Item = &PlaceUse> {
        self.uses.iter().filter(|one| one.place == self.volume.name && one.is_written)
    }
}

/// Returns a catalog like that of a backup file, with one group for each snapshot.
pub(super) fn catalog_of(choices: &[Choice]) -> VolumeCatalog {
    let mut groups = BTreeMap::<&str, SavedGroup>::new();
    let mut uses = Vec::<PlaceUse>::new();

    for choice in choices {
        let group =
            groups.entry(&choice.source.snapshot_id).or_insert_with(|| choice.group.clone());
        group.volumes.push(choice.volume.clone());

        for one in &choice.uses {
            let is_same = |other: &PlaceUse| {
                (&other.service, other.slot, &other.target, &other.place)
                    == (&one.service, one.slot, &one.target, &one.place)
            };
            if !uses.iter().any(is_same) {
                uses.push(one.clone());
            }
        }
    }

    let mut groups = Vec::from_iter(groups.into_values());
    groups.sort_by_key(SavedGroup::names);
    VolumeCatalog {
        groups,
        uses: Some(PlaceUses { uses, ..Default::default() }),
        ..Default::default()
    }
}
