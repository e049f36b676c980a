//! Reads and writes the record of backups: the sets with their items, and the snapshots.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use actors_control::control::Error;
use actors_state::store::{Transaction, View};
use protocol::{
    backups::CLUSTER_REPOSITORY,
    swarm::{BackupItem, BackupSet, BackupSnapshot, backup_item::Kind},
};

use super::{
    plan::{BackupPlan, PlannedSet},
    retention::ENDED_AGE_MIN,
};

/// How many snapshots of a set may wait for their deletion. Further ones stay listed until the repository is cleaned.
pub(super) const EXPIRED_MAX: usize = 2000;

/// One attempt to save some items together.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// The keys of the items.
    pub keys: Vec<String>,
    pub began_at: i64,
    /// Whether it could stop tasks, as at night or by hand.
    pub is_of_night: bool,
    pub has_interrupted: bool,
    pub outcome: Result<Achievement, Failure>,
}

/// What an attempt without a failure has done.
#[derive(Clone, Debug, Default)]
pub struct Achievement {
    /// It has all items apart from the omitted ones. `None` if all are omitted, or have to wait for the night.
    pub snapshot: Option<BackupSnapshot>,
    /// Why a brief pause is not enough for the items.
    pub obstacle: Option<String>,
    /// Why some items were left out, by their keys.
    pub omissions: BTreeMap<String, String>,
    pub paused_milliseconds: u64,
}

#[derive(Clone, Debug)]
pub struct Failure {
    pub cause: String,
    /// The ID of a snapshot that lacks files, or that the leader could not find.
    pub worthless_id: Option<String>,
}

pub fn snapshot_key(repository: &str, id: &str) -> String {
    format!("{repository}/{id}")
}

/// Returns the snapshots of a set, the newest first.
pub fn snapshots_of(view: &View, repository: &str) -> Vec<BackupSnapshot> {
    let stored = view.states::<BackupSnapshot>(&snapshot_key(repository, ""));

    let mut snapshots = Vec::from_iter(stored.filter_map(|(key, _)| view.state(key)));
    snapshots.sort_by_key(|snapshot: &BackupSnapshot| Reverse(snapshot.number));
    snapshots
}

/// Returns the number of the newest snapshot of any set.
pub fn last_snapshot_number(view: &View) -> u64 {
    view.state::<BackupSet>(CLUSTER_REPOSITORY).map_or(0, |state| state.last_snapshot_number)
}

/// Returns the IDs of all snapshots, by their repositories.
pub fn all_snapshot_ids(view: &View) -> BTreeMap<String, BTreeSet<String>> {
    let mut ids = BTreeMap::<String, BTreeSet<String>>::new();

    for (repository, id) in
        view.states::<BackupSnapshot>("").filter_map(|(key, _)| key.split_once('/'))
    {
        ids.entry(repository.to_owned()).or_default().insert(id.to_owned());
    }
    ids
}

pub fn has_snapshots(view: &View, repository: &str) -> bool {
    view.states::<BackupSnapshot>(&snapshot_key(repository, "")).next().is_some()
}

/// Whether a snapshot is listed, or waits for its deletion.
pub fn is_known(view: &View, repository: &str, id: &str) -> bool {
    let set = view.state::<BackupSet>(repository).unwrap_or_default();
    let is_listed = view.state_version::<BackupSnapshot>(&snapshot_key(repository, id)).is_some();

    is_listed || set.expired_ids.iter().any(|expired| expired == id)
}

/// Returns the repositories whose sets say that a step is in progress.
pub fn with_activity(view: &View) -> Vec<String> {
    let active = view.all_states::<BackupSet>().filter(|set| !set.activity.is_empty());
    active.map(|set| set.repository()).collect()
}

