//! Waits until the services of a stage have stopped, or run.

use std::time::Duration;

use protocol::{
    reason::StatusReason,
    remedy,
    swarm::{CommandStage, CommandStep, ServiceStart, command_step::Action},
    wire::{Task, TaskState},
};
use rollout::{
    convergence::{ServiceWait, Stage, Step},
    manner::{Interruption, TaskListing},
    object::task::{service_name, state},
};
use tokio::time::{Instant, sleep, timeout_at};

use super::cluster::{Cluster, Fault};

/// In a busy cluster, the pause between two polls is this fraction of the time waited so far, within these limits. In a
/// quiet one, it lasts until the next change, or for the upper limit.
const PAUSE_DIVISOR: u32 = 40;
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// What each listed task adds to the pause, so that a large service is polled less often.
const PAUSE_PER_TASK: Duration = Duration::from_micros(100);

/// A service whose tasks should come to run, or to complete.
struct StartingService<'s> {
    step: &'s CommandStep,
    wait: ServiceWait,
}

/// What one stage waits for.
pub(super) struct StageWait<'s> {
    began: Instant,
    /// `None` if there is no limit.
    limit: Option<Duration>,
    ending_service_ids: Vec<String>,
    tasks_with_hooks: Vec<&'s String>,
    starting: Vec<StartingService<'s>>,
    /// The last stage of a command waits until all are healthy, also those that were ready when they had started.
    is_last: bool,
}

impl<'s> StageWait<'s> {
    pub(super) fn new(stage: &CommandStage) -> Self {
        Self {
            began: Instant::now(),
            limit: (stage.wait_seconds > 0).then(|| Duration::from_secs(stage.wait_seconds)),
            ending_service_ids: Vec::new(),
            tasks_with_hooks: Vec::new(),
            starting: Vec::new(),
            is_last: false,
        }
    }

    /// Returns the wait of the last stage, which includes the health of the services that `earlier` stages have only started.
    pub(super) fn for_last(stage: &CommandStage, earlier: &'s [CommandStage]) -> Self {
        let mut wait = Self { is_last: true, ..Self::new(stage) };

        for step in earlier.iter().flat_map(|stage| &stage.steps) {
            if matches!(&step.action, Some(Action::Start(start)) if start.is_ready_when_started) {
                let health = ServiceWait::new(None, Stage::Running);
                wait.starting.push(StartingService { step, wait: health });
            }
        }
        wait
    }

    pub(super) fn began(&self) -> Instant {
        self.began
    }

    /// Adds a service that was stopped or removed.
    pub(super) fn expect_end(&mut self, step: &CommandStep, tasks_with_hooks: &'s [String]) {
        self.ending_service_ids.push(step.id.clone());
        self.tasks_with_hooks.extend(tasks_with_hooks);
    }

    /// Adds a service that was started, and now has a spec with this version.
    pub(super) fn expect_start(
        &mut self,
        step: &'s CommandStep,
        start: &ServiceStart,
        spec_version: u64,
    ) {
        let goal = if start.is_job {
            Stage::Converged
        } else if start.is_ready_when_started && !self.is_last {
            Stage::Started
        } else {
            Stage::Running
        };
        let written_version = (!step.changes_nothing).then_some(spec_version);

        self.starting.push(StartingService { step, wait: ServiceWait::new(written_version, goal) });
    }

    /// Waits for all services. Returns what has gone wrong.
    pub(super) async fn finish(
        mut self,
        cluster: &impl Cluster,
    ) -> Result<Vec<String>, Interruption> {
        let mut errors = self.await_ends(cluster).await?;

        match self.await_starts(cluster).await {
            Ok(()) => {}
            Err(Fault::Interrupted(interruption)) => return Err(interruption),
            Err(failure) => errors.push(failure.to_string()),
        }
        Ok(errors)
    }

