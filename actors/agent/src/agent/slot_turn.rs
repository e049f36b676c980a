//! Lets a task wait until the earlier tasks of its slot, and the earlier writers of its data, have
//! stopped on this node. After a reboot, it also waits for its dependencies.

use std::time::Duration;

use actix::{Handler, Message};
use actors_runtime::supervision::Address;
use protocol::id::TaskId;
use protocol::reason::{StatusReason, describe};
use tokio::time::sleep;

use super::{Agent, traits::ExecutorError};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why a task may not start yet.
#[derive(Debug)]
enum StartObstacle {
    /// An earlier task of its slot is stopping (DATA-4).
    SlotTaken,
    /// Another task may still write to its data (DATA-6). The text says what the task waits for.
    DataInUse(String),
    /// A service that it depends on is not ready yet.
    Dependency(String),
}

/// Asks what keeps a task from starting.
#[derive(Debug, Message)]
#[rtype(result = "Option<StartObstacle>")]
struct FindStartObstacle(TaskId);

impl Handler<FindStartObstacle> for Agent {
    type Result = Option<StartObstacle>;

    /// Answers a task that waits for its turn. Only the agent's table knows the other tasks.
    fn handle(
        &mut self,
        FindStartObstacle(task): FindStartObstacle,
        _: &mut Self::Context,
    ) -> Self::Result {
        if self.task_table.is_slot_taken(&task) {
            return Some(StartObstacle::SlotTaken);
        }
        if let Some(name) =
            self.task_table.awaited_dependency(&task, &self.shared.environment.clock.now())
        {
            return Some(StartObstacle::Dependency(name.to_string()));
        }
        self.describe_earlier_writer(&task).map(StartObstacle::DataInUse)
    }
}

impl Agent {
    /// Names the end of another task that may still write to the data of a task.
    fn describe_earlier_writer(&self, task: &TaskId) -> Option<String> {
        let exclusive_data = self.task_table.exclusive_data(task);

        // After the loss of the task database, the mounts of the old tasks are unknown. Only the first
        // attempt to remove them is awaited, so that a broken engine does not block processes. The
        // executor of containers looks for remaining writers itself.
        let is_removing_unknown_tasks = self.cleanup.is_some() && self.failed_cleanups == 0;
        if is_removing_unknown_tasks && let Some(data) = exclusive_data.first() {
            return Some(format!("the end of unknown tasks, which may write to {data}"));
        }

        exclusive_data.iter().find_map(|data| {
            let id = &self.task_table.earlier_writer(task, data)?.task.id;
            Some(format!("the end of task {id}, which writes to {data}"))
        })
    }
}

/// Waits until a task may start without running beside its predecessor. While another task writes to
/// its data, the result is `InProgress`, which shows the reason in the status and repeats the start.
pub(super) async fn await_turn(agent: Address<Agent>, task: TaskId) -> Result<(), ExecutorError> {
    let mut has_logged = false;
    loop {
        // A restarting agent gives no answer. To be safe, the slot then counts as taken.
        let answer = agent.send(FindStartObstacle(task.clone())).await;
        let Some(obstacle) = answer.unwrap_or(Some(StartObstacle::SlotTaken)) else {
            return Ok(());
        };
        sleep(POLL_INTERVAL).await;

        if let StartObstacle::DataInUse(awaited) | StartObstacle::Dependency(awaited) = obstacle {
            return Err(ExecutorError::InProgress(describe(StatusReason::Waiting, awaited)));
        }
        if !has_logged {
            tracing::info!(task_id = %task, "task waits for an earlier task of its slot to stop");
            has_logged = true;
        }
    }
}