/// Changes a set, unless it is removed.
pub fn edit_set(
    tx: &mut Transaction,
    repository: &str,
    change: impl FnOnce(&mut BackupSet),
) -> Result<(), Error> {
    let Some(stored) = tx.state::<BackupSet>(repository) else { return Ok(()) };

    let mut set = stored.clone();
    change(&mut set);
    if set != stored {
        tx.put_state(repository, &set)?;
    }
    Ok(())
}

/// Returns the listings of the sets that [`update_set`] would change. A set that the plan lacks has an empty listing.
pub fn outdated_sets(view: &View, plan: &BackupPlan, now: i64) -> Vec<BackupSet> {
    let mut listings = Vec::from_iter(plan.sets.values().map(PlannedSet::listing));

    let ended =
        view.all_states::<BackupSet>().filter(|set| !plan.sets.contains_key(&set.repository()));
    listings.extend(ended.map(|BackupSet { kind, name, .. }| BackupSet {
        kind,
        name,
        ..Default::default()
    }));

    listings.retain(|listing| updated(view, listing, now) != view.state(&listing.repository()));
    listings
}

/// Gives a stored set the items of a listing.
pub fn update_set(tx: &mut Transaction, listing: &BackupSet, now: i64) -> Result<(), Error> {
    let repository = listing.repository();

    match updated(tx, listing, now) {
        Some(set) => Ok(tx.put_state(&repository, &set)?),
        None => Ok(tx.remove_state::<BackupSet>(&repository)?),
    }
}

/// Returns a stored set with the items of a listing, which keep their history; `None` if nothing is left of the set.
fn updated(view: &View, listing: &BackupSet, now: i64) -> Option<BackupSet> {
    let repository = listing.repository();
    let stored = view.state::<BackupSet>(&repository).unwrap_or_else(|| listing.clone());

    let with_history = |listed: &BackupItem| {
        let known =
            stored.items.iter().find(|item| item.key == listed.key && item.first_seen_at > 0);
        match known {
            Some(known) => {
                // The earlier node may have caused the failure, so the item is due at once.
                let has_left_failure =
                    known.node_name != listed.node_name && !known.failure.is_empty();
                BackupItem {
                    label: listed.label.clone(),
                    node_name: listed.node_name.clone(),
                    attempted_at: if has_left_failure { 0 } else { known.attempted_at },
                    ..known.clone()
                }
            }
            None => BackupItem { first_seen_at: now, ..listed.clone() },
        }
    };
    let items = Vec::from_iter(listing.items.iter().map(with_history));

    let is_listed = |key: &String| items.iter().any(|item| item.key == *key);
    let mut ended_items = stored.ended_items.clone();
    ended_items.extend(
        stored.items.iter().filter(|item| item.saved_at > 0).map(|item| (item.key.clone(), now)),
    );
    ended_items.retain(|key, ended_at| !is_listed(key) && now - *ended_at < ENDED_AGE_MIN);

    let has_content = !items.is_empty() || !listing.unsaved.is_empty();
    let has_stored_data = !stored.expired_ids.is_empty() || has_snapshots(view, &repository);
    (has_content || has_stored_data).then(|| BackupSet {
        items,
        ended_items,
        unsaved: listing.unsaved.clone(),
        ..stored
    })
}

/// Records an attempt, and gives its snapshot the next number.
pub fn record_attempt(
    tx: &mut Transaction,
    repository: &str,
    attempt: &Attempt,
) -> Result<(), Error> {
    if tx.state::<BackupSet>(repository).is_none() {
        return Ok(());
    }

    edit_set(tx, repository, |set| {
        let attempted = set.items.iter_mut().filter(|item| attempt.keys.contains(&item.key));
        attempted.for_each(|item| attempt.apply_to(item));
        if let Err(failure) = &attempt.outcome {
            set.expired_ids.extend(failure.worthless_id.clone());
        }
    })?;

    let Ok(Achievement { snapshot: Some(snapshot), .. }) = &attempt.outcome else { return Ok(()) };
    let number = last_snapshot_number(tx) + 1;
    let numbered = BackupSnapshot { number, ..snapshot.clone() };
    tx.put_state(&snapshot_key(repository, &snapshot.id), &numbered)?;

    edit_set(tx, CLUSTER_REPOSITORY, |state| state.last_snapshot_number = number)?;
    request_copy_of_record(tx, repository)
}

