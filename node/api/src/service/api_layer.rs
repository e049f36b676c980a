//! The layer that every call passes before a service answers it. It identifies the caller, refuses the changes of an old
//! `swarmctl`, forwards leader-only calls to the leader, checks the access of all others, filters what viewers read, and
//! writes the audit log.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use actors_security::access::logic::visibility::ResponseFilter;
use actors_state::raft::NotLeader;
use futures_util::{
    FutureExt,
    future::{BoxFuture, OptionFuture},
};
use http::{Request, Response};
use http_body_util::BodyExt;
use node_os::audit::{AuditClient, AuditLog};
use node_transport::{remote::peer::Peer, socket::ControlClient};
use protocol::rpc::{self, Rpc};
use tonic::{Code, body::Body, service::Routes};
use tower::{Layer, Service, ServiceExt, util::BoxCloneSyncService};

use super::{
    access::{Access, IncomingCall, operator_role},
    audit::{
        CallRecord, WatchesCluster, code_of, is_audited, is_watch, local_client, reveals_tokens,
    },
    operators::{InnerServices, restrict},
    proxy::{Proxy, ProxyOutcome},
    status::not_leader,
    status_limit::limit_status,
    visible_responses,
};
use crate::metrics::latency;

/// Something that answers gRPC calls.
pub type GrpcCalls = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// The layer around all services of one listener.
#[derive(Clone)]
pub struct ApiLayer(Arc<ApiState>);

struct ApiState {
    access: Access,
    proxy: Option<Proxy>,
    audit: AuditLog,
}

impl ApiLayer {
    /// Checks calls with `access`. Without a proxy this manager answers all calls, even if it does not lead.
    pub fn new(access: Access, proxy: Option<Proxy>) -> Self {
        Self::with_audit(access, proxy, AuditLog::default())
    }

    /// The same with an audit log.
    pub fn with_audit(access: Access, proxy: Option<Proxy>, audit: AuditLog) -> Self {
        Self(Arc::new(ApiState { access, proxy, audit }))
    }

    /// Returns `routes` behind this layer, for a listener or for callers in this process.
    pub fn around(&self, routes: Routes) -> GrpcCalls {
        GrpcCalls::new(self.layer(routes.prepare()))
    }
}

/// The audit line of a call that has not been answered yet.
#[expect(clippy::large_enum_variant, reason = "each call has only one, in its own future")]
enum PendingLine {
    /// The line is written in any case.
    Begun(CallRecord),
    /// The response decides whether the call of this client gets a line.
    Deferred(AuditClient),
}

