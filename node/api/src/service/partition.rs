//! `swarm.v1.Doubt`: reports a suspected partition to operators, and lets them confirm the loss of its nodes.

use actors_sessions::dispatcher::ConfirmNodeLoss;
use protocol::swarm::{
    EndDoubtRequest, EndDoubtResponse, GetDoubtRequest, GetDoubtResponse, doubt_server,
};
use tonic::{Request, Response, Status};

use super::Dispatcher;

#[tonic::async_trait]
impl doubt_server::Doubt for Dispatcher {
    async fn get_doubt(
        &self,
        _: Request<GetDoubtRequest>,
    ) -> Result<Response<GetDoubtResponse>, Status> {
        self.dispatcher()?;
        let partition = self.handle.partition_status();
        let response = partition.map(|partition| GetDoubtResponse {
            since: Some(partition.since),
            ready_nodes: partition.ready as u64,
            present_nodes: partition.responding as u64,
        });
        Ok(Response::new(response.unwrap_or_default()))
    }

    async fn end_doubt(
        &self,
        _: Request<EndDoubtRequest>,
    ) -> Result<Response<EndDoubtResponse>, Status> {
        let ended = self.dispatcher()?.send(ConfirmNodeLoss).await;
        ended.map_err(|_| Status::aborted("dispatcher is stopped"))?;
        tracing::info!("node loss confirmed by operator, task replacement resumed");
        Ok(Response::new(EndDoubtResponse {}))
    }
}
