//! Joining a cluster: a node verifies the root certificate with its token and requests a
//! certificate. A manager then joins the raft group. The rules are in
//! `docs/internals/design/network.md#joining`.

pub mod arguments;
mod clock_skew;
mod ephemeral;
mod error;
mod remote_authority;
mod saved_response;

use std::{net::Ipv4Addr, path::Path, sync::Arc, time::Duration};

use actors_runtime::environment::Clock;
use actors_state::raft::GroupMember;
use bytes::Bytes;
use node_os::error_chain::error_chain;
use protocol::{
    id::NodeId,
    release::{FEATURES, FEATURES_KEY, RELEASE_KEY},
    token::JoinToken,
    wire::{
        GetNodeRequest, GetRootCaCertificateRequest, GetUnlockKeyRequest, GetUnlockKeyResponse,
        JoinRequest, LeaveRequest, RaftMember, ca_client::CaClient, control_client::ControlClient,
        raft_membership_client::RaftMembershipClient,
    },
};
use rustls::{ClientConfig, pki_types::CertificateDer};
use tokio::time::{sleep, timeout};
use tonic::{Request, metadata::AsciiMetadataValue};

use self::{clock_skew::ClockSkew, remote_authority::CertificateRequest};
use crate::{
    identity::{Identity, PendingIdentity, anonymous_config, certificates, root_digest},
    remote::{ADDRESS, ExpectedPeer, ManagerConnection, dial},
    staggered::first_success,
};

pub use self::{
    ephemeral::TrustedCluster,
    error::Error,
    remote_authority::{ManagerAddressesFn, RemoteAuthority},
    saved_response::remove_saved_response,
};

/// Number of tries to download the root certificate, their timeout, and the delay between them.
const ROOT_TRIES: u32 = 5;
const ROOT_TIMEOUT: Duration = Duration::from_secs(5);
const ROOT_RETRY_DELAY: Duration = Duration::from_secs(2);

/// Number of tries to request the first certificate.
const ISSUE_TRIES: u32 = 5;

/// How long the leader may take to add a member, as in SwarmKit's managers.
const JOIN_TIMEOUT: Duration = Duration::from_secs(25);

/// Number of tries to join the raft group, and the delay between them.
const MEMBER_TRIES: u32 = 5;
const JOIN_RETRY_DELAY: Duration = Duration::from_secs(2);

/// Metadata key with which a joining manager reports that its log is empty: the leader first
/// removes the previous member of this node. SwarmKit's managers ignore it.
pub const EMPTY_LOG_KEY: &str = "raft-log-empty";

/// What a node needs to join a cluster.
#[derive(Clone, Debug)]
pub struct JoinConfig {
    /// Address of a manager, as host and port.
    pub address: String,
    /// The join token, which also pins the root certificate.
    pub token: JoinToken,
    /// Initial availability of the node, as the number of a `NodeSpec.Availability`.
    pub availability: i32,
    /// The address that the node will use for overlay networks. A simulated node has none.
    pub data_path: Option<Ipv4Addr>,
}

/// Requests an identity from the cluster of a manager, and writes it to `folder`.
pub async fn join(
    folder: &Path,
    config: &JoinConfig,
    clock: &dyn Clock,
) -> Result<Identity, Error> {
    let JoinConfig { address, token, availability, data_path } = config;
    if token.fips == Some(true) {
        return Err(Error::Fips);
    }
    let (root_pem, skew) = fetch_verified_root(config, clock).await?;
    // No certificate is requested, since the cluster would keep a node that can never connect.
    if let Some(skew) = skew.filter(|skew| skew.blocks_join()) {
        return Err(Error::Clock { skew });
    }
    let roots = certificates(&root_pem).map_err(Error::Root)?;
    let pair = PendingIdentity::generate().map_err(Error::Identity)?;
    let (csr, token) = (pair.signing_request(), token.to_string());
    let (availability, now) = (*availability, clock.now());
    let mut wanted =
        CertificateRequest { csr, token, availability, data_path: *data_path, now, node_id: None };
    let mut tries = 0;
    let issued = loop {
        tries += 1;
        // Repeats the same request. Managers of this version create only one node for it.
        let connect = || connected(address, &roots);
        let asked = remote_authority::request_certificate(address, connect, &mut wanted);
        match asked.await {
            Ok(issued) => break issued,
            Err(error) if error.is_retryable() && tries < ISSUE_TRIES => {
                let error = error_chain(&error);
                tracing::warn!(%error, "certificate request failed, retrying");
            }
            Err(error) => return Err(error.with(skew)),
        }
        sleep(ROOT_RETRY_DELAY).await;
    };
    let identity = pair.join(folder, &root_pem, &issued, &clock.now());
    identity.map_err(|error| Error::Identity(error).with(skew))
}

