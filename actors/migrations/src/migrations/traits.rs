//! What the migration needs from outside the store.

use actors_loops::roles::RaftClient;
use futures_util::future::LocalBoxFuture;
use protocol::id::NodeId;

/// Lists the members of raft. Unlike the stored managers, these can become the leader.
pub trait RaftMembers {
    /// Returns the nodes of all members, or `None` if raft does not answer.
    fn node_ids(&self) -> LocalBoxFuture<'static, Option<Vec<NodeId>>>;
}

impl RaftMembers for RaftClient {
    fn node_ids(&self) -> LocalBoxFuture<'static, Option<Vec<NodeId>>> {
        let raft = self.clone();
        Box::pin(async move { raft.member_node_ids().await })
    }
}
