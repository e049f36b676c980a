//! Decides when a wait ends: how long tasks must be stable, and how long a blocker may last.

use std::{collections::BTreeSet, time::Duration};

use super::{
    evaluate::{Blocker, Verdict, evaluate},
    snapshot::ServiceSnapshot,
    task_exits::TaskExits,
    update,
};
use crate::object::mode::{is_global, is_job};

/// How long all tasks must run to count as stable. SwarmKit monitors the new tasks of an update for the same
/// time by default.
pub(super) const STABLE_PERIOD: Duration = Duration::from_secs(5);

/// How long managers may be unreachable: long enough for an election.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The next step after a poll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Every task runs and is stable, or has completed. Schedules and manual promotions are not waited for.
    Done,
    /// The wait has failed.
    Failed(String),
    /// Poll again. Contains the status to show.
    Wait(String),
}

/// The state that a wait keeps between polls.
#[derive(Debug, Default)]
pub struct ProgressTracker {
    pub(super) ends: TaskExits,
    /// The spec version that the wait is for: the written one, else that of the first poll.
    awaited: Option<u64>,
    /// The current blocker, and since when it has lasted. A different blocker restarts the time.
    stuck: Option<(Blocker, Duration)>,
    /// Since when managers have been unreachable. This time does not count for the blocker, because its state
    /// is unknown.
    silent: Option<Duration>,
    /// The running tasks, and since when exactly these have been running.
    up: Option<(BTreeSet<String>, Duration)>,
    /// The restarts of all containers at the last poll. A quick restart shows only in this number.
    restarts: u64,
    /// Whether other services wait for the health of this one. Without a health check, its tasks must stay up for [`STABLE_PERIOD`].
    pub(crate) needs_health: bool,
}

impl ProgressTracker {
    /// Begins a wait. `written` is the spec version that was written right before it, if any.
    pub fn since(written: Option<u64>) -> Self {
        Self { ends: TaskExits::since(written), awaited: written, ..Self::default() }
    }

    /// Decides from the latest snapshot of a service whether the wait for it succeeds, fails or goes on. `now` is the time
    /// since the start of the wait.
    pub fn update(&mut self, seen: &ServiceSnapshot, now: Duration) -> Step {
        self.ends.record_poll(seen);
        // This comes first, because the updater takes a quick exit for a failure.
        if self.ends.have_all_completed(seen) {
            return Step::Done;
        }

        self.discount_outage(now);

        if let Some(why) = self.update_failure(seen) {
            return Step::Failed(why);
        }

        // The wait ends here, because the next run of a job, or an operator's promotion of canaries, may be days away.
        let waits_for_others = seen.service.runs().is_some() || seen.service.awaits_promotion();
        if waits_for_others && seen.is_up() {
            return Step::Done;
        }

        // The leader judges canaries by its own deadlines, so this wait measures no time meanwhile.
        let has_canaries = seen.service.trial().is_some();
        if has_canaries && let Some(message) = update::in_progress(&seen.service) {
            self.up = None;
            self.stuck = None;
            return Step::Wait(message.to_owned());
        }

        self.judge_tasks(seen, now)
    }

    /// Returns why the update of the service has failed, if it has. The first snapshot fixes the version that is awaited.
    fn update_failure(&mut self, seen: &ServiceSnapshot) -> Option<String> {
        let version = seen.service.spec_version.map(|version| version.index);
        self.awaited = self.awaited.or(version);

        let is_awaited_version = self.awaited == version;
        update::failure(&seen.service, is_awaited_version)
    }

    /// Decides by the tasks of a service, and measures how long they have been stuck or have been running.
    fn judge_tasks(&mut self, seen: &ServiceSnapshot, now: Duration) -> Step {
        let verdict = evaluate(seen, &self.ends);
        let has_restarted = self.record_restarts(seen);
        // The stable period begins again after any interruption.
        if has_restarted || !matches!(verdict, Verdict::Running(_)) {
            self.up = None;
        }

        match verdict {
            Verdict::Failed(why) => Step::Failed(why),
            Verdict::Completed => Step::Done,
            Verdict::Stuck { obstacle, why, patience } => {
                let since = match &self.stuck {
                    Some((before, since)) if *before == obstacle => *since,
                    Some(_) | None => now,
                };
                self.stuck = Some((obstacle, since));
                wait_or_fail(why, now.saturating_sub(since), patience)
            }
            Verdict::Progressing(what) => {
                self.stuck = None;
                Step::Wait(what)
            }
            Verdict::Running(tasks) => {
                self.stuck = None;
                self.await_stability(seen, tasks, now)
            }
        }
    }

