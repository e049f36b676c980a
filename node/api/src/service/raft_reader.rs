//! Reads the leadership and the members from raft.

use actors_runtime::supervision::Recipient;
use actors_state::{
    raft::{GetStatus, NotLeader, ReadIndex, Status},
    store::{Store, View},
};

/// Linearizable reads of the store, and the status of raft.
#[derive(Clone)]
pub struct RaftReader {
    /// The store that is read.
    pub store: Store,
    /// Confirms that this manager leads and has applied everything that was acknowledged before.
    pub reads: Recipient<ReadIndex>,
    /// Returns the status of raft.
    pub status: Recipient<GetStatus>,
}

impl RaftReader {
    /// Returns a view that contains everything that was acknowledged before the call.
    pub async fn linearizable_view(&self) -> Result<View, NotLeader> {
        match self.reads.send(ReadIndex).await {
            Ok(confirmed) => confirmed.map(|_| self.store.view()),
            // The raft actor has failed. Its next incarnation must win an election first.
            Err(_) => Err(NotLeader),
        }
    }

    /// Returns the status of raft, or an error while raft does not run.
    pub async fn status(&self) -> Result<Status, NotLeader> {
        self.status.send(GetStatus).await.ok().flatten().ok_or(NotLeader)
    }

    /// Whether raft runs here and knows a leader.
    pub async fn has_leader(&self) -> bool {
        self.status().await.is_ok_and(|status| status.leader.is_some())
    }
}
