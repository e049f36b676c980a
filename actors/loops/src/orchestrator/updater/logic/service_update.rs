//! The update of one service: which instances it replaces next, and when it pauses, rolls back or
//! completes.

use std::{collections::BTreeSet, time::Duration};

use actors_state::store::View;
use protocol::{
    objects::{Service, unix_nanos},
    swarm::{UpdateReason, update_reason::Kind},
    wire::update_config::FailureAction,
};

use super::{
    canary::{
        judge::{CanaryJudge, next_round},
        steps::CanaryStep,
    },
    classify,
    drains::classify_drain,
    moves::classify_move,
    nanoseconds,
    policy::{UpdateBasis, UpdatePolicy, is_in_progress, is_paused, is_rollback},
    progress::{ClockReading, Progress},
    stable::rollback_target,
};
use crate::orchestrator::{instance::Instance, task::is_global};

/// How often instances whose new task lacks room are examined again. Tasks of other services may
/// have left the node, which no change of the instance reports.
const ROOM_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// How long the scheduler may take to use the room of the last task that has stopped. Only then do
/// old tasks stop to make room for new ones.
const PLACEMENT_DELAY: Duration = Duration::from_secs(1);

/// What the updater knows about the update of one service. It can be computed from the store at any
/// time.
#[derive(Debug)]
pub(crate) struct ServiceUpdate {
    basis: UpdateBasis,
    progress: Progress,
    /// The instances whose tasks move to other nodes. They count neither for the update nor towards
    /// its parallelism, so that tasks for which no other node has room do not hold it up.
    moves: Progress,
    /// The instances whose tasks leave drained nodes with STOP_FIRST. A move that is stuck does not
    /// hold them up.
    drains: Progress,
    /// The instances to examine again.
    touched: BTreeSet<Instance>,
    scan: InstanceScan,
    /// When the update started, as the service says and as uptime.
    started_at: (i64, i64),
    next_room_check: i64,
    /// Since when nothing can go on unless old tasks make room.
    crowded_since: Option<i64>,
    /// The instances whose old tasks have stopped before the new ones started.
    stopped_first: BTreeSet<Instance>,
    pub(crate) judge: CanaryJudge,
}

/// The scan of all instances, in the order of slots or node IDs.
#[derive(Debug)]
enum InstanceScan {
    /// Continues after this instance.
    After(Option<Instance>),
    Done,
}

/// What happens next.
#[derive(Debug)]
pub(crate) enum UpdateDecision {
    /// The service needs no update.
    Idle,
    /// Nothing, until this uptime or until something changes.
    Wait(Option<i64>),
    /// The next transaction.
    Write(PlannedStep),
}

/// A step of an update, and what it was planned for.
#[derive(Debug)]
pub(crate) struct PlannedStep {
    pub(crate) basis: UpdateBasis,
    pub(crate) step: UpdateStep,
}

/// A step of an update.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UpdateStep {
    /// Replaces outdated tasks, or stops them if the new ones run or need their room.
    Replace {
        instances: Vec<Instance>,
        /// How many of them may get a new task. The others only stop old ones, unless their state
        /// has changed since.
        created_max: usize,
        /// How many instances have made room so far, these included.
        stopped_first: usize,
    },
    /// Creates successors for tasks that move to other nodes, or stops these tasks.
    Move(Vec<Instance>),
    /// Stops tasks on drained nodes, and creates their successors.
    Drain(Vec<Instance>),
    /// Changes the canaries, or the phase of their trial.
    Canary(CanaryStep),
    Pause(UpdateReason),
    RollBack(UpdateReason),
    Complete,
}

impl UpdateStep {
    /// The instances whose tasks change.
    pub(crate) fn instances(&self) -> &[Instance] {
        match self {
            Self::Replace { instances, .. } | Self::Move(instances) | Self::Drain(instances) => {
                instances
            }
            Self::Canary(_) | Self::Pause(_) | Self::RollBack(_) | Self::Complete => &[],
        }
    }
}

impl ServiceUpdate {
    /// Starts without any knowledge.
    pub(crate) fn new(service: &Service) -> Self {
        Self {
            basis: UpdateBasis::of(service),
            progress: Progress::default(),
            moves: Progress::default(),
            drains: Progress::default(),
            touched: BTreeSet::new(),
            scan: InstanceScan::After(None),
            started_at: (0, 0),
            next_room_check: 0,
            crowded_since: None,
            stopped_first: BTreeSet::new(),
            judge: CanaryJudge::default(),
        }
    }

    /// Examines all instances again.
    pub(crate) fn rescan(&mut self) {
        self.scan = InstanceScan::After(None);
    }

    /// Examines some instances again.
    pub(crate) fn touch(&mut self, instances: impl IntoIterator<Item = Instance>) {
        self.touched.extend(instances);
    }