impl ApiState {
    /// Identifies, answers and records a call.
    async fn serve<S>(
        &self,
        services: S,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, S::Error>
    where
        S: InnerServices,
    {
        let arrival = match self.access.identify(&mut request) {
            Ok(arrival) => arrival,
            Err(status) => return Ok(status.into_http()),
        };
        let line = self.begin_line(&arrival, &mut request);

        let timer = latency::time_call(arrival.rpc);
        let mut response = self.answer(services, &arrival, request).await?;
        drop(timer);

        if let Some(line) = line {
            self.finish_line(line, &arrival, &mut response);
        }
        Ok(response)
    }

    /// Begins the audit line of a call, or returns `None` if the call is not audited. For watches
    /// and anonymous clients, the response decides whether a line is written: these calls are so
    /// frequent that they would push other lines out of the log.
    fn begin_line(
        &self,
        arrival: &IncomingCall,
        request: &mut Request<Body>,
    ) -> Option<PendingLine> {
        if !is_audited(arrival.rpc) && !reveals_tokens(arrival, request) {
            return None;
        }

        let view = (self.access.view)();
        let client =
            arrival.remote_client(&view, &self.access.own).unwrap_or_else(|| local_client(request));
        let is_identified = arrival.is_own() || client.node.is_some() || client.operator.is_some();
        if !is_identified || is_watch(arrival.rpc) {
            return Some(PendingLine::Deferred(client));
        }

        Some(PendingLine::Begun(CallRecord::begin(&self.audit, client, arrival.rpc, view, request)))
    }

    /// Writes the audit line of a call that has been answered. A deferred line is written in two
    /// cases: for a watch of the cluster object, which has the join tokens, and for an anonymous
    /// call that has succeeded, which means that a node has joined.
    fn finish_line(
        &self,
        line: PendingLine,
        arrival: &IncomingCall,
        response: &mut Response<Body>,
    ) {
        let client = match line {
            PendingLine::Begun(record) => return record.finish(response),
            PendingLine::Deferred(client) => client,
        };

        let needs_line = if is_watch(arrival.rpc) {
            response.extensions().get::<WatchesCluster>().is_some()
        } else {
            code_of(response) == Code::Ok
        };
        if needs_line {
            // The request is gone by now, so the line names no object.
            let no_request = &mut Request::default();
            CallRecord::begin(&self.audit, client, arrival.rpc, Default::default(), no_request)
                .finish(response);
        }
    }

    /// Answers a call with `services`, or returns the answer of the leader. The leader checks the
    /// access of forwarded calls, because other managers may be behind.
    async fn answer<S>(
        &self,
        mut services: S,
        arrival: &IncomingCall,
        request: Request<Body>,
    ) -> Result<Response<Body>, S::Error>
    where
        S: InnerServices,
    {
        if let Err(status) = self.access.check_client(arrival, request.headers()) {
            return Ok(status.into_http());
        }

        let proxy = self.proxy.as_ref().filter(|_| arrival.rpc.is_leader_only);
        let mut outcome = match proxy {
            Some(proxy) => proxy.forward(&self.access, arrival, request).await,
            None => ProxyOutcome::Local(request, None),
        };
        loop {
            let (mut request, kept) = match outcome {
                ProxyOutcome::Local(request, kept) => (request, kept),
                ProxyOutcome::Answered(response) => return Ok(response),
            };
            if let Err(status) = self.access.authorize(arrival, &mut request) {
                return Ok(status.into_http());
            }
            let request = match restrict(&self.access, arrival.rpc, services.clone(), request).await
            {
                Ok(request) => request,
                Err(status) => return Ok(status.into_http()),
            };
            // The first leader of a cluster writes the cluster object after its election. Until it
            // is committed, calls that can be retried wait as they do for a leader.
            let response = if kept.is_some() && (self.access.view)().default_cluster().is_none() {
                not_leader(NotLeader).into_http()
            } else {
                call_service(&mut services, arrival.rpc, request).await?
            };
            let (Some(proxy), Some(kept)) = (proxy, kept) else { return Ok(response) };
            outcome = match proxy.retry(arrival, kept, response).await {
                Ok(outcome) => outcome,
                Err(response) => return Ok(response),
            };
        }
    }
}

/// Returns the response of a service to an authorized request, as its caller may read it.
async fn call_service<S>(
    services: &mut S,
    rpc: &'static Rpc,
    request: Request<Body>,
) -> Result<Response<Body>, S::Error>
where
    S: Service<Request<Body>, Response = Response<Body>>,
{
    let filter = ResponseFilter::of(rpc, operator_role(request.extensions()));
    services.ready().await?;
    let response = services.call(request).await?;

    Ok(match filter {
        Some(filter) => visible_responses::filtered(rpc, filter, response),
        None => response,
    })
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
    S: InnerServices,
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
        let operator = request.extensions().get::<Peer>().and_then(|peer| peer.operator.as_ref());
        let turn = OptionFuture::from(operator.map(|it| it.calls.clone().acquire_owned()));
        async move {
            let turn = turn.await;
            let answer = limit_status(front.0.serve(services, request).await?);
            Ok(if call.is_some() || turn.is_some() {
                keep_open((call, turn), answer)
            } else {
                answer
            })
        }
        .boxed()
    }
}

fn is_stream(path: &str) -> bool {
    rpc::find(path).is_some_and(|rpc| rpc.client_streaming || rpc.server_streaming)
}

/// Counts a call as open until its response has ended.
fn keep_open(call: impl Send + 'static, answer: Response<Body>) -> Response<Body> {
    answer.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let _ = &call;
            frame
        }))
    })
}
