//! Passes each message of a response through the filter for its caller.

use actors_security::access::logic::visibility::ResponseFilter;
use bytes::{Buf, Bytes, BytesMut};
use http::{HeaderMap, Response};
use http_body::Frame;
use http_body_util::BodyExt;
use protocol::rpc::Rpc;
use tonic::{Status, body::Body};

use super::first_message::PREFIX_BYTES;

/// Returns a response of a service with only the allowed fields.
pub(super) fn filtered(
    rpc: &'static Rpc,
    filter: ResponseFilter,
    response: Response<Body>,
) -> Response<Body> {
    let mut messages = VisibleMessages { rpc, filter, pending: BytesMut::new() };

    let filter_frame = move |frame: Frame<Bytes>| match frame.into_data() {
        Ok(data) => messages.push(&data).map_or_else(|Unfilterable| failure(), Frame::data),
        Err(trailers) => trailers,
    };
    response.map(|body| Body::new(body.map_frame(filter_frame)))
}

/// The messages of one response, which frames may divide anywhere.
struct VisibleMessages {
    rpc: &'static Rpc,
    filter: ResponseFilter,
    /// The beginning of the next message. The services limit the size of their messages.
    pending: BytesMut,
}

/// A service has sent a compressed or malformed message, which is a bug.
#[derive(Debug)]
struct Unfilterable;

impl VisibleMessages {
    /// Adds the next data, and returns the visible parts of the messages that it completes.
    fn push(&mut self, data: &[u8]) -> Result<Bytes, Unfilterable> {
        self.pending.extend_from_slice(data);

        let mut visible = Vec::new();
        while let Some(message) = first_message(&self.pending)? {
            self.append_visible_part(message, &mut visible)?;

            let consumed = PREFIX_BYTES + message.len();
            self.pending.advance(consumed);
        }
        Ok(visible.into())
    }

    fn append_visible_part(&self, message: &[u8], out: &mut Vec<u8>) -> Result<(), Unfilterable> {
        out.extend([0; PREFIX_BYTES]);
        let start = out.len();
        self.filter.apply(self.rpc, message, out).map_err(|_| Unfilterable)?;

        let length = u32::try_from(out.len() - start).map_err(|_| Unfilterable)?.to_be_bytes();
        out[start - length.len()..start].copy_from_slice(&length);
        Ok(())
    }
}

/// Returns the first message of a body without its prefix, if it is complete.
fn first_message(body: &[u8]) -> Result<Option<&[u8]>, Unfilterable> {
    match body.split_first_chunk::<PREFIX_BYTES>() {
        None => Ok(None),
        Some(([0, length @ ..], rest)) => Ok(rest.get(..u32::from_be_bytes(*length) as usize)),
        Some(_compressed) => Err(Unfilterable),
    }
}

/// Returns the frame that ends a response in place of a message that cannot be filtered.
fn failure() -> Frame<Bytes> {
    let status = Status::internal("the response could not be filtered for the role of the caller");
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers).expect("the text is a valid header");

    Frame::trailers(trailers)
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use protocol::{rpc, wire};

    use super::*;

    fn messages() -> VisibleMessages {
        let rpc = rpc::find("/docker.swarmkit.v1.Control/GetConfig").unwrap();
        VisibleMessages { rpc, filter: ResponseFilter::ForViewer, pending: BytesMut::new() }
    }

    /// Returns a body with two configs that have this data.
    fn body_with(data: &'static str) -> Vec<u8> {
        let spec = Some(wire::ConfigSpec { data: data.into(), ..Default::default() });
        let config = Some(wire::Config { id: "c1".into(), spec, ..Default::default() });
        let message = wire::GetConfigResponse { config }.encode_to_vec();

        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        [&[0], &length[..], &message].concat().repeat(2)
    }

    #[test]
    fn each_message_is_filtered_however_the_body_is_divided() {
        let body = body_with("hunter2");

        for frame_bytes in 1..=body.len() {
            let mut messages = messages();
            let visible = body.chunks(frame_bytes).flat_map(|data| messages.push(data).unwrap());

            assert_eq!(Vec::from_iter(visible), body_with(""), "{frame_bytes}");
        }
    }

    #[test]
    fn compressed_message_is_not_passed_on() {
        let mut body = body_with("hunter2");
        body[0] = 1;

        messages().push(&body).unwrap_err();
    }
}
