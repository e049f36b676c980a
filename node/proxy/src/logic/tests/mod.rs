//! Tables and properties of the proxy's decisions, with one file for each module.

mod caching;
mod compression;
mod hashes;
mod headers;
mod limits;
mod matching;
mod origin;
mod proxy_protocol;
mod restrictions;
mod rewriting;
mod selection;
mod timeouts;
mod visitors;
mod waiting;

use http::{HeaderMap, HeaderName, Request, request::Parts};
use proptest::prelude::*;

/// Parses headers in the notation of the tables: `name: value|name: value`.
fn header_map(text: &str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for line in text.split_terminator('|') {
        let (name, value) = line.split_once(": ").unwrap();
        headers.append(HeaderName::try_from(name).unwrap(), value.try_into().unwrap());
    }
    headers
}

/// Returns the head of a request of HTTP/1.1. `headers` is written as `name: value|name: value`.
fn request(method: &str, uri: &str, headers: &str) -> Parts {
    let (mut head, ()) = Request::builder().method(method).uri(uri).body(()).unwrap().into_parts();
    head.headers = header_map(headers);
    head
}

/// Generates headers with one name, whose values mix any bytes with the pieces that a parser looks for.
fn any_headers(
    name: &'static str,
    pieces: &'static [&'static str],
) -> impl Strategy<Value = HeaderMap> {
    let piece = prop_oneof![
        4 => prop::sample::select(pieces).prop_map(|piece| piece.as_bytes().to_vec()),
        1 => any::<u8>().prop_map(|byte| vec![byte]),
    ];
    let value = prop::collection::vec(piece, 0..12).prop_map(|pieces| pieces.concat());

    prop::collection::vec(value, 0..3).prop_map(move |values| {
        let valid = values.into_iter().flat_map(http::HeaderValue::try_from);
        valid.map(|value| (HeaderName::from_static(name), value)).collect()
    })
}
