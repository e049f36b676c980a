//! Identifies the caller of every RPC and authorizes the call, for every method and every listener.

pub mod credentials;
pub mod deployer;
pub mod operator;
pub mod projects;
mod revocation;
mod schema;
mod viewer;
pub mod visibility;

use actors_state::store::View;
use prost_types::Timestamp;
use protocol::{
    id::{ClusterId, NodeId},
    operator::OperatorRole,
    rpc::{Role, Rpc},
    wire::NodeRole,
};
use thiserror::Error;

use self::revocation::{is_demoted, is_manager, is_outdated, is_removed};
pub use self::{revocation::may_stay_connected, viewer::may_view};
use crate::ca::logic::{Subject, Validity, has_expired, organizational_unit, role_of};
pub use actors_state::api::Caller;

/// How long a certificate can be renewed after it has expired: a year of 365 days.
pub const RENEWABLE_SECONDS: i64 = 365 * 24 * 60 * 60;

/// The services that raft requires. A member that is behind must accept the messages of a manager
/// that brings it up to date. If the certificates of most managers have expired, they could
/// otherwise not elect the leader that renews them.
const RAFT_SERVICES: [&str; 3] =
    ["/docker.swarmkit.v1.Raft/", "/swarm.v1.Replication/", "/docker.swarmkit.v1.Health/"];

/// Allowed with any certificate or none: a node that does not trust the cluster yet begins with it.
const ROOT: &str = "/docker.swarmkit.v1.CA/GetRootCACertificate";

/// The listener on which a call has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApiListener {
    /// The control socket, which is for the owner of this node.
    Socket,
    /// The port for other nodes.
    Network,
}

/// A client certificate that the root of this cluster has signed. It may have expired.
#[derive(Clone, Copy, Debug)]
pub struct PeerCertificate<'a> {
    /// The identity in the certificate.
    pub subject: &'a Subject,
    /// The period in which it is valid.
    pub window: Validity,
    /// Whether it was not valid yet when the connection was made. This is not checked again for
    /// each call: heartbeats would fail on all connections at once when a clock is set back.
    pub is_early: bool,
}

impl PeerCertificate<'_> {
    /// Whether it is valid, so that its owner has all permissions of its role.
    fn is_valid(&self, now: &Timestamp) -> bool {
        !self.is_early && !has_expired(self.window, now)
    }
}

/// The caller of a forwarded call, as the forwarding manager names it. All values are blank if the
/// caller has no certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForwardedIdentity {
    /// The node ID, or the ID of the resource of an operator.
    pub common_name: String,
    /// The cluster ID.
    pub organization: String,
    /// The roles of the node.
    pub units: Vec<String>,
}

/// A call with all information about its caller.
#[derive(Clone, Copy, Debug)]
pub struct RpcCall<'a> {
    /// The called method.
    pub rpc: &'a Rpc,
    /// The listener on which it has arrived.
    pub listener: ApiListener,
    /// The certificate that the peer has presented.
    pub certificate: Option<PeerCertificate<'a>>,
    /// The caller that the peer names instead of itself.
    pub forwarded: Option<&'a ForwardedIdentity>,
}

/// The state against which calls are checked.
#[derive(Clone, Copy)]
pub struct ClusterContext<'a> {
    /// The identity of this node.
    pub own: &'a Subject,
    /// The committed view.
    pub view: &'a View,
    /// The current time.
    pub now: &'a Timestamp,
}

