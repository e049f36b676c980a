//! `docker.swarmkit.v1.Watch`: streams the changes of each transaction that this manager has applied.

use std::{
    convert::Infallible,
    future::ready,
    task::{Context, Poll},
};

use actors_runtime::supervision::Recipient;
use actors_security::access::logic::visibility::select_for_operator;
use actors_state::{
    raft::ReadCommitted,
    store::Store,
    watch::{self, EncodedWatchMessage, Error},
};
use futures_util::{
    Stream, StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use protocol::{
    error_code::ErrorCode,
    wire::{WatchMessage, WatchRequest, watch_server},
};
use tonic::{
    Request, Response, Status,
    body::Body,
    server::{Grpc, NamedService},
};
use tonic_prost::ProstCodec;
use tower::{Service, service_fn};

use super::{
    REQUEST_BYTES_MAX, ShutdownSignal,
    access::{operator_role, reach},
    audit::WatchesCluster,
    status::stopping,
    streams::ResponseStream,
};

/// The metadata key for the oldest version that a client can resume from, in the error for an older
/// one. The text of the error is SwarmKit's.
const OLDEST_VERSION: &str = "swarm-oldest-version";

/// Streams changes, whether or not this manager leads.
#[derive(Clone)]
pub struct Watch {
    store: Store,
    log: Recipient<ReadCommitted>,
    /// Resolves when the daemon ends. Watches have no other end.
    pub(super) end: ShutdownSignal,
}

impl Watch {
    /// Reads new changes from `store` and earlier ones from `log`. All streams end with `end`.
    pub fn new(store: Store, log: Recipient<ReadCommitted>, end: ShutdownSignal) -> Self {
        Self { store, log, end }
    }

    fn start(&self, request: &Request<WatchRequest>) -> Result<watch::Watch, Status> {
        watch::Watch::start(&self.store, self.log.clone(), request.get_ref()).map_err(status)
    }

    /// `first` confirms that the client will receive all changes after its version.
    fn respond<M: Send + 'static>(
        &self,
        request: &WatchRequest,
        first: M,
        changes: impl Stream<Item = Result<M, Status>> + Send + 'static,
    ) -> Response<ResponseStream<M>> {
        let messages = stream::iter([Ok(first)]).chain(changes).take_until(self.end.clone());
        let mut response = Response::new(messages.chain(stream::iter([Err(stopping())])).boxed());

        // The cluster object has the join tokens, so the audit log records such a watch.
        if request.entries.iter().any(|entry| entry.kind == "cluster") {
            response.extensions_mut().insert(WatchesCluster);
        }
        response
    }

    fn watch_encoded(
        &self,
        request: &Request<WatchRequest>,
    ) -> Result<Response<ResponseStream<EncodedWatchMessage>>, Status> {
        let watch = self.start(request)?;
        let first =
            EncodedWatchMessage { events: Vec::new(), version: watch.first_message().version };
        let changes = stream::try_unfold(watch, |mut watch| async move {
            Ok(Some((watch.next_encoded().await.map_err(status)?, watch)))
        });
        Ok(self.respond(request.get_ref(), first, changes))
    }
}

impl NamedService for Watch {
    const NAME: &'static str = watch_server::SERVICE_NAME;
}

/// Serves the only method. The messages of operators depend on their roles, so they cannot be encoded beforehand.
impl Service<http::Request<Body>> for Watch {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let watch = self.clone();
        if operator_role(request.extensions()).is_some() {
            let server = watch_server::WatchServer::new(watch);
            return server.max_decoding_message_size(REQUEST_BYTES_MAX).call(request);
        }
        let method = service_fn(move |request| ready(watch.watch_encoded(&request)));
        let mut server =
            Grpc::new(ProstCodec::default()).max_decoding_message_size(REQUEST_BYTES_MAX);
        Box::pin(async move { Ok(server.server_streaming(method, request).await) })
    }
}

#[tonic::async_trait]
impl watch_server::Watch for Watch {
    type WatchStream = BoxStream<'static, Result<WatchMessage, Status>>;

    async fn watch(
        &self,
        request: Request<WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let role = operator_role(request.extensions());
        let watch = self.start(&request)?;
        let first = watch.first_message();
        let caller = request.extensions().get().cloned();
        let store = self.store.clone();
        let select = move |mut message| {
            if let Some(role) = role {
                select_for_operator(&mut message, role);
            }
            if let Some(reach) = reach(&store.view(), caller.as_ref()) {
                reach.narrow_events(&mut message);
            }
            message
        };

        let changes = stream::try_unfold(watch, async |mut watch: watch::Watch| {
            Ok(Some((watch.next().await.map_err(status)?, watch)))
        });
        let changes = changes.map_ok(select);
        Ok(self.respond(request.get_ref(), first, changes))
    }
}

fn status(error: Error) -> Status {
    let text = error.to_string();
    match error {
        Error::NoKind | Error::UnknownAction | Error::ConflictingFilters => {
            Status::invalid_argument(text)
        }
        Error::OutOfOrder => ErrorCode::VersionInFuture.add_to(Status::unknown(text)),
        Error::Compacted(oldest) => {
            let mut status = ErrorCode::VersionCompacted.add_to(Status::unknown(text));
            status.metadata_mut().insert(OLDEST_VERSION, oldest.into());
            status
        }
        Error::TooOld(_) => Status::aborted(text),
        Error::Stopped => Status::unavailable(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_for_a_compacted_version_names_the_oldest_one() {
        let status = status(Error::Compacted(42));
        let oldest = status.metadata().get(OLDEST_VERSION).and_then(|oldest| oldest.to_str().ok());
        assert_eq!(oldest, Some("42"));
        assert_eq!(status.message(), "requested index is unavailable due to compaction");
        assert_eq!(ErrorCode::of(&status), Some(ErrorCode::VersionCompacted));
    }

    #[test]
    fn error_for_a_future_version_has_a_code() {
        assert_eq!(ErrorCode::of(&status(Error::OutOfOrder)), Some(ErrorCode::VersionInFuture));
    }
}
