//! The instances of one service by their state. Every count is the size of a set, so that no count
//! can deviate from the states.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    time::Duration,
};

use actors_state::store::CHANGES_PER_TRANSACTION;
use protocol::id::TaskId;

use super::{InstanceState, OutdatedState, UpdatePhase, nanoseconds};
use crate::orchestrator::instance::Instance;

/// The maximum number of instances that one transaction changes. Each has an old and a new task.
const INSTANCES_PER_TRANSACTION: usize = CHANGES_PER_TRANSACTION / 2;

/// The current time on two clocks, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockReading {
    /// The wall clock since 1970. Stored times are from such clocks, which differ between leaders.
    pub(crate) wall: i64,
    /// The monotonic clock since the updater has started.
    pub(crate) uptime: i64,
}

impl ClockReading {
    /// The uptime at a stored time. A time in the future counts as now: whatever waits for a time
    /// after it waits at most as long as configured from then on.
    pub(crate) fn uptime_at(self, stored: i64) -> i64 {
        let uptime = self.uptime.saturating_sub(self.wall.saturating_sub(stored).max(0));
        if injected_bug!(EarlierDelayForgotten) && uptime < 0 { i64::MIN } else { uptime }
    }
}

/// The instances that an update has replaced or still has to replace.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    instances: BTreeMap<Instance, TrackedInstance>,
    /// The instances to replace, in this order: first those without a failed attempt, of these
    /// first the ones that do not run, last those that wait for room, then by slot or node ID.
    outdated: BTreeSet<(Option<i64>, OutdatedState, Instance)>,
    starting: BTreeSet<Instance>,
    /// The starting instances for whose new task no node has room.
    unplaced: BTreeSet<Instance>,
    overlapping: BTreeSet<Instance>,
    /// The instances whose new task needs the room of the old one.
    crowded: BTreeSet<Instance>,
    /// The instances that count as in transition until an uptime.
    holding: BTreeSet<(i64, Instance)>,
    counted: BTreeSet<Instance>,
    failures: BTreeSet<(i64, TaskId)>,
    last_moved: Option<i64>,
    last_advanced: Option<i64>,
}

#[derive(Debug)]
struct TrackedInstance {
    state: InstanceState,
    /// The uptime at `state.moved_at`, determined when that time was first seen.
    moved_at: Option<i64>,
    failed: FailedAttempts,
}

/// How many new tasks were seen to end beside the old one. The task history may be too short to
/// tell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum FailedAttempts {
    #[default]
    None,
    /// One, at this stored time.
    One(i64),
    /// Further attempts are no progress.
    Several,
}

impl FailedAttempts {
    fn after(self, state: &InstanceState) -> Self {
        let is_outdated = matches!(state.phase, UpdatePhase::Outdated(_));
        match (self, state.moved_at.filter(|_| is_outdated)) {
            _ if state.phase == UpdatePhase::Replaced => Self::None,
            (Self::None, Some(ended)) => Self::One(ended),
            (Self::One(first), Some(ended)) if first != ended => Self::Several,
            _ => self,
        }
    }
}

impl Progress {
    /// Sets the state of an instance. `None` removes it.
    pub(crate) fn set(
        &mut self,
        instance: Instance,
        state: Option<InstanceState>,
        now: ClockReading,
    ) {
        let known = self.remove(&instance);
        let Some(state) = state else { return };
        let failed = known.as_ref().map(|known| known.failed).unwrap_or_default().after(&state);
        let known = known.filter(|known| known.state.moved_at == state.moved_at);
        let moved_at = match known {
            Some(known) => known.moved_at,
            None => state.moved_at.map(|stored| now.uptime_at(stored)),
        };
        self.last_moved = self.last_moved.max(moved_at);
        if failed != FailedAttempts::Several {
            self.last_advanced = self.last_advanced.max(moved_at);
        }
        let tracked = TrackedInstance { state, moved_at, failed };
        self.index(&instance, &tracked, true);
        self.instances.insert(instance, tracked);
    }

    /// The last state of a replaced instance, which then waits for nothing but the delay.
    pub(crate) fn delay_state(
        &self,
        instance: &Instance,
        delay: Duration,
    ) -> Option<InstanceState> {
        let state = &self.instances.get(instance)?.state;
        let is_replaced = state.phase == UpdatePhase::Replaced;
        is_replaced.then(|| InstanceState { holds: delay, ..state.clone() })
    }

    /// Forgets the failed attempts, when another update begins or a paused one continues.
    pub(crate) fn forget_attempts(&mut self) {
        self.instances.values_mut().for_each(|tracked| tracked.failed = FailedAttempts::None);
    }

    fn keeps_failing(&self, instance: &Instance) -> bool {
        let tracked = self.instances.get(instance);
        tracked.is_some_and(|tracked| tracked.failed == FailedAttempts::Several)
    }

    fn remove(&mut self, instance: &Instance) -> Option<TrackedInstance> {
        let known = self.instances.remove(instance)?;
        self.index(instance, &known, false);
        Some(known)
    }

    /// Removes all instances between two others.
    pub(crate) fn remove_between(&mut self, after: Option<&Instance>, before: Option<&Instance>) {
        let range = (
            after.map_or(Bound::Unbounded, Bound::Excluded),
            before.map_or(Bound::Unbounded, Bound::Excluded),
        );
        let instances = self.instances.range::<Instance, _>(range);
        let instances: Vec<_> = instances.map(|(instance, _)| instance.clone()).collect();
        for instance in &instances {
            self.remove(instance);
        }
    }

