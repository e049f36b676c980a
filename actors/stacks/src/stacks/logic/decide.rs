//! Decides the next write for a stack from a committed view.
//!
//! A *step* is what a rollout does to one service. A *wait* polls the tasks of a written service until they reach a
//! stage, its *goal*. Waits exist only in memory, so a new leader begins them again.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use actors_runtime::environment::PlanTime;
use actors_state::store::View;
use protocol::{
    remedy,
    swarm::{RevisionKind, RolloutStep, Stack, StackRevision, rollout_options::Wait},
};
use rollout::{
    convergence::{ServiceWait, Stage, Step},
    group::{MemberState, group_of},
    planner::{Planner, goal, is_change, member_in_rollout, wait_for_step},
};

use super::{
    advance::lacks_port,
    chores, content,
    ending::{RolloutEnd, interference},
    observe, restored_specs, revisions,
    sweep::PayloadSweep,
    takeover::awaits_routes,
    write::StackWrite,
};

/// The pause between two looks at the tasks of a rollout, and what each task adds to it.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const POLL_INTERVAL_PER_TASK: Duration = Duration::from_micros(100);

/// What takes the place of `POLL_INTERVAL` after a task has changed, and what each service of the stack adds to that.
const EARLY_POLL_INTERVAL: Duration = Duration::from_millis(5);
const EARLY_POLL_INTERVAL_PER_SERVICE: Duration = Duration::from_millis(1);

/// How long nodes that have not reported to this leader yet keep a rollout from failing.
pub const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the rollout of a stack without any service can wait for its start.
const BEGIN_SECONDS_MAX: i64 = 120;

/// The rollouts in progress, by the name of their stack.
#[derive(Default)]
pub(crate) struct Rollouts {
    followed: BTreeMap<String, FollowedRollout>,
    /// When each stack is looked at again.
    pub(crate) timers: BTreeMap<String, Instant>,
}

/// What this leader remembers about the rollout of one revision.
struct FollowedRollout {
    revision_number: u64,
    revision_id: String,
    planner: Arc<Planner>,
    /// The waits for the services that are written, by their names.
    waits: BTreeMap<String, ServiceWait>,
    /// When this leader began to follow the rollout.
    start: Instant,
    next_poll: Instant,
    /// The time to which the change of a task can bring `next_poll` forward.
    earliest_poll: Instant,
    /// Whether old versions of sent files were looked for after the last write.
    has_swept: bool,
}

impl Rollouts {
    /// Returns the next write for a stack, and sets its timer if it must be looked at again.
    pub(crate) fn decide(&mut self, view: &View, name: &str, now: PlanTime) -> Option<StackWrite> {
        let stack = view.state::<Stack>(name).unwrap_or_default();

        // First delete the stored parts of specs that no revision needs. Part 0 goes last: without it, the other parts
        // would look like an upload in progress.
        let unused = content::unused(view, name, &stack.revisions, now.wall);
        if let Some(part) = unused.iter().rfind(|part| part.can_be_deleted) {
            return Some(StackWrite::RemovePart(part.key.clone()));
        }

        if let Some(revision) = revisions::in_progress(&stack) {
            // The end of the preparation changes the stack, which queues it again.
            if chores::is_preparing(&stack) {
                return None;
            }
            return self.follow(view, &stack, revision, now);
        }

        self.followed.remove(name);
        // The remaining parts may belong to an upload in progress, and can be deleted once that has timed out.
        if !unused.is_empty() {
            self.timers.insert(name.to_owned(), now.instant + content::UPLOAD_TIMEOUT);
        }
        has_lost_all_services(view, &stack).then_some(StackWrite::RemoveStack)
    }

    pub(crate) fn follows_any(&self) -> bool {
        !self.followed.is_empty()
    }

    /// Brings the next poll of a stack's rollout forward, because other services may wait for the task that has changed.
    pub(crate) fn poll_early(&mut self, name: &str) {
        let Some(rollout) = self.followed.get_mut(name) else { return };

        rollout.next_poll = rollout.next_poll.min(rollout.earliest_poll);
        self.timers.insert(name.to_owned(), rollout.next_poll);
    }

