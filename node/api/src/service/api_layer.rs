//! The layer that every call passes before a service answers it. It identifies the caller, forwards
//! leader-only calls to the leader, and checks the access of all others.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use actors_state::raft::NotLeader;
use futures_util::{FutureExt, future::BoxFuture};
use http::{Request, Response};
use http_body_util::BodyExt;
use node_transport::socket::{ControlClient, OpenCall};
use protocol::rpc;
use tonic::{body::Body, service::Routes};
use tower::{Layer, Service, ServiceExt, util::BoxCloneSyncService};

use super::{
    access::Access,
    proxy::{Proxy, ProxyOutcome},
    status::not_leader,
    status_limit::limit_status,
};

/// Something that answers gRPC calls.
pub type GrpcCalls = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// The layer around all services of one listener.
#[derive(Clone)]
pub struct ApiLayer(Arc<ApiState>);

struct ApiState {
    access: Access,
    proxy: Option<Proxy>,
}

impl ApiLayer {
    /// Checks calls with `access`. Without a proxy this manager answers all calls, even if it does not lead.
    pub fn new(access: Access, proxy: Option<Proxy>) -> Self {
        Self(Arc::new(ApiState { access, proxy }))
    }

    /// Returns `routes` behind this layer, for a listener or for callers in this process.
    pub fn around(&self, routes: Routes) -> GrpcCalls {
        GrpcCalls::new(self.layer(routes.prepare()))
    }
}

impl ApiState {
    /// Answers a call with `services`, or returns the answer of the leader. The leader checks the
    /// access of forwarded calls, because other managers may be behind.
    async fn answer<S>(
        &self,
        mut services: S,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, S::Error>
    where
        S: Service<Request<Body>, Response = Response<Body>>,
    {
        let arrival = match self.access.identify(&mut request) {
            Ok(arrival) => arrival,
            Err(status) => return Ok(status.into_http()),
        };
        let proxy = self.proxy.as_ref().filter(|_| arrival.rpc.is_leader_only);
        let mut outcome = match proxy {
            Some(proxy) => proxy.forward(&self.access, &arrival, request).await,
            None => ProxyOutcome::Local(request, None),
        };
        loop {
            let (mut request, kept) = match outcome {
                ProxyOutcome::Local(request, kept) => (request, kept),
                ProxyOutcome::Answered(response) => return Ok(response),
            };
            if let Err(status) = self.access.authorize(&arrival, &mut request) {
                return Ok(status.into_http());
            }
            // The first leader of a cluster writes the cluster object after its election. Until it
            // is committed, calls that can be retried wait as they do for a leader.
            let response = if kept.is_some() && (self.access.view)().default_cluster().is_none() {
                not_leader(NotLeader).into_http()
            } else {
                services.ready().await?;
                services.call(request).await?
            };
            let (Some(proxy), Some(kept)) = (proxy, kept) else { return Ok(response) };
            outcome = match proxy.retry(&arrival, kept, response).await {
                Ok(outcome) => outcome,
                Err(response) => return Ok(response),
            };
        }
    }
}

impl<S> Layer<S> for ApiLayer {
    type Service = ApiService<S>;

    fn layer(&self, services: S) -> ApiService<S> {
        ApiService { front: self.clone(), services }
    }
}

/// Services inside an [`ApiLayer`].
#[derive(Clone)]
pub struct ApiService<S> {
    front: ApiLayer,
    services: S,
}

impl<S> Service<Request<Body>> for ApiService<S>
where
    S: Service<Request<Body>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.services.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        // The clone may not be ready; the service that was polled is.
        let clone = self.services.clone();
        let services = std::mem::replace(&mut self.services, clone);
        let front = self.front.clone();
        let client = request.extensions().get::<ControlClient>();
        let call = client.map(|client| client.begin_call(is_stream(request.uri().path())));
        async move {
            let answer = front.0.answer(services, request).await?;
            let answer = limit_status(answer);
            Ok(match call {
                Some(call) => keep_open(call, answer),
                None => answer,
            })
        }
        .boxed()
    }
}

fn is_stream(path: &str) -> bool {
    rpc::find(path).is_some_and(|rpc| rpc.client_streaming || rpc.server_streaming)
}

/// Counts a call as open until its response has ended.
fn keep_open(call: OpenCall, answer: Response<Body>) -> Response<Body> {
    answer.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let _ = &call;
            frame
        }))
    })
}