/// Makes the state of the cluster due after the snapshots of another repository have changed. The state has the record.
fn request_copy_of_record(tx: &mut Transaction, repository: &str) -> Result<(), Error> {
    if repository == CLUSTER_REPOSITORY {
        return Ok(());
    }
    edit_set(tx, CLUSTER_REPOSITORY, |state| state.requested_run += 1)
}

impl Attempt {
    fn apply_to(&self, item: &mut BackupItem) {
        item.attempted_at = self.began_at;
        if self.has_interrupted {
            item.interrupted_at = self.began_at;
        }

        match &self.outcome {
            Ok(achievement) => achievement.apply_to(item, self.began_at),
            // No snapshot of it was due, and none would end the failure before the night.
            Err(_) if item.is_nightly() && !self.is_of_night => {}
            Err(failure) => {
                item.failure.clone_from(&failure.cause);
                item.omission.clear();
            }
        }
    }
}

impl Achievement {
    fn apply_to(&self, item: &mut BackupItem, began_at: i64) {
        if let Some(omission) = self.omissions.get(&item.key) {
            item.omission.clone_from(omission);
            item.failure.clear();
            return;
        }

        // The time without data does not count against an item that has just got some.
        if !item.omission.is_empty() && item.saved_at == 0 {
            item.first_seen_at = began_at;
        }
        item.omission.clear();
        if item.kind() == Kind::Data {
            item.nightly_reason = self.obstacle.clone().unwrap_or_default();
        }

        if let Some(snapshot) = &self.snapshot {
            item.saved_at = snapshot.taken_at;
            item.paused_milliseconds = self.paused_milliseconds;
            item.failure.clear();
        }
    }
}

/// Takes snapshots off the record. They are deleted when their repository is next cleaned.
pub fn expire(tx: &mut Transaction, repository: &str, ids: &[String]) -> Result<(), Error> {
    let waiting = tx.state::<BackupSet>(repository).map_or(0, |set| set.expired_ids.len());
    if waiting >= EXPIRED_MAX {
        return Ok(());
    }

    for id in ids {
        tx.remove_state::<BackupSnapshot>(&snapshot_key(repository, id))?;
    }
    edit_set(tx, repository, |set| set.expired_ids.extend_from_slice(ids))?;

    // The record at the destination must not list what is about to be deleted.
    request_copy_of_record(tx, repository)
}

/// Removes some of the records, which belong to an earlier destination. Returns whether any are left.
///
/// The sets go last, because the numbers of new snapshots must not begin again while old ones are listed.
pub fn forget_some(tx: &mut Transaction, count: usize) -> Result<bool, Error> {
    let snapshots = tx.states::<BackupSnapshot>("").map(|(key, _)| key.to_owned());
    let snapshots = Vec::from_iter(snapshots.take(count));
    if !snapshots.is_empty() {
        snapshots.iter().try_for_each(|key| tx.remove_state::<BackupSnapshot>(key))?;
        return Ok(true);
    }

    let sets =
        Vec::from_iter(tx.states::<BackupSet>("").map(|(key, _)| key.to_owned()).take(count));
    sets.iter().try_for_each(|key| tx.remove_state::<BackupSet>(key))?;
    Ok(sets.len() == count)
}

/// Asks for a run of some sets. Returns the number of each request, by its repository.
pub fn request_runs(
    tx: &mut Transaction,
    repositories: Vec<String>,
) -> Result<Vec<(String, u64)>, Error> {
    let mut numbers = Vec::new();

    for repository in repositories {
        edit_set(tx, &repository, |set| {
            set.requested_run += 1;
            numbers.push((repository.clone(), set.requested_run));
        })?;
    }
    Ok(numbers)
}