    /// Returns the next write of a rollout, and sets the timer for its next poll. Loads the revision first if this
    /// leader does not know it yet.
    fn follow(
        &mut self,
        view: &View,
        stack: &Stack,
        revision: &StackRevision,
        now: PlanTime,
    ) -> Option<StackWrite> {
        let mut rollout = match self.followed.remove(&stack.name) {
            Some(known) if known.is_for(revision) || injected_bug!(SupersededSpecsWritten) => known,
            Some(_) | None => match FollowedRollout::begin(view, stack, revision, now) {
                Ok(new) => new,
                Err(end) => return Some(StackWrite::Finish(end)),
            },
        };

        let write = match rollout.next_write(view, stack, revision, now.instant) {
            Some(StackWrite::Finish(end)) => Some(sweep_and_finish(view, stack, end)),
            None if revision.is_written => rollout.sweep_once(view, stack),
            other => other,
        };

        self.timers.insert(stack.name.clone(), rollout.next_poll);
        self.followed.insert(stack.name.clone(), rollout);
        write
    }
}

fn member_state(view: &View, step: &RolloutStep) -> MemberState {
    match observe::service(view, step) {
        Some(service) => {
            member_in_rollout(&observe::snapshot(view, service), step.is_done && is_change(step))
        }
        None => MemberState::Unready,
    }
}

fn sweep_and_finish(view: &View, stack: &Stack, end: RolloutEnd) -> StackWrite {
    let sweep = match end {
        RolloutEnd::Completed => PayloadSweep::after_success(view, stack),
        RolloutEnd::Failed(_) | RolloutEnd::Superseded(_) => {
            PayloadSweep::of_sent_files(view, stack)
        }
    };

    StackWrite::Sweep { sweep, end: Some(end) }
}

/// Whether another client has removed the last service of a stack, as `docker stack rm` does. A stack that was deployed
/// without services has lost none, and keeps its revisions.
fn has_lost_all_services(view: &View, stack: &Stack) -> bool {
    let has_lost_any = stack.steps.iter().any(|step| observe::is_removed(view, step));
    has_lost_any && observe::running(view, &stack.name).is_empty()
}

/// Whether a revision is too old to begin, and none of its services existed or was written. Its client has given up by
/// now, or has written the services itself because Docker was the leader.
fn is_stale(stack: &Stack, revision: &StackRevision, now: PlanTime) -> bool {
    let age = now.wall.seconds.saturating_sub(revision.created_at.unwrap_or_default().seconds);
    age > BEGIN_SECONDS_MAX && stack.steps.iter().all(|step| step.service_id.is_empty())
}

impl FollowedRollout {
    /// Returns the state with which this leader follows the rollout of `revision`. Loads its specs and, for a
    /// rollback, adapts them to the present cluster.
    ///
    /// The error is the outcome to record for a rollout that cannot begin: `Superseded` if it has waited so long for
    /// a leader that its client has given up, and `Failed` if its specs cannot be loaded.
    fn begin(
        view: &View,
        stack: &Stack,
        revision: &StackRevision,
        now: PlanTime,
    ) -> Result<Self, RolloutEnd> {
        if is_stale(stack, revision, now) {
            let message = "no leader has begun it in time: deploy again";
            return Err(RolloutEnd::Superseded(message.to_owned()));
        }

        let mut content = content::load(view, &stack.name, revision)
            .map_err(|error| RolloutEnd::Failed(error.to_string()))?;
        if revisions::is_rollback(revision) {
            // `adapt` returns warnings for the user. They are ignored, because the plan of the rollback has reported them.
            restored_specs::adapt(view, &mut content);
        }
        if revision.kind() == RevisionKind::AutomaticRollback
            && let Some(failed) = stack.revisions.get(1)
        {
            // Revisions are sorted newest first, so the second one is the failed deployment that this rollback undoes.
            // No user has reviewed the old specs, so they keep the restrictions and volumes of that deployment.
            let volumes = &revision.kept_volumes;
            restored_specs::keep_safe(view, &stack.name, failed, volumes, &mut content.services);
        }

        Ok(Self {
            revision_number: revision.number,
            revision_id: revision.id.clone(),
            planner: Arc::new(Planner::new(content.services)),
            waits: BTreeMap::new(),
            start: now.instant,
            next_poll: now.instant,
            earliest_poll: now.instant,
            has_swept: false,
        })
    }

