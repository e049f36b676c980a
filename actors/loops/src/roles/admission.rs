//! Admits a manager to the raft group, and removes one on request. The gRPC service `RaftMembership` and the
//! simulation both use it.

use std::{net::IpAddr, str::FromStr, time::Duration};

use actors_runtime::supervision::{Closed, Recipient};
use actors_state::{
    raft::{
        AddMember, GroupMember, MemberAdded, MemberRemoval, MembershipError, RaftGroup,
        RemoveMember,
    },
    store::Store,
};
use protocol::{
    address::{Address, InvalidAddress},
    id::NodeId,
};
use tokio::time::timeout;

use super::logic::{former_member, may_join};

/// How long a membership change may take. SwarmKit's clients wait equally long.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(25);

/// Changes the raft group on request. Only the leader can do so.
#[derive(Clone)]
pub struct Admission {
    /// Contains the desired roles.
    pub store: Store,
    /// The current members.
    pub group: RaftGroup,
    /// The raft actor, for additions.
    pub add: Recipient<AddMember>,
    /// The raft actor, for removals.
    pub remove: Recipient<RemoveMember>,
}

/// A manager that asks to join the raft group, or announces its address.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// The node ID in its certificate.
    pub node_id: NodeId,
    /// The address that it advertises.
    pub address: String,
    /// The IP address that it calls from.
    pub source: Option<IpAddr>,
    /// Whether it says that it has no log.
    pub has_empty_log: bool,
}

/// Why a manager was not admitted. SwarmKit's clients rely on the texts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdmissionError {
    /// The desired role of the node is not manager.
    #[error("Permission denied: node {0} is not to be a manager")]
    NoManager(NodeId),
    /// No manager could connect to the advertised address.
    #[error("{0}")]
    InvalidAddress(String),
    /// The manager does not answer at its advertised address.
    #[error(
        "could not connect to prospective new cluster member using its advertised address: {address}: {reason}"
    )]
    Unreachable {
        /// The advertised address.
        address: String,
        /// The error of the probe.
        reason: String,
    },
    /// Raft has not made the change, or may not have.
    #[error(transparent)]
    Raft(#[from] MembershipError),
}

impl Admission {
    /// Adds a manager to the group, or updates its address. `probe` checks that it answers at an address.
    /// `can_learn` says whether it and all members, as they are by then, support learners.
    pub async fn admit<P: Future<Output = Result<(), String>>>(
        &self,
        candidate: Candidate,
        probe: impl FnOnce(String) -> P,
        can_learn: impl FnOnce() -> bool,
    ) -> Result<MemberAdded, AdmissionError> {
        let Candidate { node_id, address, source, has_empty_log } = candidate;
        self.check_role(&node_id)?;
        let address = advertised(&address, source)?;
        if let Err(reason) = probe(address.clone()).await {
            return Err(AdmissionError::Unreachable { address, reason });
        }
        if let Some(raft_id) =
            member_to_remove(&self.group.status().members, &node_id, has_empty_log)
        {
            tracing::info!(
                %node_id,
                raft_id,
                "removing previous raft member of a node that rejoins without a log"
            );
            match self.remove(raft_id).await {
                Ok(()) | Err(MembershipError::UnknownMember) => {}
                Err(error) => return Err(error.into()),
            }
        }
        // The node may have been demoted since the first check, seconds ago.
        self.check_role(&node_id)?;
        let member = AddMember {
            node_id: node_id.to_string(),
            address: address.clone(),
            as_learner: can_learn(),
        };
        let added = within(self.add.send(member)).await?;
        tracing::info!(%node_id, addr = address, raft_id = added.raft_id, "manager joined raft group");
        Ok(added)
    }

    /// Removes a member from the group.
    pub async fn remove(&self, raft_id: u64) -> Result<(), MembershipError> {
        match within(self.remove.send(RemoveMember { raft_id })).await? {
            MemberRemoval::Removed => Ok(()),
            // The caller retries and finds the new leader.
            MemberRemoval::LeadershipTransferred { .. } => Err(MembershipError::NotLeader),
        }
    }

    /// Checks that a node is meant to be a manager. A demoted one may not know of its demotion yet.
    fn check_role(&self, node_id: &NodeId) -> Result<(), AdmissionError> {
        let is_allowed = may_join(&self.store.view(), node_id);
        is_allowed.then_some(()).ok_or_else(|| AdmissionError::NoManager(node_id.clone()))
    }
}

/// Returns the previous raft ID of a node that joins without a log. One that has its log only announces its
/// address.
fn member_to_remove(members: &[GroupMember], node_id: &NodeId, has_empty_log: bool) -> Option<u64> {
    former_member(members, node_id).filter(|_| has_empty_log)
}

/// Returns the advertised address. An unspecified IP address is replaced by the one that the
/// manager calls from.
fn advertised(text: &str, source: Option<IpAddr>) -> Result<String, AdmissionError> {
    let invalid = |error: InvalidAddress| AdmissionError::InvalidAddress(error.to_string());
    let address = Address::from_str(text).map_err(invalid)?;
    let address = match source {
        Some(source) => address.with_ip(source),
        None => address,
    };
    if address.is_unspecified() {
        return Err(invalid(InvalidAddress(text.to_owned())));
    }
    Ok(address.to_string())
}

/// Waits for a membership change, with a time limit.
async fn within<T>(
    asked: impl Future<Output = Result<Result<T, MembershipError>, Closed>>,
) -> Result<T, MembershipError> {
    match timeout(CHANGE_TIMEOUT, asked).await {
        Ok(Ok(changed)) => changed,
        Ok(Err(Closed)) | Err(_) => Err(MembershipError::OutcomeUnknown),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_that_has_lost_its_log_is_removed_first() {
        let members =
            [GroupMember { raft_id: 2, node_id: "two".to_owned(), address: "host:1".to_owned() }];
        assert_eq!(member_to_remove(&members, &"two".into(), true), Some(2));
        assert_eq!(member_to_remove(&members, &"newcomer".into(), true), None);
        assert_eq!(member_to_remove(&members, &"two".into(), false), None);
    }

    #[test]
    fn unspecified_address_is_replaced_by_that_of_the_caller() {
        let from = Some(IpAddr::from([10, 0, 0, 7]));
        for (addr, expected) in [
            ("10.0.0.1:4242", Some("10.0.0.1:4242")),
            ("0.0.0.0:4242", Some("10.0.0.7:4242")),
            ("[::]:4242", Some("10.0.0.7:4242")),
            ("host", None),
            ("10.0.0.1:0", None),
        ] {
            let found = advertised(addr, from);
            assert_eq!(found.as_deref().ok(), expected, "{addr}");
        }
        assert!(advertised("0.0.0.0:1", None).is_err(), "no manager can connect to it");
    }
}