/// Why a call is denied, in the words that SwarmKit's clients know.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AccessDenied {
    /// The caller is not authorized.
    #[error(
        "Permission denied: unauthorized peer role: rpc error: code = PermissionDenied desc = {0}"
    )]
    Peer(CertificateRejected),
    /// The peer is not authorized to forward the call.
    #[error(
        "Permission denied: unauthorized forwarder role: rpc error: code = PermissionDenied desc = \
         {0}"
    )]
    Forwarder(CertificateRejected),
    /// A manager forwards the call of a client without a certificate.
    #[error("Permission denied: missing information in forwarded request")]
    Blank,
    /// A manager forwards the call of a node without a required role.
    #[error("Permission denied: unauthorized forwarded role, expecting: {0}")]
    ForwardedRole(RequiredRoles),
    /// A manager forwards the call of a node of another cluster.
    #[error("Permission denied: organization mismatch, expecting: {0}")]
    ForwardedOrganization(ClusterId),
    /// The certificate has expired and permits only its renewal.
    #[error("Permission denied: the certificate of node {0} has expired and can only be renewed")]
    Expired(NodeId),
    /// The certificate is not valid yet and permits only its renewal.
    #[error(
        "Permission denied: the certificate of node {0} is not valid yet: it is good for its renewal \
         and nothing else; check the clocks of that node and of the managers"
    )]
    Early(NodeId),
    /// The certificate expired too long ago to be renewed.
    #[error(
        "Permission denied: the clock of this manager says {}, more than a year after the certificate \
         of node {node_id} expired: if that date is wrong, correct the clock; otherwise the node has \
         to join again, with a token",
        protocol::workload::utc(*now_seconds)
    )]
    Ended {
        /// The node with the certificate.
        node_id: NodeId,
        /// The time of the manager, which is the more likely cause.
        now_seconds: i64,
    },
    /// The store has no operator with the key of the caller.
    #[error(
        "Permission denied: this cluster has no operator with this key: it was removed, or belongs to \
         another cluster"
    )]
    UnknownOperator,
    /// The role of an operator is too low for the method.
    #[error("Permission denied: operator {name} is a {role}, and this needs the role {required}")]
    OperatorRole {
        /// The operator.
        name: String,
        /// Its role.
        role: OperatorRole,
        /// The lowest role that may call.
        required: OperatorRole,
    },
    /// An operator calls a method for nodes.
    #[error("Permission denied: only nodes may make this call, not operators")]
    ForNodes,
}

/// Why a certificate is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CertificateRejected {
    /// The caller has no certificate.
    #[error("no client certificates in request")]
    NoCertificate,
    /// The node was removed.
    #[error("Permission denied: node {0} was removed from swarm")]
    Removed(NodeId),
    /// The node is not in the store, which may be behind.
    #[error(
        "Permission denied: this manager does not know node {0}: a node that was removed joins again \
         with a token"
    )]
    Unknown(NodeId),
    /// The certificate belongs to another cluster.
    #[error("Permission denied: remote certificate not part of organization: {0}")]
    Organization(ClusterId),
    /// The certificate has none of the required roles.
    #[error("Permission denied: remote certificate not part of OUs: {0}")]
    Role(RequiredRoles),
    /// The certificate is a manager's, but its node is no longer a manager.
    #[error("Permission denied: node {0} is no longer a manager")]
    Demoted(NodeId),
    /// The call is for viewers, and the node is no manager and has no such task.
    #[error("Permission denied: node {0} has no task with the role viewer")]
    NoViewer(NodeId),
}

/// The required roles, formatted as in certificates and in the order of SwarmKit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequiredRoles(Vec<NodeRole>);

impl std::fmt::Display for RequiredRoles {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let units: Vec<_> = self.0.iter().map(|role| organizational_unit(*role)).collect();
        write!(formatter, "[{}]", units.join(" "))
    }
}

/// Returns the identity of the caller, or why the call is denied.
///
/// A method that allows anonymous clients treats a caller that it cannot authorize as anonymous. It
/// denies only some calls with a certificate that has expired or is not valid yet.
pub fn authorize(call: &RpcCall<'_>, cluster: ClusterContext<'_>) -> Result<Caller, AccessDenied> {
    match (call.listener, call.certificate) {
        (ApiListener::Network, Some(certificate))
            if call.forwarded.is_some() && !may_forward(certificate, cluster.own) =>
        {
            // A demoted manager may still forward calls. They must not count as its own: a
            // certificate in its name would be issued for the key of another node.
            let unfit = CertificateRejected::Role(RequiredRoles(vec![NodeRole::Manager]));
            if call.rpc.allows_anonymous {
                Ok(Caller::Anonymous)
            } else {
                Err(AccessDenied::Forwarder(unfit))
            }
        }
        (ApiListener::Socket, _) => Ok(Caller::LocalNode(cluster.own.node_id.clone())),
        (ApiListener::Network, Some(certificate)) if !certificate.is_valid(cluster.now) => {
            invalid(call, certificate, cluster)
        }
        (ApiListener::Network, certificate) => match known(call, certificate, cluster) {
            Err(_) if call.rpc.allows_anonymous => Ok(Caller::Anonymous),
            known => known,
        },
    }
}

/// Whether a certificate permits its owner to name other callers: it belongs to a manager of this cluster.
pub fn may_forward(certificate: PeerCertificate<'_>, own: &Subject) -> bool {
    let Subject { role, cluster_id, .. } = certificate.subject;
    *role == NodeRole::Manager && *cluster_id == own.cluster_id
}