    /// Examines instances until all states are those of the view, or `reads_left` objects are read.
    /// Returns whether all are.
    pub(crate) fn follow(
        &mut self,
        view: &View,
        service: &Service,
        now: ClockReading,
        reads_left: &mut usize,
    ) -> bool {
        let basis = UpdateBasis::of(service);
        if self.basis != basis {
            self.basis = basis;
            self.stopped_first.clear();
            self.progress.forget_attempts();
            self.rescan();
        }
        let status = service.update_status.as_ref();
        let started_at = status.and_then(|status| status.started_at.as_ref()).map_or(0, unix_nanos);
        if self.started_at.0 != started_at {
            self.started_at = (started_at, now.uptime_at(started_at));
        }
        if self.next_room_check <= now.uptime {
            self.next_room_check = now.uptime.saturating_add(nanoseconds(ROOM_CHECK_INTERVAL));
            self.touched.extend(self.progress.unplaced().iter().cloned());
        }
        let policy = UpdatePolicy::in_effect(view, service);
        let move_policy = UpdatePolicy::of_moves(service);
        while *reads_left > 0 {
            let touched = self.touched.pop_first();
            let Some(instance) = touched.or_else(|| self.scan_next(view, service)) else {
                return true;
            };
            let tasks = instance.tasks(view, &service.id);
            let read = match &instance {
                Instance::Slot(_) => tasks.len(),
                Instance::Node(id) => view.tasks_on_node(id).count(),
            };
            *reads_left = reads_left.saturating_sub(read.max(1));
            let state = classify_move(view, service, &move_policy, &tasks);
            self.moves.set(instance.clone(), state, now);
            let state = classify_drain(view, service, &move_policy, &tasks);
            // The reaper may delete a new task that has failed before the delay has passed.
            let state = state.or_else(|| self.drains.delay_state(&instance, move_policy.delay));
            self.drains.set(instance.clone(), state, now);
            let state = classify(view, service, &policy, &instance, &tasks);
            self.progress.set(instance, state, now);
        }
        false
    }

    /// The next instance of the scan. Those before it without tasks are forgotten.
    fn scan_next(&mut self, view: &View, service: &Service) -> Option<Instance> {
        let InstanceScan::After(last) = &self.scan else { return None };
        let next = instance_after(view, service, last.as_ref());
        self.progress.remove_between(last.as_ref(), next.as_ref());
        self.moves.remove_between(last.as_ref(), next.as_ref());
        self.drains.remove_between(last.as_ref(), next.as_ref());
        self.scan = match &next {
            Some(_) => InstanceScan::After(next.clone()),
            None => InstanceScan::Done,
        };
        next
    }

    /// Decides what happens next. All states must be those of the newest view. Tasks move beside an
    /// update, and also while it is paused.
    pub(crate) fn decide(
        &mut self,
        view: &View,
        service: &Service,
        now: ClockReading,
    ) -> UpdateDecision {
        let update = self.decide_trial_or_rolling_update(view, service, now);
        let until = match update {
            UpdateDecision::Write(_) => return update,
            UpdateDecision::Wait(until) => until,
            UpdateDecision::Idle => None,
        };

        self.moves.release(now.uptime);
        self.drains.release(now.uptime);
        let parallelism = UpdatePolicy::of_moves(service).parallelism;
        let steps = [
            UpdateStep::Drain(self.drains.next_instances(parallelism)),
            UpdateStep::Move(self.moves.next_instances(parallelism)),
        ];
        if let Some(step) = steps.into_iter().find(|step| !step.instances().is_empty()) {
            return UpdateDecision::Write(PlannedStep { basis: self.basis, step });
        }

        if self.moves.is_complete() && self.drains.is_complete() {
            return update;
        }
        let times = [until, self.moves.next_release(), self.drains.next_release()];
        UpdateDecision::Wait(times.into_iter().flatten().min())
    }

    /// Decides the next step of an update, which has up to two parts: the trial of its canaries, then the
    /// rolling update. The judge is asked even without a trial, because it also stops the tasks that a
    /// trial has left over. During a trial no old task may be replaced, so the service waits for the
    /// judge's next round.
    fn decide_trial_or_rolling_update(
        &mut self,
        view: &View,
        service: &Service,
        now: ClockReading,
    ) -> UpdateDecision {
        if let Some(step) = self.judge.decide(view, service, now) {
            let step = UpdateStep::Canary(step);
            return UpdateDecision::Write(PlannedStep { basis: self.basis, step });
        }

        if service.is_on_trial() {
            return UpdateDecision::Wait(Some(next_round(now.uptime)));
        }
        self.decide_rolling_update(service, now.uptime)
    }

