//! The body of a response on its way to the client: a text of the proxy, or the body from a task,
//! whose bytes and failure are recorded.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;

use crate::{exchange::HttpExchange, gzip::GzipBody};

pub(crate) enum AnswerBody {
    /// The text of the proxy itself that remains to be sent.
    Own(Option<Bytes>),
    /// The body from a task. The exchange ends when the body is dropped.
    OfTask(Incoming, Box<HttpExchange>),
    Compressed(Box<GzipBody<Self>>),
}

impl Body for AnswerBody {
    type Data = Bytes;
    type Error = hyper::Error;

    /// Passes on the next frame, and records a task's frame in the exchange, which has the counters
    /// of the request.
    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let (body, exchange) = match self.get_mut() {
            Self::Own(text) => return Poll::Ready(text.take().map(Frame::data).map(Ok)),
            Self::OfTask(body, exchange) => (body, exchange),
            Self::Compressed(body) => return body.poll_frame(cx),
        };

        // The body counts as waiting for the client only from one frame to the next poll, so that a
        // slow task does not make the client look slow.
        exchange.waiting_for_client = None;
        let frame = ready!(Pin::new(body).poll_frame(cx));
        exchange.waiting_for_client = Some(exchange.client.waiting_bodies.add());

        match &frame {
            Some(Ok(frame)) => exchange.record_frame(frame),
            Some(Err(_)) => exchange.record_broken_body(),
            None => {}
        }
        Poll::Ready(frame)
    }

    /// Tells hyper that nothing follows, so that it ends the response without another poll.
    fn is_end_stream(&self) -> bool {
        match self {
            Self::Own(text) => text.is_none(),
            Self::OfTask(body, _) => body.is_end_stream(),
            Self::Compressed(_) => false,
        }
    }

    /// Reports the remaining length. With an exact length, hyper can send `Content-Length` instead
    /// of chunks.
    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Own(text) => SizeHint::with_exact(text.as_ref().map_or(0, Bytes::len) as u64),
            Self::OfTask(body, _) => body.size_hint(),
            Self::Compressed(_) => SizeHint::default(),
        }
    }
}
