//! Tables and properties of the proxy's decisions, with one file for each module.

mod headers;
mod limits;
mod matching;
mod rewriting;
mod selection;
mod timeouts;
mod waiting;

use http::{HeaderMap, HeaderName, Request, request::Parts};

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