    /// Decides the next step in replacing the outdated tasks; `now` is an uptime. Too many failures or a
    /// missed progress deadline pause or roll back the update. It completes only a monitor period after the
    /// last replacement, so that an early failure of the last tasks still counts.
    fn decide_rolling_update(&mut self, service: &Service, now: i64) -> UpdateDecision {
        let (policy, basis) = (UpdatePolicy::of(service), self.basis);
        let write = |step| UpdateDecision::Write(PlannedStep { basis, step });
        self.progress.release(now);
        if is_paused(service) {
            // Nothing is created, but old tasks beside new ones that run still stop.
            let instances = self.progress.next_instances(0);
            return if !instances.is_empty() {
                write(self.replacement(instances, 0))
            } else if self.progress.is_moving() {
                UpdateDecision::Wait(None)
            } else {
                UpdateDecision::Idle
            };
        }
        let is_in_progress = is_in_progress(service);
        let is_watched = is_in_progress && policy.failure_action != FailureAction::Continue;
        // Even a ratio of 1 does not make an update a success in which nothing has worked.
        let total_failure = self.progress.total_failure().filter(|_| self.progress.is_complete());
        let failed = self.progress.intolerable_failure(policy.max_failure_ratio).or(total_failure);
        if let Some(task) = failed.filter(|_| is_watched && !injected_bug!(FailuresIgnored)) {
            let failure = UpdateReason { failed_task_id: task.to_string(), ..Default::default() };
            return write(failure_step(service, &policy, failure));
        }
        let makes_room_at = self.makes_room_at(now);
        let created_max = self.progress.capacity(policy.parallelism);
        let mut instances = self.progress.next_instances(policy.parallelism);
        if instances.is_empty() && makes_room_at.is_some_and(|at| at <= now) {
            instances = self.progress.crowded_instances();
            self.stopped_first.extend(instances.iter().cloned());
        }
        if !instances.is_empty() {
            return write(self.replacement(instances, created_max));
        }
        if !self.progress.is_complete() {
            let deadline = policy.progress_deadline.filter(|_| is_watched);
            let stops_at = deadline.and_then(|deadline| self.passes_at(deadline));
            if let Some(deadline) = deadline.filter(|_| stops_at.is_some_and(|at| at <= now)) {
                let failure = UpdateReason::other(&format!("no progress for {deadline:?}"));
                return write(failure_step(service, &policy, failure));
            }
            let is_unplaced = !self.progress.unplaced().is_empty();
            let room_check = is_unplaced.then_some(self.next_room_check);
            let times = [self.progress.next_release(), stops_at, room_check, makes_room_at];
            return UpdateDecision::Wait(times.into_iter().flatten().min());
        }
        if !is_in_progress {
            return UpdateDecision::Idle;
        }
        let watched = nanoseconds(policy.monitor);
        match self.progress.last_moved().map(|moved| moved.saturating_add(watched)) {
            Some(completes_at) if completes_at > now => UpdateDecision::Wait(Some(completes_at)),
            Some(_) | None => write(UpdateStep::Complete),
        }
    }

    fn replacement(&self, instances: Vec<Instance>, created_max: usize) -> UpdateStep {
        UpdateStep::Replace { instances, created_max, stopped_first: self.stopped_first.len() }
    }

    /// When old tasks stop to make room for new ones, if nothing else can go on.
    fn makes_room_at(&mut self, now: i64) -> Option<i64> {
        if self.progress.crowded_instances().is_empty() {
            self.crowded_since = None;
            return None;
        }
        let since = *self.crowded_since.get_or_insert(now);
        Some(since.saturating_add(nanoseconds(PLACEMENT_DELAY)))
    }

    /// When the progress deadline passes. `None` while the delay of the update passes.
    fn passes_at(&self, deadline: Duration) -> Option<i64> {
        let (_, started_at) = self.started_at;
        let since = self.progress.stands_still_since(started_at)?;
        Some(since.saturating_add(nanoseconds(deadline)))
    }
}

/// The first instance after another that may have tasks.
fn instance_after(view: &View, service: &Service, last: Option<&Instance>) -> Option<Instance> {
    if is_global(service) {
        let last = last.and_then(|instance| match instance {
            Instance::Node(id) => Some(id),
            Instance::Slot(_) => None,
        });
        return view.nodes_after(last).next().map(|node| Instance::Node(node.id.clone()));
    }
    let from = match last {
        Some(Instance::Slot(slot)) => slot.checked_add(1)?,
        Some(Instance::Node(_)) | None => 0,
    };
    view.tasks_of_service_from(&service.id, from).next().map(|task| Instance::Slot(task.slot))
}

/// What the failure action does after too many failures. `failure` says what has failed, and gets the kind of the step.
fn failure_step(service: &Service, policy: &UpdatePolicy, failure: UpdateReason) -> UpdateStep {
    let reason = |kind: Kind| UpdateReason { kind: kind.into(), ..failure };

    let rolls_back = policy.failure_action == FailureAction::Rollback;
    if rolls_back && is_rollback(service) {
        UpdateStep::Pause(reason(Kind::RollbackPaused))
    } else if rolls_back && rollback_target(service).is_some() {
        UpdateStep::RollBack(reason(Kind::RolledBack))
    } else {
        UpdateStep::Pause(reason(Kind::UpdatePaused))
    }
}
