//! Marks the records of data before a node registers that has seen changes which the managers have lost. Its first
//! assignments could otherwise start tasks on outdated data.

use actix::{ActorFutureExt, ResponseActFuture, WrapFuture};
use actors_state::store::Store;

use super::{Dispatcher, Error, OpenSession, logic::lost_history::LossMarks};

impl Dispatcher {
    /// Returns the work that must precede a registration, if any. After a failure, the node registers again.
    pub(super) fn mark_lost_history(
        &mut self,
        opened: &OpenSession,
    ) -> Option<ResponseActFuture<Self, Result<(), Error>>> {
        let seen_log_index = opened.request.seen_log_index;
        let marks = self.history.compare(&self.store.view(), &opened.node, seen_log_index)?;
        tracing::warn!(
            node_id = %opened.node,
            seen_log_index,
            "managers have lost changes that a node has seen, asking the nodes for newer data"
        );

        let written = write_all(self.store.clone(), marks).into_actor(self);
        Some(Box::pin(written.map(|written, dispatcher, _| {
            dispatcher.history.finish(&written?);
            Ok(())
        })))
    }
}

async fn write_all(store: Store, mut marks: LossMarks) -> Result<LossMarks, Error> {
    loop {
        marks = store.transact(move |tx| marks.write(tx)).await.map_err(|_| Error::Stopped)?;
        if marks.is_complete() {
            return Ok(marks);
        }
    }
}