    /// Whether this is the rollout of `revision`. Both number and ID must match: an automatic rollback has the ID of
    /// the failed revision, and the numbers begin at 1 again after a stack is deleted.
    fn is_for(&self, revision: &StackRevision) -> bool {
        self.revision_number == revision.number && self.revision_id == revision.id
    }

    /// Returns the write that ends the rollout or advances it, or `None` while it waits.
    fn next_write(
        &mut self,
        view: &View,
        stack: &Stack,
        revision: &StackRevision,
        now: Instant,
    ) -> Option<StackWrite> {
        let options = revision.options.unwrap_or_default();
        // While services remain to be written, the option `wait` says which are watched. After the last write, all are
        // watched, because the outcome of the rollout depends on every service.
        let are_steps_done = stack.steps.iter().all(|step| step.is_done);
        let wait = if are_steps_done { Wait::All } else { options.wait() };

        if let Some(end) = self.early_end(view, stack, wait, now) {
            return Some(StackWrite::Finish(end));
        }
        if let Some(write) = self.due_write(view, stack, options.wait()) {
            return Some(write);
        }
        if let Some(open) = self.open_step(view, stack, wait) {
            return self.timeout(open, options.timeout_seconds, now).map(StackWrite::Finish);
        }
        Some(self.closing_write(stack))
    }

    /// Polls the tasks if that is due. Returns the end of a rollout that another client has disturbed, or that has failed.
    fn early_end(
        &mut self,
        view: &View,
        stack: &Stack,
        wait: Wait,
        now: Instant,
    ) -> Option<RolloutEnd> {
        let failure = if now >= self.next_poll { self.poll(view, stack, wait, now) } else { None };
        if let Some(end) = interference(view, stack, &self.planner) {
            return Some(end);
        }

        let message = failure?;
        if self.is_waiting_for_nodes(view, now) { None } else { Some(RolloutEnd::Failed(message)) }
    }

    /// Returns the write of the services whose turn has come, unless the first of them still lacks a port.
    fn due_write(&self, view: &View, stack: &Stack, wait: Wait) -> Option<StackWrite> {
        let has_reached = |name: &str, stage| self.has_reached(name, stage);
        let state_of = |step: &RolloutStep| member_state(view, step);
        let due = self.planner.due_in_turns(&stack.steps, wait, has_reached, state_of);

        let first = *due.first()?;
        if lacks_port(view, stack, &self.planner, first) {
            return None;
        }
        Some(StackWrite::Advance { planner: self.planner.clone(), due })
    }

