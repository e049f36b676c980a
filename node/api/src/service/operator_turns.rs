//! Lets each operator have only one expensive call in progress. The operator's further calls wait
//! in a queue of their own, so they do not delay other clients.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use actors_security::access::logic::Caller;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tonic::Status;

/// How many calls of one operator may run or wait.
const CALLS_MAX: usize = 32;

/// The lock for which the calls of one operator queue. Each call has a strong reference to it.
type CallQueue = Mutex<()>;

/// The queues of the operators that have calls, by name. Clones share them.
#[derive(Clone, Default)]
pub(super) struct OperatorTurns(Arc<Mutex<BTreeMap<String, Weak<CallQueue>>>>);

impl OperatorTurns {
    /// Waits until an operator's earlier calls have ended, and returns the guard that holds back its later
    /// calls. Fails if the operator has too many calls. A caller that is no operator gets `None` at once.
    pub(super) async fn take(
        &self,
        caller: Option<&Caller>,
    ) -> Result<Option<OwnedMutexGuard<()>>, Status> {
        let Some(Caller::Operator { name, .. }) = caller else { return Ok(None) };

        let queue = self.queue_of(name).await;
        // Each call that runs or waits, including this call, has one reference to the queue.
        let call_count = Arc::strong_count(&queue);
        if call_count > CALLS_MAX {
            let text = format!(
                "this operator already waits for {CALLS_MAX} calls of this kind: try again"
            );
            return Err(Status::resource_exhausted(text));
        }

        Ok(Some(queue.lock_owned().await))
    }

    /// Returns the queue of an operator, and forgets the queues that no call uses any more.
    async fn queue_of(&self, name: &str) -> Arc<CallQueue> {
        let mut queues = self.0.lock().await;
        queues.retain(|_, queue| queue.strong_count() > 0);

        let queue = queues.get(name).and_then(Weak::upgrade).unwrap_or_default();
        queues.insert(name.to_owned(), Arc::downgrade(&queue));
        queue
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use protocol::operator::OperatorRole;

    use super::*;

    fn operator(name: &str) -> Caller {
        Caller::Operator { name: name.to_owned(), role: OperatorRole::Viewer }
    }

    /// Starts [`CALLS_MAX`] calls of an operator, and checks that all wait for the first one. The
    /// calls last until the result is dropped.
    fn fill_queue<'a>(turns: &'a OperatorTurns, caller: &'a Caller) -> impl Sized {
        let running = turns.take(Some(caller)).now_or_never().unwrap().unwrap();

        let mut waiting = Vec::from_iter((1..CALLS_MAX).map(|_| turns.take(Some(caller)).boxed()));
        assert!(waiting.iter_mut().all(|call| call.now_or_never().is_none()));
        (running, waiting)
    }

    #[test]
    fn call_beyond_the_limit_of_its_operator_is_refused() {
        let turns = OperatorTurns::default();
        let busy = operator("busy");
        let _calls = fill_queue(&turns, &busy);

        assert!(turns.take(Some(&busy)).now_or_never().unwrap().is_err());
    }

    #[test]
    fn calls_of_one_operator_delay_no_other_operator() {
        let turns = OperatorTurns::default();
        let busy = operator("busy");
        let _calls = fill_queue(&turns, &busy);

        assert!(turns.take(Some(&operator("other"))).now_or_never().unwrap().is_ok());
    }
}
