//! `docker.swarmkit.v1.Watch`: streams the changes of each transaction that this manager has applied.

use actors_manager::control::logic::viewer::redact_changes;
use actors_runtime::supervision::Recipient;
use actors_state::{
    raft::ReadCommitted,
    store::Store,
    watch::{self, Error},
};
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use protocol::{
    error_code::ErrorCode,
    wire::{WatchMessage, WatchRequest, watch_server},
};
use tonic::{Request, Response, Status};

use super::{ShutdownSignal, access::operator_role, status::stopping};

/// The metadata key for the oldest version that a client can resume from, in the error for an older
/// one. The text of the error is SwarmKit's.
const OLDEST_VERSION: &str = "swarm-oldest-version";

/// Streams changes, whether or not this manager leads.
#[derive(Clone)]
pub struct Watch {
    store: Store,
    log: Recipient<ReadCommitted>,
    /// Resolves when the daemon ends. Watches have no other end.
    end: ShutdownSignal,
}

impl Watch {
    /// Reads new changes from `store` and earlier ones from `log`. All streams end with `end`.
    pub fn new(store: Store, log: Recipient<ReadCommitted>, end: ShutdownSignal) -> Self {
        Self { store, log, end }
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
        let watch = watch::Watch::start(&self.store, self.log.clone(), request.get_ref());
        let watch = watch.map_err(status)?;
        // It confirms that the client will receive all changes after its version.
        let first = watch.first_message();
        let ready = stream::once(async { Ok(first) });
        let changes = stream::unfold(Some(watch), move |watch| async move {
            let mut watch = watch?;
            match watch.next().await {
                Ok(mut message) => {
                    role.into_iter().for_each(|role| redact_changes(&mut message, role));
                    Some((Ok(message), Some(watch)))
                }
                Err(error) => Some((Err(status(error)), None)),
            }
        });
        let stopping = async { Err(stopping()) };
        let stream = ready.chain(changes).take_until(self.end.clone());
        Ok(Response::new(stream.chain(stream::once(stopping)).boxed()))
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
