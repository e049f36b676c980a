//! Kills a container that an operator or the engine starts although its task does not run. It would
//! run beside the other task of its slot, with the same volumes.

use std::{cell::Cell, panic::AssertUnwindSafe, rc::Rc, time::Duration};

use futures_util::FutureExt;
use tokio::{task::JoinSet, time::sleep};

use super::{
    NodeEngine, cleanup::containers_of_task, engine::EngineError,
    observed_container::ObservedContainer,
};

/// How long the guard of a new container waits. Most tasks start sooner, and it then costs no call.
const NEW_CONTAINER_DELAY: Duration = Duration::from_secs(1);

/// How long a guard pauses after a panic.
const PANIC_DELAY: Duration = Duration::from_secs(10);

/// Keeps one container stopped until it is dropped.
pub(super) struct StopGuard {
    has_killed: Rc<Cell<bool>>,
    _task: JoinSet<()>,
}

impl StopGuard {
    /// Guards the container with this ID, or else the one that was just created for the task.
    pub(super) fn new(node: Rc<NodeEngine>, task_id: String, id: Option<String>) -> Self {
        let (mut task, has_killed) = (JoinSet::new(), Rc::new(Cell::new(false)));
        let flag = has_killed.clone();
        task.spawn_local(async move {
            let guard = || AssertUnwindSafe(keep_stopped(&node, &task_id, id.clone(), &flag));
            while guard().catch_unwind().await.is_err() {
                tracing::error!(task_id, "check of a stopped container panicked, retrying");
                sleep(PANIC_DELAY).await;
            }
        });
        Self { has_killed, _task: task }
    }

    /// Whether the container was started, and killed by this guard.
    pub(super) fn has_killed(&self) -> bool {
        self.has_killed.get()
    }
}

/// Returns the ID of the container that was just created for a task.
async fn new_container(node: &NodeEngine, task_id: &str) -> Option<String> {
    sleep(NEW_CONTAINER_DELAY).await;
    loop {
        match containers_of_task(node, task_id).await {
            Ok(mut ids) => return ids.pop(),
            Err(_) => node.await_engine().await,
        }
    }
}

/// Returns when the container is gone, or another task has taken it over.
async fn keep_stopped(
    node: &NodeEngine,
    task_id: &str,
    id: Option<String>,
    has_killed: &Cell<bool>,
) {
    // The calls are boxed, so that the many guards that only wait are small.
    let id = match id {
        Some(id) => Some(id),
        None => Box::pin(new_container(node, task_id)).await,
    };
    let Some(id) = id else { return };
    let mut events = node.events.subscribe(&id);
    events.changed().await;
    loop {
        match Box::pin(correct(node, task_id, &id, has_killed)).await {
            Ok(true) => events.changed().await,
            Ok(false) => return,
            Err(error) => {
                tracing::debug!(task_id, %error, "check of a stopped container failed, retrying");
                node.await_engine().await;
            }
        }
    }
}

/// Kills the container if it runs. Returns whether it exists, and still belongs to the task.
async fn correct(
    node: &NodeEngine,
    task_id: &str,
    id: &str,
    has_killed: &Cell<bool>,
) -> Result<bool, EngineError> {
    let Some(container) = ObservedContainer::look(&node.engine, id).await? else {
        return Ok(false);
    };
    if node.takeovers.has_successor(task_id) {
        return Ok(false);
    }

    container.remove_restart_policy(&node.engine).await;
    if container.is_running() {
        has_killed.set(true);
        container.kill(&node.engine).await?;
        tracing::warn!(task_id, "container started although its task does not run, killed");
    }
    Ok(true)
}
