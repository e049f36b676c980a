//! Whether the node of a certificate was removed or demoted since, as far as the store of this
//! manager shows, and whether its connections may stay open.

use actors_state::store::View;
use prost_types::Timestamp;
use protocol::{id::NodeId, objects::Node, wire::NodeRole};

use super::PeerCertificate;
use crate::ca::logic::{Subject, has_expired, made_seconds};

/// The tolerance when the creation time of a certificate is compared with a time in the store: the
/// creation time is rounded to a minute, and the clocks of leaders differ a little.
const DATED_WITHIN_SECONDS: i64 = 60;

/// Whether a connection that was made with a certificate may stay open. `previous` is the time of
/// the last check.
///
/// The leader knows which nodes are managers; other managers may be behind. A certificate closes
/// its connection at the time when it expires, and not later: a connection that was made with an
/// expired certificate is for the calls that this still permits.
pub fn may_stay_connected(
    certificate: PeerCertificate<'_>,
    view: &View,
    leads: bool,
    [previous, now]: [&Timestamp; 2],
) -> bool {
    let PeerCertificate { subject, window, .. } = certificate;
    let has_just_ended = has_expired(window, now) && !has_expired(window, previous);
    let is_demoted = if leads { is_demoted(subject, view) } else { is_outlived(certificate, view) };
    !has_just_ended && !is_demoted && !is_removed(&subject.node_id, view)
}

/// Whether the certificate of a manager is outdated, as far as a manager that may be behind can
/// tell: the role and the desired role of its node are worker, and were written after the
/// certificate was created. A node that has become a manager since then has a newer certificate.
fn is_outlived(certificate: PeerCertificate<'_>, view: &View) -> bool {
    let PeerCertificate { subject, window, .. } = certificate;
    let made_seconds = made_seconds(window).saturating_add(DATED_WITHIN_SECONDS);
    let is_older =
        |node: &Node| node.meta.updated_at.is_some_and(|updated| updated.seconds > made_seconds);
    let node = view.node(&subject.node_id);
    is_demoted(subject, view) && node.is_some_and(|node| is_older(node))
}

/// Whether the certificate is a manager's, but the role and the desired role of its node are
/// worker. Only the leader's store is certainly up to date.
pub(super) fn is_demoted(subject: &Subject, view: &View) -> bool {
    let is_worker = |node: &Node| {
        node.role == i32::from(NodeRole::Worker) && node.spec.desired_role() == NodeRole::Worker
    };
    let node = view.node(&subject.node_id);
    subject.role == NodeRole::Manager && node.is_some_and(|node| is_worker(node))
}

/// Whether a certificate belongs to a manager, as far as this manager knows.
pub(super) fn is_manager(subject: &Subject, view: &View) -> bool {
    subject.role == NodeRole::Manager && !is_demoted(subject, view)
}

/// Whether a node is missing in a store that is newer than its certificate. It was removed, even if
/// the list of removed nodes no longer contains it. Every removal writes the cluster object.
pub(super) fn is_outdated(certificate: PeerCertificate<'_>, view: &View) -> bool {
    let PeerCertificate { subject, window, .. } = certificate;
    let made_seconds = made_seconds(window).saturating_add(DATED_WITHIN_SECONDS);
    let written = view.default_cluster().and_then(|cluster| cluster.meta.updated_at);
    let is_newer = written.is_some_and(|written| written.seconds > made_seconds);
    is_newer && view.node(&subject.node_id).is_none()
}

/// Whether the list of the last removed nodes contains a node.
pub(super) fn is_removed(id: &NodeId, view: &View) -> bool {
    let cluster = view.default_cluster();
    cluster.is_some_and(|cluster| cluster.rest.blacklisted_certificates.contains_key(id.as_str()))
}
