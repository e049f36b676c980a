//! `swarm.v1.Networks`: overlay networks for agents, and their condition for clients. Only the leader
//! answers.

use actors_sessions::overlay::{Error, NetworkBrokerHandle};
use futures_util::TryStreamExt;
use protocol::swarm::{
    CheckNetworkRequest, CheckNetworkResponse, ListNetworkWarningsRequest,
    ListNetworkWarningsResponse, NetworkReport, NetworkUpdate, networks_server,
};
use tonic::{Request, Response, Status, Streaming};

use super::{
    ShutdownSignal,
    access::calling_node,
    streams::{ResponseStream, messages, until_shutdown},
};

/// Passes calls to this manager's network broker, which runs only while the manager leads.
#[derive(Clone)]
pub struct NetworkService {
    handle: NetworkBrokerHandle,
    end: ShutdownSignal,
}

impl NetworkService {
    /// Calls fail while `handle` has no network broker. All streams end with `end`.
    pub fn new(handle: NetworkBrokerHandle, end: ShutdownSignal) -> Self {
        Self { handle, end }
    }
}

fn status(error: Error) -> Status {
    let text = error.to_string();
    match error {
        Error::Interrupted => Status::unavailable(text),
        Error::UnknownNetwork(_) => Status::not_found(text),
        Error::NotCarried(_) => Status::failed_precondition(text),
        Error::CheckRunning | Error::TooManyMachines(..) => Status::resource_exhausted(text),
    }
}

#[tonic::async_trait]
impl networks_server::Networks for NetworkService {
    type ListenNetworksStream = ResponseStream<NetworkUpdate>;

    async fn listen_networks(
        &self,
        request: Request<Streaming<NetworkReport>>,
    ) -> Result<Response<Self::ListenNetworksStream>, Status> {
        let node = calling_node(&request)?;
        let updates = self.handle.listen(node, messages(request)).await.map_err(status)?;
        Ok(until_shutdown(updates.map_err(status), self.end.clone()))
    }

    async fn list_network_warnings(
        &self,
        request: Request<ListNetworkWarningsRequest>,
    ) -> Result<Response<ListNetworkWarningsResponse>, Status> {
        let warnings = self.handle.warnings(request.into_inner().service_id.into()).await;
        Ok(Response::new(ListNetworkWarningsResponse { warnings: warnings.map_err(status)? }))
    }

    async fn check_network(
        &self,
        request: Request<CheckNetworkRequest>,
    ) -> Result<Response<CheckNetworkResponse>, Status> {
        self.handle.check(request.into_inner().network_id).await.map(Response::new).map_err(status)
    }
}
