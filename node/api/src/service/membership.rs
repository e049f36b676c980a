//! `docker.swarmkit.v1.RaftMembership`: managers that join, change their address or leave.

use std::{sync::Arc, time::Duration};

use actors_loops::roles::{Admission, AdmissionError, Candidate};
use actors_manager::control::logic::docker_managers::check_manager;
use actors_runtime::supervision::Recipient;
use actors_state::{
    raft::{AddMember, GroupMember, RemoveMember},
    store::Store,
};
use node_transport::{
    join::EMPTY_LOG_KEY,
    remote::{ADDRESS, ExpectedPeer, MemberAddresses, dial, error_chain},
};
use protocol::{
    id::NodeId,
    release::{FEATURES_KEY, NodeProgram, RELEASE_KEY},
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
    control::checked,
    health::RAFT,
    status::membership_error,
};

/// How long a joining manager may take to answer at its advertised address.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Adds managers to the raft group and removes them. Only the leader can do so.
#[derive(Clone)]
pub struct Membership {
    admission: Admission,
    directory: MemberAddresses,
    tls: Arc<ClientConfig>,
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
        let admission = Admission { store, group: directory.group().clone(), add: join, remove };
        Self { admission, directory, tls }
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
) -> Result<(), String> {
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
    timeout(RESPONSE_TIMEOUT, asked).await.unwrap_or_else(|_| Err(late()))
}

fn admission_error(error: AdmissionError) -> Status {
    match error {
        AdmissionError::NoManager(_) => Status::permission_denied(error.to_string()),
        AdmissionError::InvalidAddress(text) => Status::invalid_argument(text),
        AdmissionError::Unreachable { .. } => Status::failed_precondition(error.to_string()),
        AdmissionError::Raft(error) => membership_error(error),
    }
}

fn member(GroupMember { raft_id, node_id, address }: GroupMember) -> RaftMember {
    RaftMember { raft_id, node_id, addr: address, status: Some(Default::default()) }
}

#[tonic::async_trait]
impl raft_membership_server::RaftMembership for Membership {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let node_id = &calling_node(&request)?;

        // An existing member is not checked, because it calls `Join` only to announce its address.
        let is_member = self
            .directory
            .group()
            .status()
            .members
            .iter()
            .any(|member| member.node_id == node_id.as_str());
        if !is_member {
            let header = |key: &'static str| request.metadata().get(key)?.to_str().ok();
            let program =
                NodeProgram::of_joining_manager(header(RELEASE_KEY), header(FEATURES_KEY));
            checked(check_manager(&self.admission.store.view(), node_id.as_str(), program))?;
        }

        let candidate = Candidate {
            node_id: node_id.clone(),
            address: request.get_ref().addr.clone(),
            source: calling_address(&request),
            has_empty_log: request.metadata().contains_key(EMPTY_LOG_KEY),
        };
        let probe = |address: String| async move {
            check_reachable(&address, node_id, self.tls.clone()).await
        };
        let can_learn = || joins_as_learner(request.metadata(), &self.directory);
        let joined =
            self.admission.admit(candidate, probe, can_learn).await.map_err(admission_error)?;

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
        self.admission.remove(raft_id).await.map_err(membership_error)?;
        Ok(Response::new(LeaveResponse {}))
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
        assert!(refused.ends_with("another node answers there"), "{refused:?}");
    }
}
