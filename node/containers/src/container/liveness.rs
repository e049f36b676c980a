//! Ends the steps of a container that has died while its engine is stopped or hangs.
//!
//! Only the kernel's word counts. A container that runs, or whose process this daemon cannot see,
//! keeps its task waiting for the engine.

use std::{cell::Cell, fs, future::pending, path::Path, time::Duration};

use actors_agent::agent::traits::ExecutorError;
use protocol::{
    reason::{self, StatusReason},
    swarm::container_exit::Cause,
    wire::TaskSpec,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::TaskContainer;
use crate::{
    RETRY_DELAY, engine::event_history::EventHistory, engine::events::EventSubscription,
    observed_container::ObservedContainer, observed_container::process::ContainerProcess,
};

/// How long any engine gets to tell the exit code, because a broken one may just have returned.
const EXIT_CODE_DELAY: Duration = Duration::from_secs(3);

/// How long an engine that answers pings may take to tell the exit code of a dead container.
const EXIT_CODE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a new fault of the engine gets to reach the leader. If the failure of a task came first,
/// its successor could be placed on this node again.
const CONDITION_DELAY: Duration = Duration::from_secs(2);

/// How long a task that may have completed waits for its exit code. A failure may repeat its work.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(300);

/// How often the processes that have outlived the main process of a container are looked for.
const SURVIVOR_INTERVAL: Duration = Duration::from_secs(5);

/// The main process of a container, if this daemon can see it.
pub(super) struct MainProcess {
    recorded: watch::Sender<Option<ContainerProcess>>,
    /// Until when a dead container that may have completed waits for its exit code.
    completion_deadline: Cell<Option<Instant>>,
}

impl MainProcess {
    /// Reads what an earlier daemon has recorded.
    pub(super) fn load(path: &Path) -> Self {
        let recorded = watch::Sender::new(ContainerProcess::load(path));
        Self { recorded, completion_deadline: Cell::default() }
    }

    pub(super) fn current(&self) -> Option<ContainerProcess> {
        self.recorded.borrow().clone()
    }
}

/// What the exit code of a dead container means to a step.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExitCodeUse {
    /// The status of the task only shows it.
    Shown,
    /// It tells whether the task has completed its work.
    Decisive,
}

impl TaskContainer {
    /// Starts the container, and waits until it is healthy if it has a health check.
    pub(crate) async fn start(&self) -> Result<(), ExecutorError> {
        let started = self.unless_dead(self.exit_code_use(), || self.start_on_engine()).await;
        started.unwrap_or_else(|| Err(died_unobserved()))
    }

    /// Waits for the end of the container, or for a manual change that the task's status must show.
    pub(crate) async fn wait(&self) -> Result<(), ExecutorError> {
        let ended = self.unless_dead(self.exit_code_use(), || self.wait_on_engine()).await;
        ended.unwrap_or_else(|| Err(died_unobserved()))
    }

    /// Stops the container after its connections have ended. A dead one needs no engine.
    pub(crate) async fn shutdown(&self) -> Result<(), ExecutorError> {
        let stopped = self.unless_dead(ExitCodeUse::Shown, || self.shutdown_on_engine()).await;
        if stopped.is_none() {
            self.end();
        }
        stopped.unwrap_or(Ok(()))
    }

    /// Whether the task is a job or runs only once, as opposed to a server.
    pub(super) fn is_expected_to_finish(&self) -> bool {
        let runs_once = self.task.spec.as_ref().is_some_and(TaskSpec::is_never_restarted);
        runs_once || self.task.job_iteration.is_some()
    }

    pub(super) fn event_history(&self) -> EventHistory {
        self.history.borrow().as_ref().map(EventSubscription::history).unwrap_or_default()
    }

    /// Remembers the main process of a container that runs, also for the next daemon.
    pub(super) fn record_process(&self, container: &ObservedContainer) {
        let found = ContainerProcess::find(&container.status);
        let known = self.main_process.current();

        // An engine names a process until it has noticed its end.
        let is_engine_behind = found.is_none()
            && known.as_ref().is_some_and(|known| known.identity.pid == container.status.pid);
        if found == known || is_engine_behind {
            return;
        }

        let path = self.node.records.process_path(&self.task.id);
        let saved = match &found {
            Some(process) => process.save(&path),
            None => fs::remove_file(&path),
        };
        if let Err(error) = saved {
            tracing::warn!(task_id = %self.task.id, %error, "process of a container not recorded");
        }
        self.main_process.completion_deadline.set(None);
        self.main_process.recorded.send_replace(found);
    }

