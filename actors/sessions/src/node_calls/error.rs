//! Why a call to a node has failed.

use actors_state::store::View;
use protocol::id::NodeId;

use super::NodeRequest;
use crate::exec::Error;

/// Why a node has not answered a call, or not completely.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum NodeCallError {
    /// The node has refused, or cannot be asked. Other nodes may still answer.
    #[error("node {0}: {1}")]
    Node(String, String),
    /// This manager can call no node, usually because it no longer leads.
    #[error(transparent)]
    Broker(Error),
}

impl NodeCallError {
    /// Returns an error that concerns only one node, and names that node by its hostname.
    pub(super) fn of_node(view: &View, node: &NodeId, reason: impl Into<String>) -> Self {
        Self::Node(view.node_name(node.as_str()).to_owned(), reason.into())
    }

    /// Decides whether the error of an exec session concerns only its node or the leader.
    pub(super) fn of_session<R: NodeRequest>(node_name: &str, error: Error) -> Self {
        let reason = match error {
            Error::NodeDown(_) => "it is down",
            Error::EngineNode(_) => {
                &format!("it is a Docker engine, use {} there", R::DOCKER_COMMAND)
            }
            Error::NoAnswer(_) => "it did not answer: it has no connection to the leader",
            Error::AgentLost => "its connection was lost",
            Error::TooManySessions
            | Error::NoCommand
            | Error::NulCharacter
            | Error::CommandTooLarge(_)
            | Error::SwitchedOff
            | Error::UnknownTask(_)
            | Error::NotRunning(..)
            | Error::NotKept(_)
            | Error::OutdatedData(_)
            | Error::UnknownSession
            | Error::Stopped => return Self::Broker(error),
        };
        Self::Node(node_name.to_owned(), reason.to_owned())
    }
}