    /// Adds an instance to the sets that its state belongs to, or removes it from them.
    fn index(&mut self, instance: &Instance, tracked: &TrackedInstance, is_member: bool) {
        let TrackedInstance { state, moved_at, .. } = tracked;
        match state.phase {
            UpdatePhase::Outdated(outdated) => {
                put(&mut self.outdated, (*moved_at, outdated, instance.clone()), is_member);
            }
            UpdatePhase::Starting { lacks_room } => {
                put(&mut self.starting, instance.clone(), is_member);
                if lacks_room {
                    put(&mut self.unplaced, instance.clone(), is_member);
                }
            }
            UpdatePhase::Overlapping { lacks_room: false } => {
                put(&mut self.overlapping, instance.clone(), is_member);
            }
            UpdatePhase::Overlapping { lacks_room: true } => {
                put(&mut self.crowded, instance.clone(), is_member);
            }
            UpdatePhase::Replaced => {}
        }
        if let Some(moved_at) = moved_at.filter(|_| !state.holds.is_zero()) {
            let until = moved_at.saturating_add(nanoseconds(state.holds));
            put(&mut self.holding, (until, instance.clone()), is_member);
        }
        if state.is_counted {
            put(&mut self.counted, instance.clone(), is_member);
        }
        if let Some(failure) = &state.failure {
            put(&mut self.failures, failure.clone(), is_member);
        }
    }

    /// Releases the instances whose delay has passed.
    pub(crate) fn release(&mut self, uptime: i64) {
        while self.next_release().is_some_and(|until| until <= uptime) {
            let released = self.holding.pop_first();
            let released = released.filter(|(_, instance)| !self.keeps_failing(instance));
            self.last_advanced = self.last_advanced.max(released.map(|(until, _)| until));
        }
    }

    /// When the next delay passes.
    pub(crate) fn next_release(&self) -> Option<i64> {
        self.holding.first().map(|(until, _)| *until)
    }

    /// Whether nothing is left to replace or to wait for.
    pub(crate) fn is_complete(&self) -> bool {
        self.outdated.is_empty() && !self.is_moving()
    }

    /// Whether a new task has not run yet, or outdated ones beside it must stop.
    pub(crate) fn is_moving(&self) -> bool {
        !(self.starting.is_empty() && self.overlapping.is_empty() && self.crowded.is_empty())
    }

    /// The uptime at which a new task was last created, ran or ended.
    pub(crate) fn last_moved(&self) -> Option<i64> {
        self.last_moved
    }

    /// The uptime since which the update stands still; `None` while a delay passes. Instances whose
    /// new tasks keep failing do not count.
    pub(crate) fn stands_still_since(&self, started_at: i64) -> Option<i64> {
        let is_delayed = self.holding.iter().any(|(_, instance)| !self.keeps_failing(instance));
        (!is_delayed).then(|| self.last_advanced.map_or(started_at, |at| at.max(started_at)))
    }

    /// The instances whose new task has no node although the old one keeps running.
    pub(crate) fn unplaced(&self) -> &BTreeSet<Instance> {
        &self.unplaced
    }

    /// How many more instances may be in transition, if `parallelism` may be at once.
    pub(crate) fn capacity(&self, parallelism: usize) -> usize {
        let busy = self.starting.len() + self.overlapping.len() + self.crowded.len();
        let busy = busy + self.holding.len();
        parallelism.saturating_sub(if injected_bug!(ParallelismIgnored) { 0 } else { busy })
    }

    /// The instances that the next transaction changes, if `parallelism` may be in transition at
    /// once.
    pub(crate) fn next_instances(&self, parallelism: usize) -> Vec<Instance> {
        let outdated = self.outdated.iter().take(self.capacity(parallelism));
        let outdated = outdated.map(|(.., instance)| instance);
        let next = self.overlapping.iter().chain(outdated);
        next.take(INSTANCES_PER_TRANSACTION).cloned().collect()
    }

    /// The instances whose old tasks may stop first because no node has room for the new ones. None
    /// while another instance is in transition: its old task may leave room.
    pub(crate) fn crowded_instances(&self) -> Vec<Instance> {
        let is_room_expected = self.starting.len() > self.unplaced.len()
            || !self.overlapping.is_empty()
            || !self.holding.is_empty();
        let crowded = self.crowded.iter().filter(|_| !is_room_expected);
        crowded.take(INSTANCES_PER_TRANSACTION).cloned().collect()
    }

    /// The task that failed last, if the new tasks of all instances have failed.
    pub(crate) fn total_failure(&self) -> Option<&TaskId> {
        let (_, task) = self.failures.last()?;
        (self.failures.len() >= self.counted.len()).then_some(task)
    }

    /// The task that failed last, if more than this share of the instances have failed.
    pub(crate) fn intolerable_failure(&self, max_ratio: f32) -> Option<&TaskId> {
        let (_, task) = self.failures.last()?;
        let ratio = self.failures.len() as f32 / self.counted.len() as f32;
        (ratio > max_ratio).then_some(task)
    }
}

fn put<T: Ord>(set: &mut BTreeSet<T>, element: T, is_member: bool) {
    if is_member {
        set.insert(element);
    } else {
        set.remove(&element);
    }
}
