//! Checks when and for how long a backup may pause or stop tasks (`interruptions`).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use actors::{bindings::record, exec::STALL_TIMEOUT};
use protocol::swarm::{BackupSet, SnapshotOrder, snapshot_order::Writers};
use tokio::time::Instant;

use super::{Moment, PendingVolume};
use crate::backups::{
    RUN_TIME_MAX,
    application::{GROUPS, MEMBER_VOLUME, MountedGroup},
    calm::Trouble,
    destination::HANG_TIMEOUT,
    is_night,
    restic::NodeEventKind,
};

/// The longest pauses that an order may allow by day, and at night or by hand.
const BRIEF_PAUSE_MILLISECONDS: u64 = 5_000;
const LONG_PAUSE_MILLISECONDS: u64 = 30_000;

#[derive(Default)]
pub(super) struct InterruptionChecker {
    /// The ID of the present hold of each group, and its beginning.
    holds: BTreeMap<&'static str, (String, Instant)>,
    /// The last moment of a night.
    night_at: Option<Instant>,
    /// When the leader last stopped each group by itself, and in which night.
    nightly_stops: BTreeMap<&'static str, (Instant, i64)>,
}

impl InterruptionChecker {
    pub(super) fn look(&mut self, moment: &Moment<'_>, pending: &[PendingVolume]) {
        if is_night(moment.policy, moment.now) {
            self.night_at = Some(Instant::now());
        }

        // A restore cancels the run of its set, which is then repeated.
        let restored = BTreeSet::from_iter(pending.iter().map(|one| &*one.source.repository));
        self.nightly_stops
            .retain(|volume, _| !restored.contains(MountedGroup::of(volume).repository));

        for event in moment.events {
            if let NodeEventKind::Ordered(order) = &event.kind {
                self.check_order(moment, order);
            }
        }
        for group in &GROUPS {
            let is_restored = pending.iter().any(|volume| volume.name == group.first());
            self.check_hold(moment, group, is_restored);
        }
    }

    /// A run that has begun at night may end by day.
    fn may_be_nightly(&self, moment: &Moment<'_>, group: &MountedGroup) -> bool {
        self.night_at
            .is_some_and(|night| moment.calm.time_of_set(group.repository, night) < RUN_TIME_MAX)
    }

    fn check_order(&self, moment: &Moment<'_>, order: &SnapshotOrder) {
        if order.writers() != Writers::Paused {
            return;
        }
        let group = MountedGroup::of(&order.volumes[0].name);
        assert!(group.first() != MEMBER_VOLUME, "interruptions: a member of a group is paused");

        let may_be_long = is_requested(moment, group) || self.may_be_nightly(moment, group);
        let limit = if may_be_long { LONG_PAUSE_MILLISECONDS } else { BRIEF_PAUSE_MILLISECONDS };
        let allowed = order.pause_max_milliseconds;
        assert!(
            (1..=limit).contains(&allowed),
            "interruptions: {} may be paused for {allowed} ms",
            group.first()
        );
    }

    fn check_hold(&mut self, moment: &Moment<'_>, group: &MountedGroup, is_restored: bool) {
        let volume = group.first();
        let hold_id = record(moment.view, volume).hold_id;
        if hold_id.is_empty() {
            self.holds.remove(volume);
            return;
        }

        if self.holds.get(volume).is_none_or(|(known, _)| *known != hold_id) {
            self.holds.insert(volume, (hold_id, Instant::now()));
            if !is_restored && !is_requested(moment, group) {
                self.check_stop(moment, group);
            }
        }

        let (_, began) = self.holds[volume];
        let calm_time = moment.calm.time_of_set(group.repository, began);
        assert!(calm_time < RUN_TIME_MAX, "interruptions: the hold of {volume} outlasts its run");

        let led_time = moment.calm.time_without(|trouble| trouble == Trouble::Leader, began);
        let limit = STALL_TIMEOUT + HANG_TIMEOUT + RUN_TIME_MAX;
        assert!(led_time < limit, "interruptions: the hold of {volume} waits for ever");
    }

    /// Checks a stop that no operator has asked for. A new leader repeats one whose snapshot was not recorded.
    fn check_stop(&mut self, moment: &Moment<'_>, group: &MountedGroup) {
        let volume = group.first();
        assert!(
            self.may_be_nightly(moment, group),
            "interruptions: the task of {volume} stops by day"
        );

        let night = moment.policy.last_night(moment.now);
        let earlier = self.nightly_stops.insert(volume, (Instant::now(), night));
        if let Some((stopped_at, _)) = earlier.filter(|(_, other)| *other == night) {
            // A leader that is cut off can still stop a task, shortly after its fault.
            let since = stopped_at - Duration::from_secs(1);
            let led_time = moment.calm.time_without(|trouble| trouble == Trouble::Leader, since);

            assert!(
                led_time < since.elapsed(),
                "interruptions: the task of {volume} stops twice in one night"
            );
        }
    }
}

/// Whether a run by hand is pending for the set of a group.
fn is_requested(moment: &Moment<'_>, group: &MountedGroup) -> bool {
    let views = [moment.view, moment.earlier_view];
    let mut sets = views.into_iter().filter_map(|view| view.state::<BackupSet>(group.repository));

    sets.any(|set| set.requested_run > set.finished_run)
}
