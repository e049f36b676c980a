//! `swarm.v1.HttpRoutes`: lists routes with their certificates, problems and traffic, and renews a certificate on
//! request.

use std::sync::Arc;

use actors_manager::http::{listening_nodes, overview};
use actors_sessions::{ingress::logic::http::settings, node_calls::NodeCalls};
use protocol::swarm::{
    HttpOverview, ListHttpRoutesRequest, RenewHostRequest, RenewHostResponse,
    http_routes_server::HttpRoutes,
};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use super::{Control, access::reach, advisor::run_blocking, operator_turns::OperatorTurns};

/// How many calls ask the nodes at once.
const CALLS_MAX: usize = 8;

/// Serves the calls about HTTP routes. Clones share their limits.
#[derive(Clone)]
pub struct HttpRouteCalls {
    control: Control,
    node_calls: NodeCalls,
    calls: Arc<Semaphore>,
    turns: OperatorTurns,
}

impl HttpRouteCalls {
    /// Creates a service that asks the proxies of the nodes through `node_calls`.
    pub fn new(control: Control, node_calls: NodeCalls) -> Self {
        Self {
            control,
            node_calls,
            calls: Semaphore::new(CALLS_MAX).into(),
            turns: OperatorTurns::default(),
        }
    }
}

#[tonic::async_trait]
impl HttpRoutes for HttpRouteCalls {
    /// Lists the stored routes with what the proxies of the nodes report about them. Asking the
    /// nodes is expensive, so a call queues behind the other calls of its operator, and then for a
    /// place among all calls.
    async fn list_http_routes(
        &self,
        request: Request<ListHttpRoutesRequest>,
    ) -> Result<Response<HttpOverview>, Status> {
        let _own_turn = self.turns.take(request.extensions().get()).await?;
        let view = self.control.read().await?;
        let reach = reach(&view, request.extensions().get());
        let service_id = request.into_inner().service_id;
        let now = self.control.now().seconds;

        let has_routes = !overview::routed_services(&view, &service_id).is_empty();
        let proxies = if has_routes {
            let _turn = self.calls.acquire().await;
            self.node_calls.proxies(&view, listening_nodes(&view, &settings(&view))).await
        } else {
            Vec::new()
        };

        run_blocking(move || {
            let mut overview = overview::overview(&view, &service_id, &proxies, now);
            if let Some(reach) = reach {
                reach.narrow_routes(&mut overview);
            }
            Ok(overview)
        })
        .await
    }

    /// Has the leader request the certificate of a host now, without waiting for the next scheduled attempt.
    async fn renew_host(
        &self,
        request: Request<RenewHostRequest>,
    ) -> Result<Response<RenewHostResponse>, Status> {
        let host = request.into_inner().host;
        let now = self.control.now().seconds;
        self.control.write(move |transaction| overview::renew(transaction, &host, now)).await?;
        Ok(Response::new(RenewHostResponse {}))
    }
}