    /// Returns the first step that has not reached its goal, or else one whose service has gone down since.
    fn open_step<'s>(
        &mut self,
        view: &View,
        stack: &'s Stack,
        wait: Wait,
    ) -> Option<&'s RolloutStep> {
        let is_finished =
            |step: &RolloutStep| step.is_done && self.has_reached(&step.name, goal(step, wait));
        let unfinished = stack.steps.iter().find(|step| !is_finished(step));

        unfinished.or_else(|| self.reopen_waits(view, stack))
    }

    /// Returns the next of the writes that follow once all steps have reached their goals.
    fn closing_write(&self, stack: &Stack) -> StackWrite {
        if stack.steps.iter().any(awaits_routes) {
            return StackWrite::TakeRoutes { planner: self.planner.clone() };
        }
        if stack.chores.as_ref().is_some_and(|chores| !chores.deferred_orders.is_empty()) {
            return StackWrite::SettleOrder;
        }
        StackWrite::Finish(RolloutEnd::Completed)
    }

    /// Begins the waits again for the services that have gone down since their own wait. Returns the first of them.
    fn reopen_waits<'s>(&mut self, view: &View, stack: &'s Stack) -> Option<&'s RolloutStep> {
        let down = observe::steps_that_are_down(view, stack);

        for step in &down {
            let mut wait = wait_for_step(step, goal(step, Wait::All));
            wait.status = "it no longer serves".to_owned();
            self.waits.insert(step.name.clone(), wait);
        }
        down.first().copied()
    }

    /// Removes old sent files after the last write, because a rollout that the next deployment supersedes has no end.
    fn sweep_once(&mut self, view: &View, stack: &Stack) -> Option<StackWrite> {
        if self.has_swept {
            return None;
        }
        self.has_swept = true;

        let sweep = PayloadSweep::of_sent_files(view, stack);
        (!sweep.is_empty()).then_some(StackWrite::Sweep { sweep, end: None })
    }

    /// Whether a failure may only mean that nodes have yet to report to this leader.
    fn is_waiting_for_nodes(&self, view: &View, now: Instant) -> bool {
        now - self.start < RECONNECT_TIMEOUT
            && view.nodes().any(|node| observe::has_yet_to_report(node))
    }

    /// Whether the polls so far have seen a written service at a stage, or beyond it.
    fn has_reached(&self, name: &str, stage: Stage) -> bool {
        let reached = self.waits.get(name).map_or(Stage::Written, |wait| wait.reached);
        reached >= stage
    }

    /// Returns a failure if the rollout has lasted for `seconds`; 0 means no limit. The message quotes the status of
    /// `open`, a step that has not finished.
    fn timeout(&self, open: &RolloutStep, seconds: u64, now: Instant) -> Option<RolloutEnd> {
        let has_limit = seconds > 0;
        if !has_limit || (now - self.start).as_secs() < seconds {
            return None;
        }

        let name = &open.name;
        let status = self.waits.get(name).map_or("not written", |wait| &wait.status);
        let message = format!("timed out after {seconds} s; last status of {name}: {status}");
        Some(RolloutEnd::Failed(message))
    }

    /// Looks at the tasks of each service that the rollout has written, and records in `self.waits` how far the
    /// service has come. `until` says how far it must come, its "goal"; a service that is there already is skipped.
    /// Also sets the time of the next poll.
    ///
    /// Returns the error message for the first service that has failed, or `None` if none has.
    fn poll(&mut self, view: &View, stack: &Stack, until: Wait, now: Instant) -> Option<String> {
        let mut task_count = 0;
        let mut first_failure = None;

        let written_steps = stack.steps.iter().filter(|step| step.is_done);
        for step in written_steps {
            let name = &step.name;
            // The members of a group, such as the servers of one database cluster, are updated one after another. So a
            // member is watched to the end whatever `until` says: if it failed unnoticed, the others would wait forever.
            let is_member = self.planner.spec(name).and_then(group_of).is_some();
            let goal = goal(step, if is_member { Wait::All } else { until });

            let new_wait = || wait_for_step(step, goal);
            let wait = self.waits.entry(name.clone()).or_insert_with(new_wait);
            // An existing wait may have a lower goal: the caller passes `Wait::All` once the last service is written.
            wait.goal = goal;
            if wait.reached >= goal {
                continue;
            }

            let Some(service) = observe::service(view, step) else { continue };
            let seen = observe::snapshot(view, service);
            task_count += seen.tasks.len() as u32;

            match wait.update(seen, now - self.start) {
                Step::Done => wait.reached = Stage::Converged,
                Step::Wait(status) => wait.status = status,
                Step::Failed(why) => {
                    first_failure.get_or_insert(format!(
                        "service {name}: {why}; {} tells more",
                        remedy::explain_service(name)
                    ));
                }
            }
        }

        self.schedule_next_poll(stack, task_count, now);
        first_failure
    }

    /// Sets the time of the next poll. A poll reads every service and task, so large rollouts are polled less often.
    fn schedule_next_poll(&mut self, stack: &Stack, task_count: u32, now: Instant) {
        let for_tasks = POLL_INTERVAL_PER_TASK * task_count;
        let for_services = EARLY_POLL_INTERVAL_PER_SERVICE * stack.steps.len() as u32;
        self.next_poll = now + POLL_INTERVAL + for_tasks;
        self.earliest_poll = now + EARLY_POLL_INTERVAL + for_services + for_tasks;
    }
}
