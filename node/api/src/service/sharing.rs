//! `swarm.v1.Sharing`: lets projects use the objects of others.

use actors_security::access::logic::projects::change_sharing;
use actors_state::store::Transaction;
use protocol::swarm::{ChangeSharingRequest, ObjectSharing, sharing_server::Sharing};
use tonic::{Request, Response, Status};

use super::{Control, control::checked};

#[tonic::async_trait]
impl Sharing for Control {
    async fn change_sharing(
        &self,
        request: Request<ChangeSharingRequest>,
    ) -> Result<Response<ObjectSharing>, Status> {
        let request = request.into_inner();
        let question = ChangeSharingRequest {
            kind: request.kind,
            name: request.name.clone(),
            ..Default::default()
        };

        let view = self.write(move |tx| change_sharing(tx, &request).map(drop)).await?;
        checked(change_sharing(&mut Transaction::begin(&view), &question)).map(Response::new)
    }
}
