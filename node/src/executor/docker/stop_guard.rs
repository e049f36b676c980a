//! Kills a container that an operator or the engine starts although its task does not run. It would
//! run beside the other task of its slot, with the same volumes.

use std::{rc::Rc, time::Duration};

use tokio::{task::JoinSet, time::sleep};

use super::{
    NodeEngine, cleanup::containers_of_task, engine::EngineError,
    observed_container::ObservedContainer,
};

/// How long the guard of a new container waits. Most tasks start sooner, and it then costs no call.
const NEW_CONTAINER_DELAY: Duration = Duration::from_secs(1);

/// Keeps one container stopped until it is dropped.
pub(super) struct StopGuard {
    _task: JoinSet<()>,
}

impl StopGuard {
    /// Guards the container with this ID.
    pub(super) fn new(node: Rc<NodeEngine>, task_id: String, id: String) -> Self {
        Self::spawn(async move { keep_stopped(&node, &task_id, &id).await })
    }

    /// Guards the container that was just created for a task.
    pub(super) fn of_task(node: Rc<NodeEngine>, task_id: String) -> Self {
        Self::spawn(async move {
            sleep(NEW_CONTAINER_DELAY).await;
            let mut ids = loop {
                match containers_of_task(&node, &task_id).await {
                    Ok(ids) => break ids,
                    Err(_) => node.await_engine().await,
                }
            };
            if let Some(id) = ids.pop() {
                keep_stopped(&node, &task_id, &id).await;
            }
        })
    }

    fn spawn(guard: impl Future<Output = ()> + 'static) -> Self {
        let mut task = JoinSet::new();
        task.spawn_local(guard);
        Self { _task: task }
    }
}

/// Returns when the container is gone.
async fn keep_stopped(node: &NodeEngine, task_id: &str, id: &str) {
    let mut events = node.events.subscribe(id);
    events.changed().await;
    loop {
        // Boxed, so that the many guards that only wait are small.
        match Box::pin(correct(node, task_id, id)).await {
            Ok(true) => events.changed().await,
            Ok(false) => return,
            Err(error) => {
                tracing::debug!(task_id, %error, "check of a stopped container failed, retrying");
                node.await_engine().await;
            }
        }
    }
}

/// Kills the container if it runs. Returns whether it exists.
async fn correct(node: &NodeEngine, task_id: &str, id: &str) -> Result<bool, EngineError> {
    let Some(container) = ObservedContainer::look(&node.engine, id).await? else {
        return Ok(false);
    };
    container.remove_restart_policy(&node.engine).await;
    if container.is_running() {
        container.kill(&node.engine).await?;
        tracing::warn!(task_id, "container started although its task does not run, killed");
    }
    Ok(true)
}
