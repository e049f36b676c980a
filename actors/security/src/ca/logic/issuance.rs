//! Writes the results of certificate requests.

use std::sync::Arc;

use actors_state::store::{Error, Transaction};
use bytes::Bytes;
use protocol::{
    id::NodeId,
    objects::Node,
    wire::{Certificate, IssuanceStatus, NodeRole, issuance_status::State},
};

/// The result of one certificate request.
pub(crate) struct IssuanceResult {
    pub(crate) node: NodeId,
    /// The request as it was read.
    pub(crate) request: Arc<Certificate>,
    /// The role of the node at that time. The request may contain an earlier role.
    pub(crate) role: NodeRole,
    pub(crate) outcome: Result<Bytes, String>,
}

/// Writes a result, unless the node has a newer request or another role since.
pub(crate) fn write(
    tx: &mut Transaction,
    IssuanceResult { node, request, role, outcome }: IssuanceResult,
) -> Result<(), Error> {
    let is_unchanged =
        |found: &&Arc<Node>| found.certificate == request && found.role == i32::from(role);
    let Some(found) = tx.node(&node).filter(is_unchanged) else { return Ok(()) };
    let (certificate, state, err) = match outcome {
        Ok(certificate) => (certificate, State::Issued, String::new()),
        Err(reason) => (Bytes::new(), State::Failed, reason),
    };
    let status = Some(IssuanceStatus { state: state.into(), err });
    let certificate =
        Arc::new(Certificate { role: role.into(), certificate, status, ..(*request).clone() });
    let found = Node { certificate, ..(**found).clone() };
    tx.update(found)
}
