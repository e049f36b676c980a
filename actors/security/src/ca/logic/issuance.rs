//! Writes the results of certificate requests.

use std::sync::Arc;

use actors_state::store::{self, Transaction};
use bytes::Bytes;
use protocol::{
    id::NodeId,
    objects::Node,
    wire::{Certificate, IssuanceStatus, NodeRole, issuance_status::State},
};

use super::{issuer::issuer_id, state};
use crate::ca::traits::Error;

/// What a signature was made for.
pub(crate) struct Issuance {
    pub(crate) node: NodeId,
    /// The request as it was read.
    pub(crate) request: Arc<Certificate>,
    /// The role of the node at that time. The request may contain an earlier role.
    pub(crate) role: NodeRole,
    /// The issuer at that time, and the certificates that follow its own.
    pub(crate) issuer_id: Bytes,
    pub(crate) chain: Vec<u8>,
}

/// Writes a result, unless the node has a newer request or another role since, or the cluster another issuer.
/// A request for which the signer is unavailable keeps its state, and shows the reason.
pub(crate) fn write(
    tx: &mut Transaction,
    Issuance { node, request, role, issuer_id: issuer, chain }: Issuance,
    outcome: Result<Bytes, Error>,
) -> Result<(), store::Error> {
    let is_unchanged = |found: &&Arc<Node>| {
        found.certificate == request
            && found.role == i32::from(role)
            && tx.default_cluster().is_some_and(|cluster| *issuer_id(&cluster.root_ca) == issuer)
    };
    let Some(found) = tx.node(&node).filter(is_unchanged) else { return Ok(()) };
    let (certificate, state, err) = match outcome {
        Ok(leaf) => ([&leaf[..], &chain].concat().into(), State::Issued, String::new()),
        Err(Error::Rejected(reason)) => (Bytes::new(), State::Failed, reason),
        Err(Error::Unavailable(reason)) => (Bytes::new(), state(&request), reason),
    };
    let status = Some(IssuanceStatus { state: state.into(), err });
    if status == request.status {
        return Ok(());
    }
    let certificate =
        Arc::new(Certificate { role: role.into(), certificate, status, ..(*request).clone() });
    let found = Node { certificate, ..(**found).clone() };
    tx.update(found)
}
