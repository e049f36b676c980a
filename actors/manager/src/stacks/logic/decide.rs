//! Decides the next write for a stack from a committed view. It remembers only the waits, which a new leader
//! begins again.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use actors_runtime::environment::PlanTime;
use actors_state::store::View;
use protocol::{
    swarm::{Stack, StackRevision, rollout_options::Wait, stack_revision::State},
    wire::node_status,
};
use rollout::{
    convergence::{ServiceWait, Stage, Step},
    planner::{Planner, goal},
};

use super::{
    content, observe,
    write::{StackWrite, lacks_port},
};

/// The pause between two looks at the tasks of a rollout, and what each task adds to it.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const POLL_INTERVAL_PER_TASK: Duration = Duration::from_micros(100);

/// How long nodes that have not reported to this leader yet keep a rollout from failing.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the rollout of a stack without any service can wait for its start.
const BEGIN_SECONDS_MAX: i64 = 120;

/// The rollouts in progress, by the name of their stack.
#[derive(Default)]
pub(crate) struct Rollouts {
    followed: BTreeMap<String, FollowedRollout>,
    /// When each stack is looked at again.
    pub(crate) timers: BTreeMap<String, Instant>,
}

struct FollowedRollout {
    /// The number and the ID of the revision.
    revision: (u64, String),
    planner: Arc<Planner>,
    waits: BTreeMap<String, ServiceWait>,
    start: Instant,
    next_poll: Instant,
}

impl Rollouts {
    pub(crate) fn decide(&mut self, view: &View, name: &str, now: PlanTime) -> Option<StackWrite> {
        let stack = view.state::<Stack>(name).unwrap_or_default();
        let unused = content::unused(view, name, &stack.revisions, now.wall);
        if let Some((key, _)) = unused.iter().rfind(|(_, is_due)| *is_due) {
            return Some(StackWrite::RemovePart(key.clone()));
        }
        let known = self.followed.remove(name);
        let Some(revision) = stack.revisions.first().filter(|it| it.state() == State::RollingOut)
        else {
            if !unused.is_empty() {
                self.timers.insert(name.to_owned(), now.instant + content::UPLOAD_TIMEOUT);
            }
            let has_lost_one = stack.steps.iter().any(|step| observe::is_removed(view, step));
            return (has_lost_one && observe::running(view, name).is_empty())
                .then_some(StackWrite::Forget);
        };
        let key = (revision.number, revision.id.clone());
        let mut rollout = match known
            .filter(|it| it.revision == key || injected_bug!(SupersededSpecsWritten))
        {
            Some(known) => known,
            // Its client has given up, or has written the services itself under an older leader.
            None if is_stale(&stack, revision, now) => {
                return Some(StackWrite::Finish(
                    State::Superseded,
                    "no leader has begun it in time: deploy again".to_owned(),
                ));
            }
            None => match content::load(view, name, revision) {
                Ok(content) => FollowedRollout {
                    revision: key,
                    planner: Arc::new(Planner::new(content.services)),
                    waits: BTreeMap::new(),
                    start: now.instant,
                    next_poll: now.instant,
                },
                Err(error) => return Some(StackWrite::Finish(State::Failed, error.to_string())),
            },
        };
        let write = rollout.next_write(view, &stack, revision, now.instant);
        self.timers.insert(name.to_owned(), rollout.next_poll);
        self.followed.insert(name.to_owned(), rollout);
        write
    }
}

fn is_stale(stack: &Stack, revision: &StackRevision, now: PlanTime) -> bool {
    let age = now.wall.seconds.saturating_sub(revision.created_at.unwrap_or_default().seconds);
    age > BEGIN_SECONDS_MAX && stack.steps.iter().all(|step| step.service_id.is_empty())
}

impl FollowedRollout {
    fn next_write(
        &mut self,
        view: &View,
        stack: &Stack,
        revision: &StackRevision,
        now: Instant,
    ) -> Option<StackWrite> {
        let (options, elapsed) = (revision.options.unwrap_or_default(), now - self.start);
        let wait = if revision.is_written { Wait::All } else { options.wait() };
        let failure = (now >= self.next_poll).then(|| self.poll(view, stack, wait, now)).flatten();
        if let Some((state, message)) = observe::interference(view, stack, &self.planner) {
            return Some(StackWrite::Finish(state, message));
        }
        let misses_nodes =
            || view.nodes().any(|node| node.status.state() == node_status::State::Unknown);
        if let Some(message) = failure.filter(|_| elapsed >= RECONNECT_TIMEOUT || !misses_nodes()) {
            return Some(StackWrite::Finish(State::Failed, message));
        }
        let has_reached = |name: &str, stage| {
            self.waits.get(name).map_or(Stage::Written, |it| it.reached) >= stage
        };
        let due = self.planner.due(&stack.steps, options.wait(), has_reached);
        if due.first().is_some_and(|first| !lacks_port(view, stack, &self.planner, *first)) {
            return Some(StackWrite::Advance(self.planner.clone(), due));
        }
        let Some(open) =
            stack.steps.iter().find(|it| !it.is_done || !has_reached(&it.name, goal(it, wait)))
        else {
            return Some(StackWrite::Finish(State::Completed, String::new()));
        };
        let (name, seconds) = (&open.name, options.timeout_seconds);
        let status = self.waits.get(name).map_or("not written", |it| &it.status);
        (seconds > 0 && elapsed.as_secs() >= seconds).then(|| {
            StackWrite::Finish(
                State::Failed,
                format!("timed out after {seconds} s; last status of {name}: {status}"),
            )
        })
    }

    /// Looks at every service that has not reached its goal. Returns why one cannot.
    fn poll(&mut self, view: &View, stack: &Stack, until: Wait, now: Instant) -> Option<String> {
        self.next_poll = now + POLL_INTERVAL;
        let mut failure = None;
        for step in stack.steps.iter().filter(|step| step.is_done) {
            let (name, goal) = (&step.name, goal(step, until));
            let wait = self
                .waits
                .entry(name.clone())
                .or_insert_with(|| ServiceWait::new(Some(step.spec_version), goal));
            wait.goal = goal;
            let Some(service) = observe::service(view, step).filter(|_| wait.reached < goal) else {
                continue;
            };
            let seen = observe::snapshot(view, service);
            self.next_poll += POLL_INTERVAL_PER_TASK * seen.tasks.len() as u32;
            match wait.update(seen, now - self.start) {
                Step::Done => wait.reached = Stage::Converged,
                Step::Wait(status) => wait.status = status,
                Step::Failed(why) => {
                    failure = failure.or(Some(format!(
                        "service {name}: {why}; `swarmctl service explain {name}` tells more"
                    )))
                }
            }
        }
        failure
    }
}
