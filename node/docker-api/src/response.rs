//! The responses of this API's own endpoints.

use std::convert::Infallible;

use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http::{StatusCode, header::CONTENT_TYPE};
use serde_json::Value;

use crate::json::{self, Json};

pub(crate) const JSON: &str = "application/json";

/// The size from which a part of a list is sent.
const CHUNK_BYTES: usize = 64 << 10;

fn with_json(status: StatusCode, mut text: Vec<u8>) -> Response {
    text.push(b'\n');
    (status, [(CONTENT_TYPE, JSON)], text).into_response()
}

pub(crate) fn value(status: StatusCode, value: &Value) -> Response {
    with_json(status, value.to_string().into_bytes())
}

pub(crate) fn object(message: impl Json) -> Response {
    with_json(StatusCode::OK, json::write(message))
}

/// Converts the objects while the client reads them: the JSON of a list is many times its encoded size.
pub(crate) fn list(objects: impl Iterator<Item = impl Json> + Send + 'static) -> Response {
    let (mut objects, mut separator) = (Some(objects), &b"["[..]);
    let chunks = std::iter::from_fn(move || {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES + CHUNK_BYTES / 8);
        for mut object in objects.as_mut()? {
            chunk.extend_from_slice(std::mem::replace(&mut separator, b","));
            object.write(&mut chunk);
            if chunk.len() >= CHUNK_BYTES {
                return Some(chunk.into());
            }
        }
        objects = None;
        chunk.extend_from_slice(if separator == b"[" { b"[]\n" } else { b"]\n" });
        Some(chunk.into())
    });
    streamed(JSON, stream::iter(chunks), ())
}

/// Sends each part when it is ready. `guard` is dropped with the response.
pub(crate) fn streamed(
    content_type: &'static str,
    parts: impl Stream<Item = Bytes> + Send + 'static,
    guard: impl Send + 'static,
) -> Response {
    let parts = parts.map(move |part| {
        let _ = &guard;
        Ok::<_, Infallible>(part)
    });
    ([(CONTENT_TYPE, content_type)], Body::from_stream(parts)).into_response()
}
