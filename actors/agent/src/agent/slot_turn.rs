//! Lets a task wait until the earlier ones of its slot have stopped on this node.

use std::time::Duration;

use actix::{Handler, Message};
use actors_runtime::supervision::Address;
use protocol::id::TaskId;
use tokio::time::sleep;

use super::Agent;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Asks whether an earlier task in the slot of this one has yet to stop.
#[derive(Debug, Message)]
#[rtype(result = "bool")]
struct IsSlotTaken(TaskId);

impl Handler<IsSlotTaken> for Agent {
    type Result = bool;

    /// Answers a task that waits for its turn. Only the agent's table knows the other tasks of the slot.
    fn handle(&mut self, IsSlotTaken(task): IsSlotTaken, _: &mut Self::Context) -> bool {
        self.task_table.is_slot_taken(&task)
    }
}

/// Waits until the slot of a task is free, so that the task never starts while its predecessor is
/// still stopping (DATA-4).
pub(super) async fn await_turn(agent: Address<Agent>, task: TaskId) {
    // A restarting agent gives no answer. To be safe, the slot then counts as taken.
    let is_slot_taken = async || agent.send(IsSlotTaken(task.clone())).await.unwrap_or(true);

    let mut has_logged = false;
    while is_slot_taken().await {
        if !has_logged {
            tracing::info!(task_id = %task, "task waits for an earlier task of its slot to stop");
            has_logged = true;
        }
        sleep(POLL_INTERVAL).await;
    }
}
