//! Decides which responses are compressed, and changes their headers.

use http::{
    HeaderMap, HeaderValue, StatusCode,
    header::{
        ACCEPT_ENCODING, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH,
        CONTENT_TYPE, ETAG, VARY,
    },
};

use super::headers::{has_token, tokens};

/// The size below which compression saves no packet.
const BODY_BYTES_MIN: u64 = 1024;

/// The types outside of `text/` that compress well. Streams, such as gRPC and lines of JSON, are not among them.
const OTHER_TEXT_TYPES: [&str; 6] = [
    "application/javascript",
    "application/json",
    "application/wasm",
    "application/xml",
    "font/otf",
    "font/ttf",
];

/// Returns whether a request lists gzip with a weight above zero.
pub(crate) fn accepts_gzip(request: &HeaderMap) -> bool {
    let mut codings = tokens(request, ACCEPT_ENCODING).flat_map(str::from_utf8);
    codings.any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        let is_wanted = weight.bytes().any(|digit| (b'1'..=b'9').contains(&digit));
        name.trim().eq_ignore_ascii_case("gzip") && is_wanted
    })
}

/// Returns whether a response is a whole text that the proxy may compress.
pub(crate) fn is_compressible(status: StatusCode, headers: &HeaderMap) -> bool {
    let text_of = |name| headers.get(name).and_then(|value| value.to_str().ok());

    let has_whole_body = status.as_u16() >= 200
        && ![StatusCode::NO_CONTENT, StatusCode::PARTIAL_CONTENT, StatusCode::NOT_MODIFIED]
            .contains(&status);
    let length: Option<u64> = text_of(CONTENT_LENGTH).and_then(|text| text.parse().ok());
    let is_small = length.is_some_and(|length| length < BODY_BYTES_MIN);
    let must_stay =
        headers.contains_key(CONTENT_ENCODING) || has_token(headers, CACHE_CONTROL, "no-transform");

    has_whole_body && !is_small && !must_stay && text_of(CONTENT_TYPE).is_some_and(is_text)
}

fn is_text(content_type: &str) -> bool {
    let name = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    match name.strip_prefix("text/") {
        Some(subtype) => subtype != "event-stream",
        None => {
            OTHER_TEXT_TYPES.contains(&&*name) || name.ends_with("+json") || name.ends_with("+xml")
        }
    }
}

/// Tells caches that other clients may get the response in another coding.
pub(crate) fn mark_as_negotiated(headers: &mut HeaderMap) {
    if !has_token(headers, VARY, "accept-encoding") {
        headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
    }
}

/// Announces gzip, and removes or weakens what describes the original bytes.
pub(crate) fn mark_as_compressed(headers: &mut HeaderMap) {
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.remove(CONTENT_LENGTH);
    headers.remove(ACCEPT_RANGES);

    if let Some(tag) = headers.get(ETAG)
        && !tag.as_bytes().starts_with(b"W/")
        && let Ok(weak_tag) = [b"W/", tag.as_bytes()].concat().try_into()
    {
        headers.insert(ETAG, weak_tag);
    }
}