/// Returns the caller that a follower names to the leader, which authorizes the call. `None` for a
/// client without a certificate.
///
/// The leader does not learn when a certificate is valid, so invalid ones are checked here. Clients
/// without a certificate are rejected here if the method requires one: no newer data could permit
/// the call, and a follower must not buffer it.
pub fn forwarded_subject<'a>(
    call: &RpcCall<'a>,
    cluster: ClusterContext<'_>,
) -> Result<Option<&'a Subject>, AccessDenied> {
    match call.certificate {
        Some(certificate) if !certificate.is_valid(cluster.now) => {
            let caller = invalid(call, certificate, cluster)?;
            Ok(caller.node().map(|_| certificate.subject))
        }
        None if call.listener == ApiListener::Network && !call.rpc.allows_anonymous => {
            Err(AccessDenied::Peer(CertificateRejected::NoCertificate))
        }
        // The leader does not learn when a certificate was created.
        Some(certificate)
            if !allowed(call.rpc).contains(&NodeRole::Worker)
                && is_outdated(certificate, cluster.view) =>
        {
            Err(AccessDenied::Peer(CertificateRejected::Demoted(
                certificate.subject.node_id.clone(),
            )))
        }
        certificate => Ok(certificate.map(|certificate| certificate.subject)),
    }
}

/// Authorizes a caller with a valid certificate or none.
fn known(
    call: &RpcCall<'_>,
    certificate: Option<PeerCertificate<'_>>,
    cluster: ClusterContext<'_>,
) -> Result<Caller, AccessDenied> {
    let certificate = certificate.ok_or(AccessDenied::Peer(CertificateRejected::NoCertificate))?;
    let (subject, allowed) = (certificate.subject, allowed(call.rpc));
    let Some(forwarded) = forwarded(call, certificate, cluster.own) else {
        check_certificate(call.rpc, PresentedIdentity::Itself(certificate), &allowed, cluster)
            .map_err(AccessDenied::Peer)?;
        return Ok(Caller::Node { id: subject.node_id.clone(), role: subject.role });
    };
    let passes_on = check_certificate(
        call.rpc,
        PresentedIdentity::Itself(certificate),
        &[NodeRole::Manager],
        cluster,
    );
    passes_on.map_err(AccessDenied::Forwarder)?;
    if forwarded.units == [protocol::operator::UNIT] {
        return operator::authorize_forwarded(call.rpc, forwarded, cluster);
    }
    let subject = check_forwarded(forwarded, &allowed, &cluster.own.cluster_id)?;
    // SwarmKit does not check whether the named node was removed.
    check_certificate(call.rpc, PresentedIdentity::Named(&subject), &allowed, cluster)
        .map_err(AccessDenied::Peer)?;
    Ok(Caller::Node { id: subject.node_id, role: subject.role })
}

/// Returns the caller that the peer names, if the peer is permitted to do so.
fn forwarded<'a>(
    call: &RpcCall<'a>,
    certificate: PeerCertificate<'_>,
    own: &Subject,
) -> Option<&'a ForwardedIdentity> {
    call.forwarded.filter(|_| may_forward(certificate, own))
}

/// Authorizes a caller whose certificate has expired or is not valid yet. It permits its renewal
/// and, if it is a manager's, the calls that elect the leader that renews it.
fn invalid(
    call: &RpcCall<'_>,
    certificate: PeerCertificate<'_>,
    cluster: ClusterContext<'_>,
) -> Result<Caller, AccessDenied> {
    let id = &certificate.subject.node_id;
    if call.rpc.path == ROOT {
        return Ok(Caller::Anonymous);
    }
    of_cluster(certificate.subject, &cluster.own.cluster_id).map_err(AccessDenied::Peer)?;
    // The store of a member that has just joined contains no nodes.
    let is_unknown = cluster.view.node(id).is_none() && cluster.view.default_cluster().is_some();
    if is_removed(id, cluster.view) {
        return Err(AccessDenied::Peer(CertificateRejected::Removed(id.clone())));
    }
    if is_unknown {
        return Err(AccessDenied::Peer(CertificateRejected::Unknown(id.clone())));
    }
    let ends_seconds = certificate.window.not_after_seconds;
    if cluster.now.seconds > ends_seconds.saturating_add(RENEWABLE_SECONDS) {
        return Err(AccessDenied::Ended { node_id: id.clone(), now_seconds: cluster.now.seconds });
    }
    let is_own_call = forwarded(call, certificate, cluster.own).is_none();
    if is_own_call && is_of_raft(call.rpc) && is_manager(certificate.subject, cluster.view) {
        return Ok(Caller::Node { id: id.clone(), role: NodeRole::Manager });
    }
    if is_own_call && call.rpc.allows_anonymous {
        return Ok(Caller::Expired(id.clone()));
    }
    let denied = if certificate.is_early { AccessDenied::Early } else { AccessDenied::Expired };
    Err(denied(id.clone()))
}

