//! The calls of the gRPC services `CA` and `NodeCA`: see `docs/internals/design/ca.md`.

use std::{net::Ipv4Addr, sync::Arc};

use actors_state::{
    api::{Caller, Error},
    store::{Transaction, View},
};
use protocol::{
    id::NodeId,
    objects::{Cluster, Node},
    public_address::is_public,
    wire::{
        self, Certificate, GetRootCaCertificateResponse, GetUnlockKeyResponse, IssuanceStatus,
        IssueNodeCertificateRequest, IssueNodeCertificateResponse, JoinTokens,
        NodeCertificateStatusRequest, NodeCertificateStatusResponse, NodeRole, NodeSpec, Version,
        issuance_status::State, node_spec::Membership,
    },
};
use rand::Rng;
use subtle::ConstantTimeEq;

use super::is_final;

/// The subsystem of the unlock keys for managers.
pub const MANAGER_KEYS: &str = "swarm-manager";

/// The largest signing request. One for a large RSA key has two kilobytes.
const CSR_BYTES_MAX: usize = 64 << 10;

/// How many random IDs are tried for a new node. The first is practically always free.
const DRAWS_MAX: usize = 4;

/// Returns the root certificates that nodes trust.
pub fn root(view: &View) -> Result<GetRootCaCertificateResponse, Error> {
    let cluster = view.default_cluster().ok_or_else(no_cluster)?;
    Ok(GetRootCaCertificateResponse { certificate: cluster.root_ca.ca_cert.clone() })
}

/// Returns the unlock key of managers, which is empty while autolock is off.
pub fn unlock_key(view: &View) -> Result<GetUnlockKeyResponse, Error> {
    let cluster = view.default_cluster().ok_or_else(no_cluster)?;
    let is_locked =
        cluster.spec.encryption_config.as_ref().is_some_and(|config| config.auto_lock_managers);
    let mut keys = cluster.rest.unlock_keys.iter().filter(|_| is_locked);
    let key = keys.find(|key| key.subsystem == MANAGER_KEYS);
    Ok(GetUnlockKeyResponse {
        unlock_key: key.map(|key| key.key.clone()).unwrap_or_default(),
        version: Some(Version { index: cluster.meta.version }),
    })
}

/// Records a certificate request: a renewal for a known node, or the first certificate for a new one with a
/// join token.
pub fn issue(
    tx: &mut Transaction,
    caller: &Caller,
    request: &IssueNodeCertificateRequest,
    random: &mut impl Rng,
) -> Result<IssueNodeCertificateResponse, Error> {
    if request.csr.is_empty() {
        // SwarmKit's text.
        return Err(Error::InvalidArgument("InvalidArgument".to_owned()));
    }
    let bytes = request.csr.len();
    if bytes > CSR_BYTES_MAX {
        let text =
            format!("the signing request has {bytes} bytes, and at most {CSR_BYTES_MAX} are taken");
        return Err(Error::InvalidArgument(text));
    }
    match caller.node() {
        Some(id) => renew(tx, id, request),
        None => join(tx, request, random),
    }
}

fn renew(
    tx: &mut Transaction,
    id: &NodeId,
    request: &IssueNodeCertificateRequest,
) -> Result<IssueNodeCertificateResponse, Error> {
    let Some(node) = tx.node(id) else {
        let text = format!("node {id} not found when attempting to renew certificate");
        return Err(Error::NotFound(text));
    };
    let certificate = asked(id, node.role, request, State::Renew).into();
    let node = Node { certificate, ..(**node).clone() };
    let node_membership = node.spec.membership;
    tx.update(node)?;
    Ok(IssueNodeCertificateResponse { node_id: id.to_string(), node_membership })
}