    /// Waits until no node that is up has a task of the ending services. Such tasks hold ports, addresses and volumes.
    async fn await_ends(&self, cluster: &impl Cluster) -> Result<Vec<String>, Interruption> {
        if self.ending_service_ids.is_empty() {
            return Ok(Vec::new());
        }

        loop {
            let listing = cluster.tasks(&self.ending_service_ids).await?;
            let Some(task) = find_live_task(&listing) else {
                return Ok(self.hook_failures(&listing.tasks));
            };

            if let Some(seconds) = self.exceeded_seconds() {
                return Ok(vec![format!(
                    "task {} has not stopped within {seconds} s: check its node {}",
                    task.id, task.node_id
                )]);
            }
            self.pause(cluster, listing.tasks.len()).await;
        }
    }

    /// Returns an error for each ended task whose `pre_stop` hook has failed.
    fn hook_failures(&self, tasks: &[Task]) -> Vec<String> {
        let mut failures = Vec::new();

        for task in tasks.iter().filter(|task| self.tasks_with_hooks.contains(&&task.id)) {
            let error = task.error_sentence();
            if error.is(StatusReason::PreStopFailed) {
                failures.push(format!("{} has stopped, but its hook {error}", service_name(task)));
            }
        }
        failures
    }

    /// Waits until every starting service has reached its goal. Fails as soon as one cannot.
    async fn await_starts(&mut self, cluster: &impl Cluster) -> Result<(), Fault> {
        loop {
            let mut listed_tasks = 0;
            for service in &mut self.starting {
                listed_tasks += service.poll(cluster, self.began.elapsed()).await?;
            }

            self.starting.retain(|service| service.wait.reached < service.wait.goal);
            let Some(slowest) = self.starting.first() else { return Ok(()) };

            if let Some(seconds) = self.exceeded_seconds() {
                let consequence = if self.is_last {
                    ""
                } else {
                    ", so the services that depend on it were not started"
                };
                return Err(Fault::Refused(format!(
                    "timed out after {seconds} s waiting for a service{consequence}; last status of {}: {}",
                    slowest.step.name, slowest.wait.status
                )));
            }
            self.pause(cluster, listed_tasks).await;
        }
    }

    /// Returns the limit of the stage in seconds, if it has passed.
    fn exceeded_seconds(&self) -> Option<u64> {
        let limit = self.limit?;
        (self.began.elapsed() > limit).then_some(limit.as_secs())
    }

    async fn pause(&self, cluster: &impl Cluster, listed_tasks: usize) {
        let latest_poll = Instant::now() + PAUSE_MAX;
        let for_time = (self.began.elapsed() / PAUSE_DIVISOR).clamp(PAUSE_MIN, PAUSE_MAX);

        sleep(for_time + PAUSE_PER_TASK * listed_tasks as u32).await;
        timeout_at(latest_poll, cluster.await_change()).await.ok();
    }
}

impl StartingService<'_> {
    /// Looks at the service once, and returns how many tasks it has. Fails if the service cannot reach its goal.
    async fn poll(&mut self, cluster: &impl Cluster, waited: Duration) -> Result<usize, Fault> {
        let name = &self.step.name;
        let seen = match cluster.observe(&self.step.id).await {
            Ok(seen) => seen,
            Err(fault @ Fault::Interrupted(_)) => return Err(fault),
            Err(fault) => {
                return Err(Fault::Refused(format!("no longer waiting for {name}: {fault}")));
            }
        };
        let task_count = seen.tasks.len();

        match self.wait.update(seen, waited) {
            Step::Done => self.wait.reached = Stage::Converged,
            Step::Wait(status) => self.wait.status = status,
            Step::Failed(why) if cluster.awaits_nodes() => self.wait.status = why,
            Step::Failed(why) => {
                let advice = format!("{} tells more", remedy::explain_service(name));
                return Err(Fault::Refused(format!("service {name}: {why}; {advice}")));
            }
        }
        Ok(task_count)
    }
}

/// Returns a task that has not ended, on a node that is up.
fn find_live_task(listing: &TaskListing) -> Option<&Task> {
    listing.tasks.iter().find(|task| {
        let is_on_node = (TaskState::Assigned..=TaskState::Running).contains(&state(task));
        is_on_node && !listing.lost_nodes.contains(&task.node_id)
    })
}