/// The identity that is checked.
#[derive(Clone, Copy)]
enum PresentedIdentity<'a> {
    /// The node that has presented this certificate.
    Itself(PeerCertificate<'a>),
    /// The node that a manager names. The creation time of its certificate is unknown.
    Named(&'a Subject),
}

/// Checks whether a node can call a method in one of these roles.
fn check_certificate(
    rpc: &Rpc,
    shown: PresentedIdentity<'_>,
    roles: &[NodeRole],
    cluster: ClusterContext<'_>,
) -> Result<(), CertificateRejected> {
    let (PresentedIdentity::Itself(PeerCertificate { subject, .. })
    | PresentedIdentity::Named(subject)) = shown;
    if is_removed(&subject.node_id, cluster.view) {
        return Err(CertificateRejected::Removed(subject.node_id.clone()));
    }
    of_cluster(subject, &cluster.own.cluster_id)?;
    if !roles.contains(&subject.role) {
        return Err(CertificateRejected::Role(RequiredRoles(roles.to_vec())));
    }
    let of_managers = !roles.contains(&NodeRole::Worker);
    if of_managers && has_been_demoted(rpc, shown, cluster.view) {
        return Err(CertificateRejected::Demoted(subject.node_id.clone()));
    }
    if rpc.path.starts_with(viewer::SERVICE) && !may_view(&subject.node_id, cluster.view) {
        return Err(CertificateRejected::NoViewer(subject.node_id.clone()));
    }
    Ok(())
}

/// Returns the node that a manager names, if it belongs to this cluster and has one of the roles.
fn check_forwarded(
    forwarded: &ForwardedIdentity,
    allowed: &[NodeRole],
    own: &ClusterId,
) -> Result<Subject, AccessDenied> {
    let ForwardedIdentity { common_name, organization, units } = forwarded;
    let is_blank = units.iter().all(String::is_empty);
    if common_name.is_empty() || organization.is_empty() || is_blank {
        return Err(AccessDenied::Blank);
    }
    let mut roles = units.iter().filter_map(|unit| role_of(unit));
    let Some(role) = roles.find(|role| allowed.contains(role)) else {
        return Err(AccessDenied::ForwardedRole(RequiredRoles(allowed.to_vec())));
    };
    if organization != own.as_str() {
        return Err(AccessDenied::ForwardedOrganization(own.clone()));
    }
    Ok(Subject { node_id: common_name.as_str().into(), role, cluster_id: own.clone() })
}

fn of_cluster(subject: &Subject, own: &ClusterId) -> Result<(), CertificateRejected> {
    let is_ours = subject.cluster_id == *own;
    if is_ours { Ok(()) } else { Err(CertificateRejected::Organization(own.clone())) }
}

/// Returns the roles that can call a method, workers first as in SwarmKit; both if it allows
/// anonymous clients.
fn allowed(rpc: &Rpc) -> Vec<NodeRole> {
    if rpc.allows_anonymous {
        return vec![NodeRole::Worker, NodeRole::Manager];
    }
    let role = |role: &Role| match role {
        Role::Manager => NodeRole::Manager,
        Role::Worker => NodeRole::Worker,
    };
    let mut roles: Vec<_> = rpc.roles.iter().map(role).collect();
    roles.sort_unstable();
    roles
}

/// Whether a certificate is a manager's, but its node is no longer a manager.
///
/// Raft accepts such certificates until their connections are closed. A member whose store is
/// behind could otherwise take a manager for a worker, reject its messages and stay behind
/// permanently; if the vote of that member is needed, no leader could be elected. A node that was
/// demoted and promoted again may still use its old certificate.
fn has_been_demoted(rpc: &Rpc, shown: PresentedIdentity<'_>, view: &View) -> bool {
    match shown {
        PresentedIdentity::Itself(_) if is_of_raft(rpc) => false,
        PresentedIdentity::Itself(certificate) => {
            is_demoted(certificate.subject, view) || is_outdated(certificate, view)
        }
        // Only the leader gets forwarded calls, and its store contains all nodes.
        PresentedIdentity::Named(subject) => {
            is_demoted(subject, view) || view.node(&subject.node_id).is_none()
        }
    }
}

/// Whether a method belongs to a service that raft requires.
fn is_of_raft(rpc: &Rpc) -> bool {
    RAFT_SERVICES.iter().any(|service| rpc.path.starts_with(service))
}
