//! Errors of the dispatcher. Agents receive the texts.

use protocol::id::NodeId;

/// Why the dispatcher refuses a call of an agent.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Error {
    /// The node has no session and must register.
    #[error("node not registered")]
    NotRegistered,
    /// The node has another session.
    #[error("session invalid")]
    SessionInvalid,
    /// The cluster has no such node.
    #[error("node not found")]
    NodeNotFound,
    /// Another process may still use the session of the node.
    #[error(
        "node {0} has a session with another process, which may have ended just now: try again"
    )]
    SessionInUse(NodeId),
    /// Two machines use the identity of one node.
    #[error(
        "node {node} is connected from {connected}, and a copy of its state directory is used at \
         {refused}: start swarmd there with a new --state-dir, and join the cluster again"
    )]
    Duplicate {
        /// The node.
        node: NodeId,
        /// The address of the machine that has the session.
        connected: String,
        /// The address of the machine that is refused.
        refused: String,
    },
    /// The node registers too often.
    #[error("node {0} exceeded rate limit count of registrations")]
    TooManyRegistrations(NodeId),
    /// The node reports on a task of another node.
    #[error("cannot update a task not assigned this node")]
    NotAssigned,
    /// This manager is no longer the leader, or cannot write.
    #[error("dispatcher is stopped")]
    Stopped,
}
