//! The content and the validity of certificates: see `docs/internals/design/ca.md`.

pub mod calls;
pub(super) mod issuance;
pub(super) mod issuer;
pub(super) mod root_change;
pub mod rotation;

use std::time::Duration;

use actors_runtime::supervision::ExponentialBackoff;
use prost_types::Timestamp;
use protocol::{
    id::{ClusterId, NodeId},
    objects::Node,
    wire::{Certificate, IssuanceStatus, NodeRole, issuance_status::State, node_spec::Membership},
};
use rand::{Rng, RngExt};

/// The common name of root certificates. It is also a DNS name in every manager's certificate: joining nodes
/// use it as the server name before they know any manager.
pub const AUTHORITY_NAME: &str = "swarm-ca";

/// The validity of node certificates if the cluster's spec contains none: ninety days.
pub const NODE_EXPIRY_DEFAULT: Duration = Duration::from_secs(2160 * 60 * 60);

/// The shortest validity that a cluster can set. SwarmKit's limit is an hour. A stored value below it counts
/// as unset.
pub const NODE_EXPIRY_MIN: Duration = Duration::from_secs(30 * 60);

/// How long a root certificate is valid: twenty years of 365 days.
const ROOT_EXPIRY_SECONDS: i64 = 630_720_000;

/// How far a new root certificate is dated back, for machines whose clocks are behind.
const ROOT_BACKDATE_SECONDS: i64 = 5 * 60;

/// How far a new node certificate is dated back, for machines whose clocks are behind. Its validity still
/// counts from the time of signing.
pub const NODE_BACKDATE_SECONDS: i64 = 60 * 60;

/// The time in which a certificate is valid, in whole seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// The first valid moment, in seconds since 1970.
    pub not_before_seconds: i64,
    /// The last valid moment, in seconds since 1970.
    pub not_after_seconds: i64,
}

/// The subject of a node certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    /// The node ID: the common name.
    pub node_id: NodeId,
    /// The node's role: the organizational unit.
    pub role: NodeRole,
    /// The cluster ID: the organization.
    pub cluster_id: ClusterId,
}

/// Returns the organizational unit of a role in certificates.
pub fn organizational_unit(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Worker => "swarm-worker",
        NodeRole::Manager => "swarm-manager",
    }
}

/// Returns the role of an organizational unit in certificates.
pub fn role_of(spelling: &str) -> Option<NodeRole> {
    [NodeRole::Worker, NodeRole::Manager]
        .into_iter()
        .find(|role| organizational_unit(*role) == spelling)
}

/// Returns the DNS names of a node certificate.
pub fn host_names(subject: &Subject) -> Vec<&str> {
    let mut names = vec![organizational_unit(subject.role), subject.node_id.as_str()];
    if subject.role == NodeRole::Manager {
        names.push(AUTHORITY_NAME);
    }
    names
}

/// Returns the validity of a root certificate that is made now.
pub fn root_window(now: &Timestamp) -> Validity {
    let not_before_seconds = nearest_minute(now) - ROOT_BACKDATE_SECONDS;
    Validity { not_before_seconds, not_after_seconds: not_before_seconds + ROOT_EXPIRY_SECONDS }
}

/// Returns the validity of a node certificate that is signed now and ends after `expiry`.
///
/// It is never dated back by more than `expiry`. Otherwise more than half of the validity would be over at
/// the start, and the node would renew every new certificate at once.
pub fn node_window(now: &Timestamp, expiry: Duration) -> Validity {
    let expiry_seconds = i64::try_from(expiry.as_secs()).unwrap_or(ROOT_EXPIRY_SECONDS);
    let expiry_seconds = expiry_seconds.min(ROOT_EXPIRY_SECONDS);
    let made_seconds = nearest_minute(now);
    Validity {
        not_before_seconds: made_seconds - expiry_seconds.min(NODE_BACKDATE_SECONDS),
        not_after_seconds: made_seconds.saturating_add(expiry_seconds),
    }
}

