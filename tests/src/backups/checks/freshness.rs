//! Checks that data without a fault of its own is saved at each interval, or in each night (`freshness`).

use std::{collections::BTreeMap, time::Duration};

use actors::bindings::unfinished_restores::volume_key;
use protocol::{
    backups::CLUSTER_REPOSITORY,
    swarm::{BackupItem, BackupSet, UnfinishedRestore},
};
use tokio::time::Instant;

use super::{FORGED_ROWS, Moment, PendingVolume, home};
use crate::backups::{
    RUN_TIME_MAX,
    application::{GROUPS, MountedGroup},
    is_night,
};

#[derive(Default)]
pub(super) struct FreshnessChecker {
    /// When each item was last saved, or last had a reason not to be, by its label.
    waiting_since: BTreeMap<&'static str, Instant>,
}

impl FreshnessChecker {
    pub(super) fn look(&mut self, moment: &Moment<'_>, pending: &[PendingVolume]) {
        if moment.destination.contents().writer() != Some(moment.cluster) {
            self.waiting_since.clear();
            return;
        }

        let limit = Duration::from_secs(moment.policy.interval_seconds) + RUN_TIME_MAX;
        for group in &GROUPS {
            let is_excused = is_damaged(moment, group)
                || (group.is_nightly() && !is_due_tonight(moment, group))
                || pending.iter().any(|volume| {
                    volume.source.repository == group.repository || volume.name == group.first()
                });

            let since = self.waiting_since(moment, group.repository, group.first(), is_excused);
            assert!(
                moment.calm.time_of_set(group.repository, since) < limit,
                "freshness: {} is not saved in time: {:?}",
                group.first(),
                item(moment, group.repository, group.first())
            );
        }

        // The state should list the snapshots of all sets, so it waits some minutes for one that is slow or being restored.
        let since = self.waiting_since(moment, CLUSTER_REPOSITORY, "state", !pending.is_empty());
        assert!(moment.calm.time(since) < limit, "freshness: the state is not saved in time");
    }

    fn waiting_since(
        &mut self,
        moment: &Moment<'_>,
        repository: &str,
        label: &'static str,
        is_excused: bool,
    ) -> Instant {
        let is_just_saved = moment.has_new_view() && {
            let earlier = moment.earlier_view.state::<BackupSet>(repository).unwrap_or_default();
            let before = earlier.items.iter().find(|item| item.label == label);
            item(moment, repository, label).saved_at != before.map_or(0, |item| item.saved_at)
        };

        if is_excused || is_just_saved {
            self.waiting_since.remove(label);
        }
        *self.waiting_since.entry(label).or_insert_with(Instant::now)
    }
}

fn item(moment: &Moment<'_>, repository: &str, label: &str) -> BackupItem {
    let set = moment.view.state::<BackupSet>(repository).unwrap_or_default();
    set.items.into_iter().find(|item| item.label == label).unwrap_or_default()
}

/// Whether it is night, and the task of a group has yet to be stopped.
fn is_due_tonight(moment: &Moment<'_>, group: &MountedGroup) -> bool {
    let item = item(moment, group.repository, group.first());
    let last_turn = item.saved_at.max(item.interrupted_at);

    is_night(moment.policy, moment.now) && last_turn < moment.policy.last_night(moment.now)
}

/// Whether a group needs a restore, and must not be saved until then.
fn is_damaged(moment: &Moment<'_>, group: &MountedGroup) -> bool {
    let volume = group.first();
    let node = home(moment.view, volume).unwrap_or_default();
    if !moment.world.workers().contains(&node.as_str()) {
        return true;
    }

    let on_disk = moment.world.disk(&node).volumes.borrow();
    on_disk.get(volume).is_none_or(|rows| rows.starts_with(FORGED_ROWS))
        || moment.view.state_version::<UnfinishedRestore>(&volume_key(volume, &node)).is_some()
}