fn join(
    tx: &mut Transaction,
    request: &IssueNodeCertificateRequest,
    random: &mut impl Rng,
) -> Result<IssueNodeCertificateResponse, Error> {
    let cluster = tx.default_cluster().ok_or_else(no_cluster)?;
    let tokens = cluster.root_ca.join_tokens.as_ref();
    let role = tokens.and_then(|tokens| role_of(tokens, &request.token)).ok_or_else(|| {
        let text = "A valid join token is necessary to join this cluster";
        Error::InvalidArgument(text.to_owned())
    })?;
    let (vxlanudp_port, role) = (cluster.rest.vxlanudp_port, i32::from(role));
    // A node whose response was lost repeats its request. It must not become a second node.
    let same = |node: &&Arc<Node>| node.certificate.csr == request.csr && node.role == role;
    if let Some(node) = tx.nodes().find(same) {
        let (id, node_membership) = (node.id.to_string(), node.spec.membership);
        return Ok(IssueNodeCertificateResponse { node_id: id, node_membership });
    }
    check_data_path(tx, cluster, &request.data_path_addr)?;

    let mut ids = (0..DRAWS_MAX).map(|_| NodeId::random(random));
    let id = ids.find(|id| tx.node(id).is_none()).ok_or_else(|| {
        Error::Internal("the generator of ids draws what is taken, again and again".to_owned())
    })?;
    let node_membership = Membership::Accepted.into();
    tx.create(Node::from(wire::Node {
        id: id.to_string(),
        spec: Some(NodeSpec {
            desired_role: role,
            membership: node_membership,
            availability: request.availability,
            ..Default::default()
        }),
        certificate: Some(asked(&id, role, request, State::Pending)),
        role,
        vxlanudp_port,
        ..Default::default()
    }))?;
    Ok(IssueNodeCertificateResponse { node_id: id.to_string(), node_membership })
}

/// Refuses the node that would be the first to send the plain traffic of containers over the internet, unless an admin
/// has turned encryption off. Docker engines name no address, and are admitted.
fn check_data_path(view: &View, cluster: &Cluster, address: &str) -> Result<(), Error> {
    let Ok(address) = address.parse::<Ipv4Addr>() else { return Ok(()) };

    let is_decided = cluster.spec.encrypt_networks.is_some();
    let has_public_node = || view.nodes().any(|node| node.public_data_path().is_some());
    if !is_public(address) || is_decided || has_public_node() {
        return Ok(());
    }

    Err(Error::FailedPrecondition(format!(
        "the data path address {address} is public, and the cluster does not encrypt its networks: \
         run `swarmctl cluster update --encrypt-networks` on a manager, or join with a private \
         address as --data-path-addr. To accept plain traffic over the internet, run \
         `swarmctl cluster update --encrypt-networks=false`"
    )))
}

fn asked(
    id: &NodeId,
    role: i32,
    request: &IssueNodeCertificateRequest,
    state: State,
) -> Certificate {
    Certificate {
        role,
        csr: request.csr.clone(),
        status: Some(IssuanceStatus { state: state.into(), ..Default::default() }),
        cn: id.to_string(),
        ..Default::default()
    }
}

/// Returns the role that a join token grants.
fn role_of(tokens: &JoinTokens, token: &str) -> Option<NodeRole> {
    let (is_manager, is_worker) =
        (is_same_token(&tokens.manager, token), is_same_token(&tokens.worker, token));
    match (is_manager, is_worker) {
        (true, _) => Some(NodeRole::Manager),
        (false, true) => Some(NodeRole::Worker),
        (false, false) => None,
    }
}

/// Compares two tokens in a time that reveals only whether their lengths are equal. An empty token never
/// matches.
fn is_same_token(own: &str, other: &str) -> bool {
    !own.is_empty() && bool::from(own.as_bytes().ct_eq(other.as_bytes()))
}

/// Returns the result of a node's request, or why it has to wait; `None` while there is neither.
pub fn status(
    view: &View,
    request: &NodeCertificateStatusRequest,
) -> Result<Option<NodeCertificateStatusResponse>, Error> {
    if request.node_id.is_empty() {
        return Err(Error::InvalidArgument("InvalidArgument".to_owned()));
    }
    let node = view.node(&request.node_id.as_str().into());
    let node = node.ok_or_else(|| Error::NotFound("NotFound".to_owned()))?;
    let certificate = &node.certificate;
    let is_delayed = certificate.status.as_ref().is_some_and(|status| !status.err.is_empty());
    Ok((is_final(certificate) || is_delayed).then(|| NodeCertificateStatusResponse {
        status: certificate.status.clone(),
        certificate: Some((**certificate).clone()),
    }))
}

fn no_cluster() -> Error {
    Error::Internal("the cluster has no settings yet".to_owned())
}
