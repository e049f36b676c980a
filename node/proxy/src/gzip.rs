//! Compresses a body while it passes. Each part leaves as soon as it has arrived, so that a stream is not held back.

use std::{
    io::Write,
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use http_body::{Body, Frame};

use crate::{logic::compression::remove_integrity_checks, traffic::GaugeUnit};

/// How many responses are compressed at a time. Each needs about 300 KiB, and further ones pass as they are.
pub(crate) const ENCODERS_MAX: usize = 256;

/// A level that saves nearly as much as the default, in half the time.
const LEVEL: Compression = Compression::new(3);

const WRITES_TO_MEMORY: &str = "writing to memory does not fail";

pub(crate) struct GzipBody<B> {
    original: B,
    /// `None` after the end of the data.
    encoder: Option<GzEncoder<Vec<u8>>>,
    /// The trailers, which follow the last compressed bytes.
    trailers: Option<Frame<Bytes>>,
    _counted: GaugeUnit,
}

impl<B: Body<Data = Bytes> + Unpin> GzipBody<B> {
    pub(crate) fn new(original: B, counted: GaugeUnit) -> Box<Self> {
        let encoder = Some(GzEncoder::new(Vec::new(), LEVEL));
        Box::new(Self { original, encoder, trailers: None, _counted: counted })
    }

    /// Returns the next frame, as [`Body::poll_frame`] does.
    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let Some(encoder) = &mut self.encoder else {
            return Poll::Ready(self.trailers.take().map(Ok));
        };
        let frame = ready!(Pin::new(&mut self.original).poll_frame(cx)).transpose()?;

        let data = frame.as_ref().and_then(Frame::data_ref);
        if let Some(data) = data {
            encoder.write_all(data).and_then(|()| encoder.flush()).expect(WRITES_TO_MEMORY);
        } else {
            encoder.try_finish().expect(WRITES_TO_MEMORY);
        }
        let compressed = mem::take(encoder.get_mut());

        if data.is_none() {
            self.encoder = None;
            self.trailers = frame;
            if let Some(trailers) = self.trailers.as_mut().and_then(Frame::trailers_mut) {
                remove_integrity_checks(trailers);
            }
        }
        Poll::Ready(Some(Ok(Frame::data(compressed.into()))))
    }
}
