//! The next step of a root rotation: which nodes are asked for a new certificate, and when the new root
//! replaces the old one. It follows from the store alone, so any leader continues.

use std::sync::Arc;

use actors_runtime::injected_bug;
use actors_state::store::{self, Transaction, View};
use prost_types::Timestamp;
use protocol::{
    id::NodeId,
    objects::{Cluster, Node},
    token::JoinToken,
    wire::{IssuanceStatus, JoinTokens, RootCa, issuance_status::State, node_status},
};
use rand::CryptoRng;

use super::state;
use crate::ca::traits::{CertificateInfo, Signer};

/// The most nodes that one step writes. Each of them renews its certificate and its session.
const NODES_PER_STEP_MAX: usize = 100;

/// How long a node may take to report a certificate that was issued. It is asked again afterwards.
const REPORT_SECONDS: u64 = 10;

/// How many earlier roots new certificates lead to. A TLS handshake verifies at most six intermediates.
const CROSS_SIGNED_ROOTS_MAX: usize = 4;

/// A node has several if rotations replace each other.
const OUTDATED_CERTIFICATES_MAX: usize = 4;

/// What a leader writes next.
#[derive(Debug, Default)]
pub(crate) struct RotationStep {
    nodes: Vec<Node>,
    /// The new root, if it replaces the old one now.
    completed: Option<CertificateInfo>,
}

impl RotationStep {
    /// Decides on a view. It also follows the nodes that an earlier rotation has excluded.
    pub(crate) fn of(view: &View, signer: &dyn Signer, now: &Timestamp) -> Self {
        let Some(root) = view.default_cluster().map(|it| &it.root_ca) else {
            return Self::default();
        };
        let rotation = root.root_rotation.as_ref();
        let takes_part = |node: &&Arc<Node>| match rotation {
            // Its first certificate will be one of the new root.
            Some(_) => state(&node.certificate) != State::Pending,
            None => !node.rest.outdated_certificates.is_empty(),
        };
        let mut nodes = view.nodes().filter(takes_part).peekable();
        if rotation.is_none() && nodes.peek().is_none() {
            return Self::default();
        }
        let wanted = rotation.map_or(&root.ca_cert, |next| &next.ca_cert);
        let Some(issuer) = signer.describe(wanted) else { return Self::default() };
        let (mut step, mut is_waiting) = (Self::default(), false);
        for node in nodes {
            // What a node reports alone may be from an earlier rotation to the same root.
            let is_issued = rotation.is_none_or(|next| {
                contains(&node.certificate.certificate, &next.cross_signed_ca_cert)
            });
            if is_issued && has_issuer(node, &issuer) {
                step.nodes.extend(without_outdated(node));
            } else {
                step.nodes.extend(asked_to_rotate(node, is_issued, now));
                is_waiting |= !(rotation.is_some_and(|next| next.exclude_down) && is_absent(node));
            }
            if step.nodes.len() == NODES_PER_STEP_MAX {
                break;
            }
        }
        let is_complete = !is_waiting && step.nodes.is_empty() || injected_bug!(RootReplacedEarly);
        Self { completed: (is_complete && rotation.is_some()).then_some(issuer), ..step }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.completed.is_none()
    }

    /// Writes the step into the transaction on which it was decided.
    pub(crate) fn write(
        self,
        tx: &mut Transaction,
        random: &mut impl CryptoRng,
    ) -> Result<(), store::Error> {
        self.nodes.into_iter().try_for_each(|node| tx.update(node))?;
        let Some((issuer, cluster)) = self.completed.zip(tx.default_cluster()) else {
            return Ok(());
        };
        let root_ca = Arc::new(completed(&cluster.root_ca, &issuer, cluster.rest.fips, random));
        let cluster = Cluster { root_ca, ..(**cluster).clone() };
        tx.update(cluster)
    }
}

/// Whether a manager accepts a certificate of a node although it does not trust its root. The cluster has issued
/// it to that node, so the key of an earlier root cannot forge it. `is_it` compares it with one in PEM.
pub fn is_outdated_certificate(view: &View, node: &NodeId, is_it: impl Fn(&[u8]) -> bool) -> bool {
    view.node(node).is_some_and(|node| node.rest.outdated_certificates.iter().any(|pem| is_it(pem)))
}

fn contains(whole: &[u8], part: &[u8]) -> bool {
    !part.is_empty() && whole.windows(part.len()).any(|window| window == part)
}

fn has_issuer(node: &Node, issuer: &CertificateInfo) -> bool {
    node.description.as_ref().and_then(|it| it.tls_info.as_ref()).is_some_and(|info| {
        info.cert_issuer_subject == issuer.subject
            && info.cert_issuer_public_key == issuer.public_key
    })
}

/// Whether a node is down, or has never connected.
fn is_absent(node: &Node) -> bool {
    node.status.state() == node_status::State::Down || node.description.is_none()
}

fn without_outdated(node: &Node) -> Option<Node> {
    (!node.rest.outdated_certificates.is_empty()).then(|| {
        let mut node = node.clone();
        Arc::make_mut(&mut node.rest).outdated_certificates.clear();
        node
    })
}

/// Returns the node in the state ROTATE, with a record of the certificate that it has. `None` if it is so
/// already, or if the node is renewing.
fn asked_to_rotate(node: &Node, is_issued: bool, now: &Timestamp) -> Option<Node> {
    let age = node.meta.updated_at.map_or(u64::MAX, |at| at.seconds.abs_diff(now.seconds));
    let (pem, outdated) = (&node.certificate.certificate, &node.rest.outdated_certificates);
    let needs_record = !is_issued
        && !pem.is_empty()
        && !outdated.contains(pem)
        && outdated.len() < OUTDATED_CERTIFICATES_MAX;
    let is_due = match state(&node.certificate) {
        State::Renew | State::Pending => false,
        State::Rotate => needs_record,
        State::Failed => age >= REPORT_SECONDS,
        State::Issued | State::Unknown => !is_issued || age >= REPORT_SECONDS,
    };
    is_due.then(|| {
        let mut node = node.clone();
        Arc::make_mut(&mut node.rest)
            .outdated_certificates
            .extend(needs_record.then(|| pem.clone()));
        let status = IssuanceStatus { state: State::Rotate.into(), ..Default::default() };
        Arc::make_mut(&mut node.certificate).status = Some(status);
        node
    })
}

/// Returns the root after its rotation. Join tokens contain its digest, so both are new.
fn completed(
    root: &RootCa,
    issuer: &CertificateInfo,
    is_fips: bool,
    random: &mut impl CryptoRng,
) -> RootCa {
    let next = root.root_rotation.clone().unwrap_or_default();
    let mut token = || {
        let mut token = JoinToken::generate(issuer.digest, random);
        token.fips = is_fips.then_some(true);
        token.to_string()
    };
    let earlier = root.cross_signed_roots.iter().take(CROSS_SIGNED_ROOTS_MAX - 1).cloned();
    RootCa {
        ca_key: next.ca_key,
        ca_cert: next.ca_cert,
        ca_cert_hash: issuer.digest.labelled(),
        join_tokens: Some(JoinTokens { worker: token(), manager: token() }),
        root_rotation: None,
        last_forced_rotation: root.last_forced_rotation,
        cross_signed_roots: [next.cross_signed_ca_cert].into_iter().chain(earlier).collect(),
    }
}
