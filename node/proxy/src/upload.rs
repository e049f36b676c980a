//! The body of a request on its way to a task. The body records the client's progress for the
//! timeouts, and removes forwarding headers from the trailers.

use std::{
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tokio::sync::oneshot;

use crate::{client::HttpClient, logic::headers::remove_forwarding, traffic::GaugeUnit};

/// The body of a request, if it has one.
pub(crate) struct UploadBody(Option<Box<ClientUpload>>);

struct ClientUpload {
    body: Incoming,
    client: Arc<HttpClient>,
    /// Set while the client owes the next frame.
    waiting_for_client: Option<GaugeUnit>,
    _end: oneshot::Sender<()>,
}

impl UploadBody {
    pub(crate) const EMPTY: Self = Self(None);

    /// Wraps the body from a client. `end` is dropped with the body, when the upload is over.
    pub(crate) fn new(body: Incoming, client: Arc<HttpClient>, end: oneshot::Sender<()>) -> Self {
        Self(Some(Box::new(ClientUpload { body, client, waiting_for_client: None, _end: end })))
    }
}

impl Body for UploadBody {
    type Data = Bytes;
    type Error = hyper::Error;

    /// Passes on the next frame, and records the progress by which slow clients are recognized.
    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Some(upload) = &mut self.0 else { return Poll::Ready(None) };

        upload.waiting_for_client = Some(upload.client.waiting_bodies.add());
        let mut polled = ready!(Pin::new(&mut upload.body).poll_frame(cx));
        upload.waiting_for_client = None;

        if let Some(Ok(frame)) = &mut polled {
            if let Some(data) = frame.data_ref() {
                upload.client.body_bytes.fetch_add(data.len(), Relaxed);
            }
            // Some servers treat trailers as headers, so a client could forge `X-Forwarded-For`
            // here.
            if let Some(trailers) = frame.trailers_mut() {
                remove_forwarding(trailers);
            }
        }
        Poll::Ready(polled)
    }

    /// Tells hyper that nothing follows, so that a request without a body ends with its headers.
    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|upload| upload.body.is_end_stream())
    }

    /// Passes on the length of the client's body, or zero without a body. Otherwise hyper would
    /// take every length to be unknown.
    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |upload| upload.body.size_hint())
    }
}