/// Moves the first manager that answers to the front, because a join would spend half a minute on
/// each dead manager before it. The order stays if none answers.
pub async fn prefer_reachable(managers: &mut [String], clock: &dyn Clock) {
    if managers.len() < 2 {
        return;
    }

    let mut attempts = Vec::new();
    for (position, address) in managers.iter().enumerate() {
        attempts.push(async move { download_root(address, clock).await.map(|_| position) });
    }

    if let Ok(Some(Ok(position))) = timeout(JOIN_TIMEOUT, first_success(attempts)).await {
        managers[..=position].rotate_right(1);
    }
}

/// Returns the root certificate that the token pins, and the clock skew.
async fn fetch_verified_root(
    config: &JoinConfig,
    clock: &dyn Clock,
) -> Result<(Bytes, Option<ClockSkew>), Error> {
    let mut tries = 0;
    let (certificate, skew) = loop {
        tries += 1;
        match timeout(ROOT_TIMEOUT, download_root(&config.address, clock)).await {
            Ok(Ok(downloaded)) => break downloaded,
            Ok(Err(error)) if tries == ROOT_TRIES => return Err(error),
            Err(_) if tries == ROOT_TRIES => {
                return Err(Error::Timeout { address: config.address.clone() });
            }
            Ok(Err(error)) => {
                let error = error_chain(&error);
                tracing::warn!(%error, "root certificate download failed, retrying");
            }
            Err(_) => tracing::warn!("root certificate download timed out, retrying"),
        }
        sleep(ROOT_RETRY_DELAY).await;
    };
    if root_digest(&certificate) != config.token.digest {
        return Err(Error::RootMismatch { expected: config.token.digest.hex() });
    }
    Ok((certificate, skew))
}

/// Downloads the root certificate from an unverified manager. The caller has to check its digest.
pub async fn download_root(
    address: &str,
    clock: &dyn Clock,
) -> Result<(Bytes, Option<ClockSkew>), Error> {
    let tls = anonymous_config(None).map_err(Error::Tls)?;
    let connection = dial(address, ExpectedPeer::Authority, tls).await?;
    let mut manager = CaClient::new(connection.channel);
    let answer = manager.get_root_ca_certificate(GetRootCaCertificateRequest {}).await;
    let answer = answer.map_err(|status| Error::refused(address, &status))?;
    let skew = ClockSkew::of(answer.metadata(), &clock.now());
    Ok((answer.into_inner().certificate, skew))
}

