//! Runs the `post_start` and `pre_stop` hooks of a container.
//!
//! The agent repeats and interrupts the steps of a task, so the hooks of a phase are one future that outlasts the steps.
//! A new daemon knows nothing of it, and runs the hooks of an unfinished step again.

use std::{cell::RefCell, rc::Rc, time::Duration};

use actors_agent::agent::traits::ExecutorError;
use bollard::models::ExecConfig;
use futures_util::{
    FutureExt,
    future::{LocalBoxFuture, Shared},
};
use protocol::{
    compose_project::first_health_timeout,
    container_option::{Hook, HookPhase},
    stop,
    swarm::{StopReason, container_exit::Cause},
};
use time::OffsetDateTime;
use tokio::time::{Instant, timeout};

use super::{TaskContainer, unattended::run_unattended};
use crate::{engine::Engine, observed_container::ObservedContainer};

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

        let limit = first_health_timeout(&self.task.facts()).max(POST_START_TIMEOUT_MIN);
        let Err(error) = self.run_hooks(HookPhase::PostStart, &container, limit).await else {
            return Ok(());
        };

        self.runs.set_exit_cause(Cause::Crash);
        self.announce_stop(&container, StopReason::HookFailed, error).await
    }

    /// Runs the hooks before a stop.
    pub(super) async fn run_pre_stop(&self) -> Result<(), ExecutorError> {
        let Some(container) = self.running_with_hooks(HookPhase::PreStop).await? else {
            return Ok(());
        };

        // The runtime starts no command in a frozen container.
        self.node.pauses.await_end(&container.status.container_id).await;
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
        cmd: Some(hook.command),
        env: Some(hook.env),
        user: hook.user,
        working_dir: hook.directory,
        privileged: Some(hook.is_privileged),
        ..ExecConfig::default()
    };
    run_unattended(engine, container_id, config).await
}