    /// Ends an outage of the managers, if there was one, and takes its duration off the time of the blocker.
    fn discount_outage(&mut self, now: Duration) {
        if let Some(outage_start) = self.silent.take()
            && let Some((_, since)) = &mut self.stuck
        {
            *since = since.saturating_add(now.saturating_sub(outage_start));
        }
    }

    /// Records how often the containers have restarted. Returns whether that number has grown since the last poll.
    fn record_restarts(&mut self, seen: &ServiceSnapshot) -> bool {
        let counts = seen.tasks.iter().filter_map(|task| Some(task.restarts()?.count));
        let restarts = counts.fold(0, u64::saturating_add);

        let has_restarted = restarts > self.restarts;
        self.restarts = restarts;
        has_restarted
    }

    /// Whether the last poll showed all tasks running, and at least one.
    pub(super) fn has_all_running(&self) -> bool {
        self.up.as_ref().is_some_and(|(tasks, _)| !tasks.is_empty())
    }

    /// Handles a poll without a response. `now` is the time since the start of the wait.
    pub fn update_unreachable(&mut self, why: &str, now: Duration) -> Step {
        let since = *self.silent.get_or_insert(now);
        wait_or_fail(
            format!("cluster not available: {why}"),
            now.saturating_sub(since),
            SILENCE_MAX,
        )
    }

    /// Handles a poll in which exactly the desired `tasks` (their IDs) run, which can be none. `now` is the time
    /// since the start of the wait.
    ///
    /// Returns `Done` once the same tasks have run for [`STABLE_PERIOD`], or at once if the service is meant to have
    /// none. Returns `Failed` if, after that period, all tasks have ended or a job has not completed anywhere.
    /// Returns `Wait` until then, and as long as the manager reports an update in progress.
    fn await_stability(
        &mut self,
        seen: &ServiceSnapshot,
        tasks: BTreeSet<String>,
        now: Duration,
    ) -> Step {
        // `self.up` has the tasks that ran at the last poll, and since when. Any change among them restarts the clock.
        let since = match self.up.take() {
            Some((before, since)) if before == tasks => since,
            Some(_) | None => now,
        };
        let running_count = tasks.len();
        self.up = Some((tasks, since));

        if let Some(message) = update::in_progress(&seen.service) {
            return Step::Wait(message.to_owned());
        }

        // A global service whose tasks have all failed can look like one that needs none.
        let has_failures = seen.tasks.iter().any(|task| self.ends.is_unexpected(seen, task));
        let have_all_global_tasks_failed =
            running_count == 0 && is_global(&seen.service) && seen.desired > 0 && has_failures;
        if have_all_global_tasks_failed || !seen.is_up() {
            let why = format!("0 of {} tasks run: they have ended, and none follows", seen.desired);
            return wait_or_fail(why, now.saturating_sub(since), STABLE_PERIOD);
        }

        // Zero tasks are the goal of a service that is scaled to 0. A global service may just not have got its tasks
        // yet, so it waits for the whole period.
        let needs_no_tasks = running_count == 0 && !is_global(&seen.service);
        let is_stable = now.saturating_sub(since) >= STABLE_PERIOD;
        // This function is not called for a job that has completed. So a job that is still here has found no node.
        if is_stable && !needs_no_tasks && is_job(&seen.service) {
            return Step::Failed("the job has not completed on any node".to_owned());
        }
        if needs_no_tasks || is_stable {
            return Step::Done;
        }

        Step::Wait(match running_count {
            0 => "no suitable node so far".to_owned(),
            _ => format!("all {running_count} tasks running, verifying that they are stable"),
        })
    }
}

/// Fails if a blocker has lasted for `patience`.
fn wait_or_fail(why: String, lasted: Duration, patience: Duration) -> Step {
    if lasted >= patience { Step::Failed(why) } else { Step::Wait(why) }
}