async fn connected(
    address: &str,
    roots: &[CertificateDer<'static>],
) -> Result<ManagerConnection, Error> {
    let tls = anonymous_config(Some(roots)).map_err(Error::Tls)?;
    Ok(dial(address, ExpectedPeer::Authority, tls).await?)
}

/// This node's membership in the raft group.
pub struct JoinedMember {
    /// The raft ID of this node.
    pub raft_id: u64,
    /// All members, including this node.
    pub members: Vec<GroupMember>,
}

/// Adds this manager, which has an empty log, to the raft group. Tries all `managers` in turn. `lock` gets the
/// unlock key before the log has any content.
pub async fn join_raft_group(
    managers: &[String],
    node_id: &NodeId,
    own_address: &str,
    tls: Arc<ClientConfig>,
    lock: impl Fn(&GetUnlockKeyResponse) -> Result<(), crate::identity::Error> + Send + Sync,
) -> Result<JoinedMember, Error> {
    let mut last = None;
    for attempt in 0..MEMBER_TRIES {
        for manager in managers {
            let member = async {
                lock(&unlock_key(manager, tls.clone()).await?).map_err(Error::Lock)?;
                leave(manager, node_id, tls.clone()).await?;
                let mut request = join_request(own_address);
                request
                    .metadata_mut()
                    .insert(EMPTY_LOG_KEY, AsciiMetadataValue::from_static("true"));
                request_join(manager, request, tls.clone()).await
            };
            match member.await {
                Ok(member) => return Ok(member),
                Err(error) => {
                    let text = error_chain(&error);
                    tracing::warn!(error = text, "raft join failed, retrying");
                    last = Some(error);
                }
            }
        }
        if attempt + 1 < MEMBER_TRIES {
            sleep(JOIN_RETRY_DELAY).await;
        }
    }
    Err(last.unwrap_or(Error::NoManager))
}

async fn unlock_key(manager: &str, tls: Arc<ClientConfig>) -> Result<GetUnlockKeyResponse, Error> {
    let connection = dial(manager, ExpectedPeer::Manager, tls).await?;
    let mut authority = CaClient::new(connection.channel);
    let asked = timeout(JOIN_TIMEOUT, authority.get_unlock_key(GetUnlockKeyRequest {})).await;
    match asked.map_err(|_| Error::Timeout { address: manager.to_owned() })? {
        Ok(key) => Ok(key.into_inner()),
        Err(status) => Err(Error::refused(manager, &status)),
    }
}

/// Leaves the raft group if the leader reports this node as a member. A member without its log no
/// longer has the entries that it acknowledged, so with the same raft ID it could help to elect a
/// leader that lacks them. It rejoins with another ID. Learners are not reported: the leader
/// removes them because of [`EMPTY_LOG_KEY`].
async fn leave(manager: &str, node_id: &NodeId, tls: Arc<ClientConfig>) -> Result<(), Error> {
    let connection = dial(manager, ExpectedPeer::Manager, tls).await?;
    let late = |_| Error::Timeout { address: manager.to_owned() };
    let refused = |status| Error::refused(manager, &status);
    let mut control = ControlClient::new(connection.channel.clone());
    let asked = control.get_node(GetNodeRequest { node_id: node_id.to_string() });
    let found = timeout(JOIN_TIMEOUT, asked).await.map_err(late)?.map_err(refused)?;
    let Some(status) = found.into_inner().node.and_then(|node| node.manager_status) else {
        return Ok(());
    };
    tracing::warn!("raft state missing, leaving raft group before rejoining");
    let node = RaftMember { raft_id: status.raft_id, ..Default::default() };
    let mut leader = RaftMembershipClient::new(connection.channel);
    let left = leader.leave(LeaveRequest { node: Some(node) });
    timeout(JOIN_TIMEOUT, left).await.map_err(late)?.map_err(refused)?;
    Ok(())
}

fn join_request(own_address: &str) -> Request<JoinRequest> {
    let mut request = Request::new(JoinRequest { addr: own_address.to_owned() });
    if let Ok(address) = AsciiMetadataValue::try_from(own_address) {
        request.metadata_mut().insert(ADDRESS, address);
    }

    request.metadata_mut().insert(FEATURES_KEY, AsciiMetadataValue::from_static(FEATURES));
    let release = AsciiMetadataValue::from_static(env!("CARGO_PKG_VERSION"));
    request.metadata_mut().insert(RELEASE_KEY, release);
    request
}

/// Tells one manager the current address of this member.
pub async fn update_address(
    manager: &str,
    own_address: &str,
    tls: Arc<ClientConfig>,
) -> Result<JoinedMember, Error> {
    request_join(manager, join_request(own_address), tls).await
}

async fn request_join(
    manager: &str,
    request: Request<JoinRequest>,
    tls: Arc<ClientConfig>,
) -> Result<JoinedMember, Error> {
    let connection = dial(manager, ExpectedPeer::Manager, tls).await?;
    let mut leader = RaftMembershipClient::new(connection.channel);
    let answered = leader.join(request);
    let late = |_| Error::Timeout { address: manager.to_owned() };
    let answer = timeout(JOIN_TIMEOUT, answered).await.map_err(late)?;
    let answer = answer.map_err(|status| Error::refused(manager, &status))?.into_inner();
    Ok(JoinedMember::from_response(answer))
}
