//! Writes the reports of agents about cluster volumes.

use actix::{Handler, Message, ResponseFuture};
use protocol::{
    id::{NodeId, VolumeId},
    wire,
};

use super::{Dispatcher, Error, logic::volume_set::record_unpublished};

/// Stores which volumes a node has unpublished. The response follows when that is committed.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), Error>")]
pub struct UpdateVolumeStatus {
    /// The node ID in the caller's certificate.
    pub node: NodeId,
    /// The request.
    pub request: wire::UpdateVolumeStatusRequest,
}

impl Handler<UpdateVolumeStatus> for Dispatcher {
    type Result = ResponseFuture<Result<(), Error>>;

    fn handle(&mut self, message: UpdateVolumeStatus, _: &mut Self::Context) -> Self::Result {
        let UpdateVolumeStatus { node, request } = message;
        let is_valid = self.registry.check(&node, &request.session_id.into());
        let store = self.store.clone();
        Box::pin(async move {
            is_valid?;
            for update in request.updates.into_iter().filter(|update| update.unpublished) {
                let (id, node) = (VolumeId::from(update.id), node.clone());
                if store.view().volume(&id).is_some() {
                    let written = store.transact(move |tx| record_unpublished(tx, &id, &node));
                    written.await.map_err(|_| Error::Stopped)?;
                }
            }
            Ok(())
        })
    }
}
