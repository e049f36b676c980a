//! A request for the leader, buffered until the leader is known to have received it.

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Request, request};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use protocol::rpc::Rpc;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tonic::{Status, body::Body};

use super::super::{
    OPEN_BYTES_MAX, REQUEST_BYTES_MAX, first_message::PREFIX_BYTES, status::buffer_full,
};

/// How long a message may take to arrive. The largest one needs 400 KiB per second.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Memory for buffered messages. Nodes have room for 64 of the largest, and so have operators and the
/// control socket. Anonymous clients have a smaller limit of their own, for 200 of their largest, and
/// cannot use up that of nodes.
const NODES_BYTES_MAX: usize = 256 << 20;
const ANONYMOUS_BYTES_MAX: usize = 16 << 20;

/// A request that can be sent repeatedly, or once if it is a stream.
pub(super) struct BufferedRequest {
    head: request::Parts,
    /// Headers for the leader.
    headers: HeaderMap,
    content: RequestBody,
    /// The message's share of the memory limit, released on drop.
    _held: Option<OwnedSemaphorePermit>,
}

/// Memory limits for buffered messages, in bytes. Clones share them.
#[derive(Clone)]
pub(super) struct BufferLimits {
    /// For the control socket. Other callers cannot use it up.
    pub(super) own: Arc<Semaphore>,
    /// For nodes.
    pub(super) nodes: Arc<Semaphore>,
    /// For operators.
    pub(super) operators: Arc<Semaphore>,
    /// For anonymous clients.
    pub(super) anonymous: Arc<Semaphore>,
}

impl Default for BufferLimits {
    fn default() -> Self {
        let semaphore = |bytes| Arc::new(Semaphore::new(bytes));
        let (own, nodes) = (semaphore(NODES_BYTES_MAX), semaphore(NODES_BYTES_MAX));
        Self {
            own,
            nodes,
            operators: semaphore(NODES_BYTES_MAX),
            anonymous: semaphore(ANONYMOUS_BYTES_MAX),
        }
    }
}

enum RequestBody {
    /// The complete message.
    Whole(Bytes),
    /// A stream, or none once it has been sent.
    Stream(Option<Body>),
}

impl BufferedRequest {
    /// Reads the message of a request into memory. A client stream is not buffered.
    pub(super) async fn read(
        rpc: &Rpc,
        headers: HeaderMap,
        request: Request<Body>,
        limit: &Arc<Semaphore>,
    ) -> Result<Self, Status> {
        let (head, body) = request.into_parts();
        if rpc.client_streaming {
            return Ok(Self {
                head,
                headers,
                content: RequestBody::Stream(Some(body)),
                _held: None,
            });
        }
        let bytes_max = if rpc.allows_anonymous { OPEN_BYTES_MAX } else { REQUEST_BYTES_MAX };
        let late = |_| {
            let text =
                format!("the request was not sent within {} seconds", READ_TIMEOUT.as_secs());
            Err(Status::deadline_exceeded(text))
        };
        let message = timeout(READ_TIMEOUT, message(body, bytes_max, limit)).await;
        let (bytes, held) = message.unwrap_or_else(late)?;
        Ok(Self { head, headers, content: RequestBody::Whole(bytes), _held: Some(held) })
    }

    /// Whether the request can still be sent.
    pub(super) fn is_whole(&self) -> bool {
        match &self.content {
            RequestBody::Whole(_) => true,
            RequestBody::Stream(body) => body.is_some(),
        }
    }

    /// Returns the request for the leader, or none for a stream that has been sent.
    pub(super) fn copy(&mut self) -> Option<Request<Body>> {
        let body = self.content.take()?;
        let mut request = Request::new(body);
        *request.method_mut() = self.head.method.clone();
        *request.uri_mut() = self.head.uri.clone();
        *request.headers_mut() = self.head.headers.clone();
        request.headers_mut().extend(self.headers.clone());
        Some(request)
    }

    /// Returns the original request for this manager to answer, or none for a stream that has been sent.
    pub(super) fn take_local(&mut self) -> Option<Request<Body>> {
        let body = self.content.take()?;
        Some(Request::from_parts(self.head.clone(), body))
    }
}

impl RequestBody {
    fn take(&mut self) -> Option<Body> {
        match self {
            Self::Whole(bytes) => Some(Body::new(Full::new(bytes.clone()))),
            Self::Stream(body) => body.take(),
        }
    }
}

/// Reads a message and acquires memory from `limit` as it grows.
async fn message(
    body: Body,
    bytes_max: usize,
    limit: &Arc<Semaphore>,
) -> Result<(Bytes, OwnedSemaphorePermit), Status> {
    let take = |bytes: usize| {
        let bytes = u32::try_from(bytes).expect("a message is smaller");
        Arc::clone(limit).try_acquire_many_owned(bytes).map_err(|_| buffer_full())
    };
    let mut body = Limited::new(body, bytes_max + PREFIX_BYTES);
    let (mut message, mut held) = (BytesMut::new(), take(0)?);
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| {
            if error.is::<LengthLimitError>() {
                let text = format!("the request has more than {bytes_max} bytes");
                return Status::out_of_range(text);
            }
            Status::cancelled("the request was not sent to its end")
        })?;
        if let Ok(data) = frame.into_data() {
            held.merge(take(data.len())?);
            message.extend_from_slice(&data);
        }
    }
    Ok((message.freeze(), held))
}

#[cfg(test)]
mod tests {
    use protocol::rpc;
    use tonic::Code;

    use super::*;

    async fn packed(bytes: usize, limit: &Arc<Semaphore>) -> Result<BufferedRequest, Code> {
        let rpc = rpc::find("/docker.swarmkit.v1.Control/CreateService").expect("a method");
        let request = Request::new(Body::new(Full::new(Bytes::from(vec![0; bytes]))));
        let packed = BufferedRequest::read(rpc, HeaderMap::new(), request, limit).await;
        packed.map_err(|status| status.code())
    }

    #[tokio::test]
    async fn buffered_requests_share_one_memory_limit() {
        let limit = Arc::new(Semaphore::new(20));
        let first = packed(12, &limit).await.expect("there is room");
        assert_eq!(packed(12, &limit).await.err(), Some(Code::Unavailable));
        assert!(packed(8, &limit).await.is_ok(), "what is refused holds nothing");
        drop(first);
        assert!(packed(20, &limit).await.is_ok(), "what is gone holds nothing");
    }
}
