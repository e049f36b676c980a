//! `docker.swarmkit.v1.ResourceAllocator`: engines attach their own containers to networks.

use actors_manager::control::logic::attachment;
use protocol::random::os_random;
use protocol::{
    id::TaskId,
    wire::{
        AttachNetworkRequest, AttachNetworkResponse, DetachNetworkRequest, DetachNetworkResponse,
        resource_allocator_server::ResourceAllocator,
    },
};
use tonic::{Request, Response, Status};

use super::{Control, access::calling_node};

/// The largest encoded request: two IDs and a few addresses. Any worker can send one, and it is stored.
pub(super) const ATTACHMENT_BYTES_MAX: usize = 4 << 10;

#[tonic::async_trait]
impl ResourceAllocator for Control {
    async fn attach_network(
        &self,
        request: Request<AttachNetworkRequest>,
    ) -> Result<Response<AttachNetworkResponse>, Status> {
        let (node, now) = (calling_node(&request)?, self.now());
        let (id, request) = (TaskId::random(&mut os_random()), request.into_inner());
        let attachment_id = id.to_string();
        self.write(move |transaction| attachment::create(transaction, id, node, request, now))
            .await?;
        Ok(Response::new(AttachNetworkResponse { attachment_id }))
    }

    async fn detach_network(
        &self,
        request: Request<DetachNetworkRequest>,
    ) -> Result<Response<DetachNetworkResponse>, Status> {
        let node = calling_node(&request)?;
        let id = request.into_inner().attachment_id;
        self.write(move |transaction| attachment::remove(transaction, &id, &node)).await?;
        Ok(Response::new(DetachNetworkResponse {}))
    }
}
