//! `swarm.v1.Ingress`: the routes of published ports, for agents. Only the leader answers. Agents also call it to
//! wake services that have scaled to zero.

use actors_sessions::ingress::{RouteBrokerHandle, RoutesInterrupted};
use futures_util::TryStreamExt;
use protocol::swarm::{
    ListenRoutesRequest, RouteUpdate, WakeRequest, WakeResponse, ingress_server,
};
use tonic::{Request, Response, Status};

use super::{
    ShutdownSignal,
    access::{LocalAddress, calling_node},
    streams::{ResponseStream, until_shutdown},
};

/// Passes calls to this manager's route broker, which runs only while the manager leads.
#[derive(Clone)]
pub struct IngressService {
    handle: RouteBrokerHandle,
    end: ShutdownSignal,
}

impl IngressService {
    /// Calls fail while `handle` has no route broker. All calls end with `end`.
    pub fn new(handle: RouteBrokerHandle, end: ShutdownSignal) -> Self {
        Self { handle, end }
    }
}

fn status(error: RoutesInterrupted) -> Status {
    Status::unavailable(error.to_string())
}

#[tonic::async_trait]
impl ingress_server::Ingress for IngressService {
    type ListenRoutesStream = ResponseStream<RouteUpdate>;

    /// Starts services that have scaled to zero. A node calls this when its proxy has a request for such a service.
    async fn wake(&self, request: Request<WakeRequest>) -> Result<Response<WakeResponse>, Status> {
        self.handle.wake(request.into_inner().service_ids).await.map_err(status)?;
        Ok(Response::new(WakeResponse {}))
    }

    async fn listen_routes(
        &self,
        request: Request<ListenRoutesRequest>,
    ) -> Result<Response<Self::ListenRoutesStream>, Status> {
        let here = request.extensions().get::<LocalAddress>();
        let leader_ip = here.map(|LocalAddress(here)| here.to_string()).unwrap_or_default();
        // `with_http` says that the calling node has an HTTP proxy, and so also needs the HTTP routes.
        let proxy_node =
            if request.get_ref().with_http { Some(calling_node(&request)?) } else { None };

        let updates = self.handle.listen(proxy_node).await.map_err(status)?;
        let updates =
            updates.map_ok(move |update| RouteUpdate { leader_ip: leader_ip.clone(), ..update });
        Ok(until_shutdown(updates.map_err(status), self.end.clone()))
    }
}
