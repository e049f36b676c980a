//! `docker.swarmkit.v1.RaftMembership`: managers that join, change their address or leave.

use std::{net::IpAddr, str::FromStr, sync::Arc, time::Duration};

use actors_loops::roles;
use actors_runtime::supervision::Recipient;
use actors_state::{
    raft::{AddMember, GroupMember, MemberRemoval, MembershipError, RemoveMember},
    store::Store,
};
use node_transport::{
    join::EMPTY_LOG_KEY,
    remote::{ADDRESS, ExpectedPeer, MemberAddresses, dial, error_chain},
};
use protocol::{
    address::{Address, InvalidAddress},
    id::NodeId,
    wire::{
        HealthCheckRequest, JoinRequest, JoinResponse, LeaveRequest, LeaveResponse, RaftMember,
        health_check_response::ServingStatus, health_client::HealthClient, raft_membership_server,
    },
};
use rustls::ClientConfig;
use tokio::time::timeout;
use tonic::{Request, Response, Status, metadata::MetadataMap};

use super::{
    access::{calling_address, calling_node},
    health::RAFT,
    status::membership_error,
};

/// How long a joining manager may take to answer at its advertised address.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a membership change may take. SwarmKit's clients wait equally long.
const MEMBERSHIP_CHANGE_TIMEOUT: Duration = Duration::from_secs(25);

/// Adds managers to the raft group and removes them. Only the leader can do so.
#[derive(Clone)]
pub struct Membership {
    store: Store,
    directory: MemberAddresses,
    tls: Arc<ClientConfig>,
    join: Recipient<AddMember>,
    remove: Recipient<RemoveMember>,
}

impl Membership {
    /// Requests membership changes from raft. A joining manager must first answer at its advertised address.
    pub fn new(
        store: Store,
        directory: MemberAddresses,
        tls: Arc<ClientConfig>,
        join: Recipient<AddMember>,
        remove: Recipient<RemoveMember>,
    ) -> Self {
        Self { store, directory, tls, join, remove }
    }

    /// Checks that a node is meant to be a manager. A demoted one may not know of its demotion yet.
    fn check_manager_role(&self, node_id: &NodeId) -> Result<(), Status> {
        if roles::may_join(&self.store.view(), node_id) {
            return Ok(());
        }
        let reason = format!("Permission denied: node {node_id} is not to be a manager");
        Err(Status::permission_denied(reason))
    }

    async fn remove_member(&self, raft_id: u64) -> Result<(), MembershipError> {
        match within(self.remove.send(RemoveMember { raft_id })).await? {
            MemberRemoval::Removed => Ok(()),
            // The caller retries and finds the new leader.
            MemberRemoval::LeadershipTransferred { .. } => Err(MembershipError::NotLeader),
        }
    }
}

/// Whether the joining node and all members support learners.
fn joins_as_learner(metadata: &MetadataMap, directory: &MemberAddresses) -> bool {
    metadata.contains_key(ADDRESS) && !directory.has_swarmkit_members()
}

/// Checks that a manager answers at its advertised address and is ready to join.
async fn check_reachable(
    address: &str,
    node_id: &NodeId,
    tls: Arc<ClientConfig>,
) -> Result<(), Status> {
    let asked = async {
        let connection = dial(address, ExpectedPeer::Manager, tls).await;
        let connection = connection.map_err(|error| error_chain(&error))?;
        if connection.node_id.as_ref() != Some(node_id) {
            return Err("another node answers there".to_owned());
        }
        let mut health = HealthClient::new(connection.channel);
        let request = HealthCheckRequest { service: RAFT.to_owned() };
        let answer = health.check(request).await.map_err(|status| status.message().to_owned())?;
        match answer.into_inner().status() {
            ServingStatus::Serving => Ok(()),
            ServingStatus::Unknown | ServingStatus::NotServing => Err("it is not ready".to_owned()),
        }
    };
    let late = || format!("no answer within {} seconds", RESPONSE_TIMEOUT.as_secs());
    let answered = timeout(RESPONSE_TIMEOUT, asked).await.unwrap_or_else(|_| Err(late()));
    answered.map_err(|reason| {
        Status::failed_precondition(format!(
            "could not connect to prospective new cluster member using its advertised \
             address: {address}: {reason}"
        ))
    })
}

/// Returns the advertised address. An unspecified IP address is replaced by the one that the
/// manager calls from.
fn advertised(addr: &str, calls_from: Option<IpAddr>) -> Result<String, Status> {
    let address = Address::from_str(addr);
    let address = address.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let address = match calls_from {
        Some(from) => address.with_ip(from),
        None => address,
    };
    if address.is_unspecified() {
        return Err(Status::invalid_argument(InvalidAddress(addr.to_owned()).to_string()));
    }
    Ok(address.to_string())
}

/// Returns the previous raft ID of a node that joins without a log.
fn previous_member(
    metadata: &MetadataMap,
    node_id: &NodeId,
    members: &[GroupMember],
) -> Option<u64> {
    roles::former_member(members, node_id).filter(|_| metadata.contains_key(EMPTY_LOG_KEY))
}

