//! Runs the `post_start` and `pre_stop` hooks of a container.
//!
//! The agent repeats and interrupts the steps of a task, so the hooks of a phase are one future that outlasts the steps.
//! A new daemon knows nothing of it, and runs the hooks of an unfinished step again.

use std::{cell::RefCell, rc::Rc, time::Duration};

use actors_agent::agent::traits::ExecutorError;
use bollard::{Docker, exec::StartExecResults, models::ExecConfig};
use futures_util::{
    FutureExt, StreamExt,
    future::{LocalBoxFuture, Shared},
};
use protocol::{
    compose_project::first_health_timeout,
    container_option::{Hook, HookPhase},
    stop,
    swarm::container_exit::Cause,
};
use time::OffsetDateTime;
use tokio::time::{Instant, timeout};

use super::TaskContainer;
use crate::{
    CALL_TIMEOUT, engine::Engine, exec::await_state, observed_container::ObservedContainer,
};

/// How much of the end of a failed hook's output becomes part of the task's status.
const OUTPUT_BYTES_MAX: usize = 300;

/// The shortest time that `post_start` hooks get, whatever the progress deadline of their service is.
const POST_START_TIMEOUT_MIN: Duration = Duration::from_secs(60);

/// The hooks that have begun last.
#[derive(Default)]
pub(super) struct LastHooks(RefCell<Option<BegunHooks>>);

struct BegunHooks {
    phase: HookPhase,
    /// Tells the starts of the container apart.
    container_started: Option<OffsetDateTime>,
    outcome: Shared<LocalBoxFuture<'static, Result<(), ExecutorError>>>,
}

impl TaskContainer {
    /// Runs the hooks after a start. If one fails, the container is stopped, and counts as crashed.
    pub(super) async fn run_post_start(&self) -> Result<(), ExecutorError> {
        let Some(container) = self.running_with_hooks(HookPhase::PostStart).await? else {
            return Ok(());
        };

        let deadline = self.task.service_annotations.as_ref().map(first_health_timeout);
        let limit = deadline.unwrap_or_default().max(POST_START_TIMEOUT_MIN);
        let Err(error) = self.run_hooks(HookPhase::PostStart, &container, limit).await else {
            return Ok(());
        };

        self.runs.set_exit_cause(Cause::Crash);
        self.fail(&container, error).await
    }

    /// Runs the hooks before a stop.
    pub(super) async fn run_pre_stop(&self) -> Result<(), ExecutorError> {
        let Some(container) = self.running_with_hooks(HookPhase::PreStop).await? else {
            return Ok(());
        };

        self.run_hooks(HookPhase::PreStop, &container, stop::hooks_timeout(container.grace_period))
            .await
    }

    async fn running_with_hooks(
        &self,
        phase: HookPhase,
    ) -> Result<Option<ObservedContainer>, ExecutorError> {
        if !self.task.container().is_some_and(|spec| spec.has_hooks(phase)) {
            return Ok(None);
        }
        Ok(self.look().await?.filter(ObservedContainer::is_running))
    }

    /// Runs the hooks of a phase, or waits for those that an earlier step has begun.
    async fn run_hooks(
        &self,
        phase: HookPhase,
        container: &ObservedContainer,
        limit: Duration,
    ) -> Result<(), ExecutorError> {
        let is_same = |begun: &BegunHooks| {
            begun.phase == phase && begun.container_started == container.started
        };
        let begun = self.last_hooks.0.take().filter(is_same).unwrap_or_else(|| {
            let hooks = self.task.container().map(|spec| spec.hooks(phase)).unwrap_or_default();
            let id = container.status.container_id.clone();
            let outcome = run_in_order(self.node.engine.clone(), id, phase, hooks, limit)
                .boxed_local()
                .shared();
            BegunHooks { phase, container_started: container.started, outcome }
        });

        let outcome = begun.outcome.clone();
        self.last_hooks.0.replace(Some(begun));
        let Err(error) = outcome.await else { return Ok(()) };

        // A hook dies with its container, as after `nginx -s quit`. The exit of the container then counts.
        let is_running = self.look().await?.is_some_and(|now| now.is_running());
        if is_running { Err(error) } else { Ok(()) }
    }
}

async fn run_in_order(
    engine: Rc<Engine>,
    container_id: String,
    phase: HookPhase,
    hooks: Vec<Hook>,
    limit: Duration,
) -> Result<(), ExecutorError> {
    let began = Instant::now();
    for (position, hook) in hooks.into_iter().enumerate() {
        let remaining = limit.saturating_sub(began.elapsed());
        let why = match timeout(remaining, run(&engine, &container_id, hook)).await {
            Ok(Ok(())) => continue,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("it has not ended within {} s", limit.as_secs()),
        };
        return Err(ExecutorError::Failed(format!(
            "{}[{position}] has failed: {why}",
            phase.key()
        )));
    }
    Ok(())
}

/// Runs one hook to its end. Unlike the command of a client, it may leave processes behind.
async fn run(engine: &Engine, container_id: &str, hook: Hook) -> Result<(), ExecutorError> {
    let config = ExecConfig {
        attach_stdout: Some(true),
        attach_stderr: Some(true),
        cmd: Some(hook.command),
        env: Some(hook.env),
        user: hook.user,
        working_dir: hook.directory,
        privileged: Some(hook.is_privileged),
        ..ExecConfig::default()
    };
    let create = |docker: Docker| async move { docker.create_exec(container_id, config).await };
    let id = &engine.call(CALL_TIMEOUT, create).await?.id;

    let start = |docker: Docker| async move { docker.start_exec(id, None).await };
    let mut last_output = Vec::new();
    if let StartExecResults::Attached { mut output, input: _open } =
        engine.call(CALL_TIMEOUT, start).await?
    {
        while let Some(Ok(frame)) = output.next().await {
            last_output.extend(frame.into_bytes());
            last_output.drain(..last_output.len().saturating_sub(OUTPUT_BYTES_MAX));
        }
    }

    let ended =
        await_state(engine, id, |state| state.running != Some(true) && state.exit_code.is_some())
            .await?;
    match ended.exit_code.unwrap_or_default() {
        0 => Ok(()),
        code => {
            let output = String::from_utf8_lossy(&last_output);
            Err(ExecutorError::Failed(format!(
                "exit code {code}, with the output {:?}",
                output.trim()
            )))
        }
    }
}
