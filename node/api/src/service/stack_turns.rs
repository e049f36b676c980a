//! Limits how many calls hold the specs of a stack at once, because these can take much memory.

use std::{sync::Arc, time::Duration};

use actors_state::api::Caller;
use tokio::{
    sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tonic::Status;

use super::operator_turns::OperatorTurns;

/// How many calls of one service and listener hold the specs of a stack at once. Further ones wait.
const CALLS_MAX: usize = 8;

/// How long the specs may take to arrive.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// The right of a call to hold the specs of a stack. The turn moves into blocking work and back,
/// because that work goes on holding the specs if the call is cancelled.
pub(super) struct StackTurn {
    _of_operator: Option<OwnedMutexGuard<()>>,
    _of_listener: OwnedSemaphorePermit,
}

/// The turns of one service on one listener.
pub(super) struct StackTurns {
    operators: OperatorTurns,
    permits: Arc<Semaphore>,
}

impl Default for StackTurns {
    fn default() -> Self {
        Self { operators: OperatorTurns::default(), permits: Arc::new(Semaphore::new(CALLS_MAX)) }
    }
}

impl StackTurns {
    /// Waits until a call may hold the specs of a stack. It first waits for the operator's own earlier calls, so
    /// that one operator cannot take all the permits of the listener.
    pub(super) async fn take(&self, caller: &Caller) -> Result<StackTurn, Status> {
        let of_operator = self.operators.take(Some(caller)).await?;
        let of_listener = self.permits.clone().acquire_owned().await.expect("it is never closed");

        Ok(StackTurn { _of_operator: of_operator, _of_listener: of_listener })
    }
}

/// Receives the specs of a stack within a time limit, so that a slow client cannot keep its turn.
pub(super) async fn receive_in_time<T>(
    receiving: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let late = |_| Status::deadline_exceeded("the request was not sent in time");
    timeout(READ_TIMEOUT, receiving).await.map_err(late)?
}