fn member(founder: GroupMember) -> RaftMember {
    let GroupMember { raft_id, node_id, address } = founder;
    RaftMember { raft_id, node_id, addr: address, status: Some(Default::default()) }
}

#[tonic::async_trait]
impl raft_membership_server::RaftMembership for Membership {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let (node_id, from) = (calling_node(&request)?, calling_address(&request));
        self.check_manager_role(&node_id)?;
        let address = advertised(&request.get_ref().addr, from)?;
        check_reachable(&address, &node_id, self.tls.clone()).await?;
        let group = self.directory.group().status();
        if let Some(raft_id) = previous_member(request.metadata(), &node_id, &group.members) {
            tracing::info!(
                %node_id,
                raft_id,
                "removing previous raft member of a node that rejoins without a log"
            );
            match self.remove_member(raft_id).await {
                Ok(()) | Err(MembershipError::UnknownMember) => {}
                Err(error) => return Err(membership_error(error)),
            }
        }
        let learns = joins_as_learner(request.metadata(), &self.directory);
        // The node may have been demoted since the first check, seconds ago.
        self.check_manager_role(&node_id)?;
        let join = AddMember {
            node_id: node_id.to_string(),
            address: address.clone(),
            as_learner: learns,
        };
        let asked = self.join.send(join);
        let joined = within(asked).await.map_err(membership_error)?;
        tracing::info!(
            %node_id,
            addr = address,
            raft_id = joined.raft_id,
            "manager joined raft group"
        );
        let members = joined.members.into_iter().map(member).collect();
        Ok(Response::new(JoinResponse { raft_id: joined.raft_id, members, ..Default::default() }))
    }

    async fn leave(
        &self,
        request: Request<LeaveRequest>,
    ) -> Result<Response<LeaveResponse>, Status> {
        let node_id = calling_node(&request)?;
        let raft_id = request.into_inner().node.unwrap_or_default().raft_id;
        tracing::info!(%node_id, raft_id, "raft member removal requested");
        self.remove_member(raft_id).await.map_err(membership_error)?;
        Ok(Response::new(LeaveResponse {}))
    }
}

/// Waits for a membership change, with a time limit.
async fn within<T, E>(
    asked: impl Future<Output = Result<Result<T, MembershipError>, E>>,
) -> Result<T, MembershipError> {
    match timeout(MEMBERSHIP_CHANGE_TIMEOUT, asked).await {
        Ok(Ok(changed)) => changed,
        Ok(Err(_)) | Err(_) => Err(MembershipError::OutcomeUnknown),
    }
}

#[cfg(test)]
mod tests {
    use actors_runtime::environment::Clock;
    use futures_util::FutureExt;

    use super::*;
    use crate::service::serve_joining;
    use node_os::clock::SystemClock;
    use node_transport::{identity::Identity, remote::RemoteListener};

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

    #[test]
    fn node_joins_a_group_with_swarmkit_members_as_voter() {
        let directory = MemberAddresses::default();
        let member =
            GroupMember { raft_id: 2, node_id: "two".to_owned(), address: "b:1".to_owned() };
        directory.group().name(vec![member]);
        let (theirs, mut ours) = (MetadataMap::new(), MetadataMap::new());
        ours.insert(ADDRESS, "c:1".parse().expect("an address"));
        assert_eq!(
            (joins_as_learner(&ours, &directory), joins_as_learner(&theirs, &directory)),
            (true, false)
        );
        directory.record_advertised(2, "two", None);
        assert!(!joins_as_learner(&ours, &directory));
    }

    #[test]
    fn only_a_member_that_has_lost_its_log_is_removed_first() {
        let member = |raft_id, node_id: &str| GroupMember {
            raft_id,
            node_id: node_id.to_owned(),
            address: "host:1".to_owned(),
        };
        let members = [member(1, "one"), member(2, "two")];
        let mut without_log = MetadataMap::new();
        without_log.insert(EMPTY_LOG_KEY, "true".parse().expect("a word"));
        let former = |metadata, node_id: &str| previous_member(metadata, &node_id.into(), &members);
        assert_eq!(former(&without_log, "two"), Some(2));
        assert_eq!(former(&without_log, "newcomer"), None);
        assert_eq!(former(&MetadataMap::new(), "two"), None, "it says where it is");
    }

    #[tokio::test]
    async fn address_of_another_node_is_refused() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let identity = Identity::open(folder.path(), &SystemClock.now()).expect("an identity");
        let credentials = identity.credentials().expect("credentials");
        let port = RemoteListener::bind(([127, 0, 0, 1], 0).into()).await.expect("a port");
        let address = port.address().to_string();
        let tls = credentials.remote_config().expect("a configuration");
        let serving = serve_joining(port, tls, std::future::pending().boxed().shared());
        let tls = credentials.client_config().expect("a configuration");
        let asked = async {
            let own = check_reachable(&address, identity.node_id(), tls.clone()).await;
            (own, check_reachable(&address, &"another".into(), tls).await)
        };
        let (own, other) = tokio::select! {
            biased;
            asked = asked => asked,
            _ = serving => panic!("it serves"),
        };
        own.expect("it exists");
        let refused = other.expect_err("it is another");
        assert!(refused.message().ends_with("another node answers there"), "{refused:?}");
    }
}
