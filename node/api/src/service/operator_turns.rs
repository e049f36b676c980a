//! Lets each operator have one expensive call in progress, so that its other calls queue behind its own and
//! not in front of those of other clients.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use actors_security::access::logic::Caller;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tonic::Status;

/// How many calls of one operator may run or wait.
const CALLS_MAX: usize = 32;

/// The operators that have calls. Clones share them.
#[derive(Clone, Default)]
pub(super) struct OperatorTurns(Arc<Mutex<BTreeMap<String, Weak<Mutex<()>>>>>);

impl OperatorTurns {
    /// Waits for the turn of the caller, if it is an operator.
    pub(super) async fn take(
        &self,
        caller: Option<&Caller>,
    ) -> Result<Option<OwnedMutexGuard<()>>, Status> {
        let Some(Caller::Operator { name, .. }) = caller else { return Ok(None) };
        let mut queues = self.0.lock().await;
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = queues.get(name).and_then(Weak::upgrade).unwrap_or_default();
        queues.insert(name.clone(), Arc::downgrade(&queue));
        drop(queues);
        if Arc::strong_count(&queue) > CALLS_MAX {
            let text = format!(
                "this operator already waits for {CALLS_MAX} calls of this kind: try again"
            );
            return Err(Status::resource_exhausted(text));
        }
        Ok(Some(queue.lock_owned().await))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use protocol::operator::OperatorRole;

    use super::*;

    #[test]
    fn calls_of_one_operator_wait_for_each_other_and_delay_no_other_one() {
        let viewer =
            |name: &str| Caller::Operator { name: name.to_owned(), role: OperatorRole::Viewer };
        let (turns, busy) = (OperatorTurns::default(), viewer("busy"));
        let _first = turns.take(Some(&busy)).now_or_never().unwrap().unwrap();
        let mut waiting = Vec::from_iter((1..CALLS_MAX).map(|_| turns.take(Some(&busy)).boxed()));
        assert!(waiting.iter_mut().all(|call| call.now_or_never().is_none()));
        assert!(turns.take(Some(&busy)).now_or_never().unwrap().is_err());
        assert!(turns.take(Some(&viewer("other"))).now_or_never().unwrap().is_ok());
    }
}
