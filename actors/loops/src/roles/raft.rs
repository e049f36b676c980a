//! The calls of the role manager to the raft actor, which starts after this client is created.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use actors_runtime::supervision::Recipient;
use actors_state::raft::{GetStatus, MemberRemoval, MembershipError, RemoveMember};
use protocol::id::NodeId;
use tokio::time::timeout;

use super::logic::MemberNodes;

/// The timeout of a call to raft. Raft may still complete a removal later; the next pass finds it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The raft actor of this process, once it has started. Clones share it.
#[derive(Clone, Default)]
pub struct RaftClient(Arc<OnceLock<RaftRecipients>>);

struct RaftRecipients {
    status: Recipient<GetStatus>,
    remove: Recipient<RemoveMember>,
}

/// Why a member was not removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum RemovalError {
    #[error(transparent)]
    Refused(#[from] MembershipError),
    #[error("raft does not answer")]
    NoAnswer,
}

impl RaftClient {
    /// Sets the address of the raft actor. The address survives restarts of the actor, so later calls have no
    /// effect.
    pub fn bind(&self, status: Recipient<GetStatus>, remove: Recipient<RemoveMember>) {
        self.0.set(RaftRecipients { status, remove }).ok();
    }

    /// Returns the members of the raft group, or none if raft does not report them.
    pub(super) async fn members(&self) -> Option<MemberNodes> {
        let answer = timeout(RESPONSE_TIMEOUT, self.0.get()?.status.send(GetStatus)).await;
        answer.ok()?.ok()?.map(MemberNodes::from)
    }

    /// Returns the nodes of all members, including learners, or none if raft does not report them.
    pub async fn member_node_ids(&self) -> Option<Vec<NodeId>> {
        Some(self.members().await?.nodes.into_values().collect())
    }

    /// Removes a member from the raft group.
    pub(super) async fn remove(&self, raft_id: u64) -> Result<MemberRemoval, RemovalError> {
        let peer = self.0.get().ok_or(RemovalError::NoAnswer)?;
        match timeout(RESPONSE_TIMEOUT, peer.remove.send(RemoveMember { raft_id })).await {
            Ok(Ok(answer)) => Ok(answer?),
            Ok(Err(_)) | Err(_) => Err(RemovalError::NoAnswer),
        }
    }
}
