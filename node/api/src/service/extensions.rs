//! `swarm.v1.Extensions`: lists extensions.

use actors_manager::control::logic::extension;
use protocol::{
    swarm::{ListExtensionsRequest, ListExtensionsResponse, extensions_server::Extensions},
    wire,
};
use tonic::{Request, Response, Status};

use super::{Control, listing::all};

#[tonic::async_trait]
impl Extensions for Control {
    async fn list(
        &self,
        request: Request<ListExtensionsRequest>,
    ) -> Result<Response<ListExtensionsResponse>, Status> {
        let view = self.read().await?;
        let found = extension::list(&view, &request.get_ref().names);
        let extensions = all(found, |found| wire::Extension::from(found), "extensions", "name")?;
        Ok(Response::new(ListExtensionsResponse { extensions }))
    }
}