    /// Waits until the container has no process. One that runs again has had none.
    pub(crate) async fn await_last_process(&self) {
        let Some(process) = self.main_process.current() else { return };

        while !process.identity.is_running()
            && !process.is_container_empty(&self.node.process_searches).await
        {
            sleep(RETRY_DELAY).await;
        }
    }

    /// Forgets the process of the last run, whose end says nothing about the next one.
    pub(super) fn forget_process(&self) {
        fs::remove_file(self.node.records.process_path(&self.task.id)).ok();
        self.main_process.recorded.send_replace(None);
    }

    fn exit_code_use(&self) -> ExitCodeUse {
        if self.is_expected_to_finish() { ExitCodeUse::Decisive } else { ExitCodeUse::Shown }
    }

    /// Runs a step that needs the engine. Returns `None` and ends the run if the container is dead
    /// and the engine does not say how it has ended. Before a long wait for that, it returns a
    /// temporary error for the task's status.
    async fn unless_dead<F>(
        &self,
        exit_code_use: ExitCodeUse,
        step: impl Fn() -> F,
    ) -> Option<Result<(), ExecutorError>>
    where
        F: Future<Output = Result<(), ExecutorError>>,
    {
        let has_exited = Cell::new(false);
        let answer = async {
            loop {
                match Box::pin(step()).await {
                    // A retry by the agent would begin the wait for the engine again.
                    Err(ExecutorError::Temporary(_)) if has_exited.get() => {}
                    result => return result,
                }
                sleep(RETRY_DELAY).await;
            }
        };
        let death = tokio::select! {
            biased;
            death = Box::pin(self.await_death(exit_code_use, &has_exited)) => death,
            result = answer => return Some(result),
        };
        if death.is_err() {
            return Some(death);
        }

        if let Some(container) = self.observation.last.borrow_mut().as_mut() {
            container.status.pid = 0;
        }
        self.runs.set_exit_cause(Cause::Interruption);
        self.end_run();
        None
    }

    /// Returns when the container has no process, and further waiting for the engine is in vain.
    /// Sets `has_exited` and stops the traffic as soon as the main process has ended.
    /// Passes on the error of [`Self::give_engine_time`].
    async fn await_death(
        &self,
        exit_code_use: ExitCodeUse,
        has_exited: &Cell<bool>,
    ) -> Result<(), ExecutorError> {
        let mut recorded = self.main_process.recorded.subscribe();
        loop {
            let process = recorded.borrow_and_update().clone();
            let death = async {
                let Some(process) = &process else { return pending().await };
                while process.await_exit().await.is_err() {
                    sleep(RETRY_DELAY).await;
                }
                has_exited.set(true);
                self.overlays().stop_traffic();

                self.give_engine_time(exit_code_use).await?;
                while !process.is_container_empty(&self.node.process_searches).await {
                    sleep(SURVIVOR_INTERVAL).await;
                }
                Ok::<(), ExecutorError>(())
            };
            tokio::select! {
                biased;
                _ = recorded.changed() => has_exited.set(false),
                result = death => return result,
            }
        }
    }

    /// Waits for as long as the exit code of a dead container is worth waiting for. If that takes
    /// minutes, it returns a temporary error for the task's status, and the next call continues the wait.
    async fn give_engine_time(&self, exit_code_use: ExitCodeUse) -> Result<(), ExecutorError> {
        let is_decisive = exit_code_use == ExitCodeUse::Decisive;
        if is_decisive && let Some(deadline) = self.main_process.completion_deadline.get() {
            sleep_until(deadline).await;
            return Ok(());
        }

        self.await_engine_fault().await;

        if is_decisive && !self.event_history().is_stopped() {
            self.main_process.completion_deadline.set(Some(Instant::now() + COMPLETION_TIMEOUT));
            return Err(ExecutorError::Temporary(reason::describe(
                StatusReason::DeadContainer,
                "",
            )));
        }
        Ok(())
    }

    /// Waits until the engine has a fault that the leader can know of, or until its time is over.
    async fn await_engine_fault(&self) {
        let probe = &self.node.report.probe;
        probe.start(self.node.engine.address());
        let had_fault = probe.fault.borrow().is_some();
        sleep(EXIT_CODE_DELAY).await;

        let mut faults = probe.fault.subscribe();
        timeout(EXIT_CODE_TIMEOUT, faults.wait_for(Option::is_some)).await.ok();

        if !had_fault {
            sleep(CONDITION_DELAY).await;
        }
    }
}

/// The error of a task whose container is dead, with an exit code that only the engine knows.
fn died_unobserved() -> ExecutorError {
    ExecutorError::Failed("the container has ended, and its Docker engine does not answer".into())
}
