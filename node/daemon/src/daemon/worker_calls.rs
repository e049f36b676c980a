//! The calls that the Docker API of a worker makes to a manager, with the certificate of the worker.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};
use std::{pin::pin, time::Duration};

use node_api::service::GrpcCalls;
use node_transport::remote::{ConnectionKind, LeaderConnections, PersistentRemotes, error_chain};
use rustls::ClientConfig;
use tokio::time::timeout;
use tonic::{Code, Status, body::Body};
use tower::{ServiceExt, service_fn};

/// After this time without an answer, later calls go to another manager, because a frozen manager
/// keeps its connection. The slow call itself keeps waiting.
const SLOW_ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

struct WorkerClient {
    remotes: PersistentRemotes,
    connections: LeaderConnections,
    /// Selects the manager, and rises when that fails.
    failures: AtomicUsize,
}

pub(super) fn worker_calls(remotes: PersistentRemotes, tls: Arc<ClientConfig>) -> GrpcCalls {
    let connections = LeaderConnections::with_tls(tls);
    let client = Arc::new(WorkerClient { remotes, connections, failures: AtomicUsize::new(0) });
    GrpcCalls::new(service_fn(move |request| {
        let client = client.clone();
        async move { Ok(client.call(request).await.unwrap_or_else(Status::into_http)) }
    }))
}

impl WorkerClient {
    async fn call(&self, request: http::Request<Body>) -> Result<http::Response<Body>, Status> {
        let (addresses, mut reason) = (self.remotes.addresses(), "none is known".to_owned());
        let first = self.failures.load(Ordering::Relaxed);
        for turn in first..first + addresses.len() {
            let give_up = || self.failures.fetch_max(turn + 1, Ordering::Relaxed);
            let address = &addresses[turn % addresses.len()];
            match self.connections.get(address, ConnectionKind::Unary).await {
                Ok((channel, _)) => {
                    let mut answer = pin!(channel.oneshot(request));
                    let answer = match timeout(SLOW_ANSWER_TIMEOUT, &mut answer).await {
                        Ok(answer) => answer,
                        // The manager may be frozen. Later calls go to the next manager, while this
                        // call keeps waiting.
                        Err(_) => {
                            give_up();
                            answer.await
                        }
                    };

                    let status = answer.as_ref().map(|it| Status::from_header_map(it.headers()));
                    if status.map_or(true, |it| it.is_some_and(|it| it.code() == Code::Unavailable))
                    {
                        give_up();
                    }
                    return answer.map_err(|error| Status::unavailable(error_chain(&error)));
                }
                Err(error) => reason = error_chain(&error),
            }
            give_up();
        }
        Err(Status::unavailable(format!("no manager is reachable: {reason}")))
    }
}