/// Returns when a node certificate was signed, to within half a minute: the inverse of [`node_window`].
pub(crate) fn made_seconds(window: Validity) -> i64 {
    let Validity { not_before_seconds, not_after_seconds } = window;
    let seconds = not_after_seconds.saturating_sub(not_before_seconds);
    not_before_seconds.saturating_add(NODE_BACKDATE_SECONDS.min(seconds / 2))
}

/// Returns the validity of node certificates: the configured one, or the default if there is none or if it is
/// below [`NODE_EXPIRY_MIN`].
pub fn node_expiry(configured: Option<&prost_types::Duration>) -> Duration {
    configured
        .and_then(|configured| Duration::try_from(*configured).ok())
        .filter(|expiry| *expiry >= NODE_EXPIRY_MIN)
        .unwrap_or(NODE_EXPIRY_DEFAULT)
}

/// Returns whether a certificate has expired.
pub fn has_expired(window: Validity, now: &Timestamp) -> bool {
    now.seconds > window.not_after_seconds
}

/// Returns whether a certificate is not valid yet: the clock of the issuer was ahead, or this one is behind.
pub fn is_early(window: Validity, now: &Timestamp) -> bool {
    now.seconds < window.not_before_seconds
}

/// Returns for how many more seconds a certificate is valid; negative if it is not valid now.
pub fn valid_seconds(window: Validity, now: &Timestamp) -> i64 {
    if is_early(window, now) { -1 } else { window.not_after_seconds.saturating_sub(now.seconds) }
}

fn nearest_minute(moment: &Timestamp) -> i64 {
    (moment.seconds + 30).div_euclid(60) * 60
}

/// Whether the state of a request is final.
pub fn is_final(certificate: &Certificate) -> bool {
    match state(certificate) {
        State::Unknown | State::Renew | State::Pending => false,
        State::Issued | State::Failed | State::Rotate => true,
    }
}

/// Whether a node waits for a certificate and may get one.
pub fn is_due(node: &Node) -> bool {
    match state(&node.certificate) {
        State::Renew => true,
        State::Pending => node.spec.membership() == Membership::Accepted,
        State::Unknown | State::Issued | State::Failed | State::Rotate => false,
    }
}

pub(crate) fn state(certificate: &Certificate) -> State {
    certificate.status.as_ref().map(IssuanceStatus::state).unwrap_or_default()
}

/// Returns when to renew a certificate, in seconds since 1970: a random whole number of minutes after its
/// start, between half and four fifths of its validity.
pub fn renewal_seconds(window: Validity, random: &mut impl Rng) -> i64 {
    let Validity { not_before_seconds, not_after_seconds } = window;
    let minutes = not_after_seconds.saturating_sub(not_before_seconds) / 60;
    let (from, to) = (minutes / 2, minutes * 4 / 5);
    let minute = if from < to { random.random_range(from..to) } else { from };
    not_before_seconds.saturating_add(minute.saturating_mul(60))
}

/// The longest delay before a failed renewal is tried again.
const BACKOFF_MAX: Duration = Duration::from_secs(60 * 60);
/// The first increase of the limit of this delay. Every failure doubles the increase.
const BACKOFF_STEP: Duration = Duration::from_secs(5);
/// The longest delay while the renewal is urgent: the certificate has expired, or the node has another role
/// than the certificate says.
const BACKOFF_URGENT_MAX: Duration = Duration::from_secs(20);

/// Returns the delay after a number of consecutive `failures` to renew a certificate that is valid for
/// `left_seconds` more. The delay is a random time below a limit that doubles with every failure, but not
/// longer than the certificate is valid, and short if a certificate for another role `is_awaited`.
pub fn renewal_backoff(
    failures: u32,
    left_seconds: i64,
    is_awaited: bool,
    random: &mut impl Rng,
) -> Duration {
    let bound =
        BACKOFF_STEP + ExponentialBackoff { first: BACKOFF_STEP, max: BACKOFF_MAX }.delay(failures);
    let left = Duration::from_secs(u64::try_from(left_seconds).unwrap_or_default());
    let max = match is_awaited {
        true => BACKOFF_URGENT_MAX,
        false => left.clamp(BACKOFF_URGENT_MAX, BACKOFF_MAX),
    };
    random.random_range(Duration::ZERO..bound.min(max))
}
