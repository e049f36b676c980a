//! Decides which responses are compressed, and changes their headers.

use http::{
    HeaderMap, HeaderValue, Method, StatusCode,
    header::{
        ACCEPT_ENCODING, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH,
        CONTENT_TYPE, ETAG, IF_NONE_MATCH, TRAILER, VARY,
    },
    request::Parts,
};

use super::{
    entity_tags,
    headers::{has_token, join, tokens},
};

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

/// The fields with which a client checks that it has got the original bytes.
const INTEGRITY_FIELDS: [&str; 5] =
    ["content-digest", "repr-digest", "digest", "content-md5", "signature"];

/// What a request on a route with `compress` says about the coding of its response.
pub(crate) struct CodingRequest {
    takes_gzip: bool,
    wants_body: bool,
    /// The entity tags of the responses that the client has stored.
    stored_tags: Vec<Vec<u8>>,
}

/// How the body of a response leaves the proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyCoding {
    Gzip,
    Unchanged,
}

impl CodingRequest {
    pub(crate) fn read(head: &Parts) -> Self {
        Self {
            takes_gzip: accepts_gzip(&head.headers) && !forbids_changes(&head.headers),
            wants_body: head.method != Method::HEAD,
            stored_tags: tokens(&head.headers, IF_NONE_MATCH).map(<[u8]>::to_vec).collect(),
        }
    }

    /// Gives the conditions of a request the entity tags that the task knows.
    pub(crate) fn restore_tags(&self, head: &mut Parts) {
        entity_tags::restore_in_request(head, self.takes_gzip);
    }

    /// Lets the response pass uncompressed, whatever the client takes.
    pub(crate) fn decline(&mut self) {
        self.takes_gzip = false;
    }

    /// Chooses the coding of a response, and gives it the headers for that. Those for HEAD are the same as for GET.
    pub(crate) fn negotiate(&self, status: StatusCode, headers: &mut HeaderMap) -> BodyCoding {
        if status == StatusCode::NOT_MODIFIED {
            self.describe_stored_response(headers);
            return BodyCoding::Unchanged;
        }
        if status == StatusCode::PARTIAL_CONTENT && is_compressible(StatusCode::OK, headers) {
            mark_as_negotiated(headers);
        }
        if !is_compressible(status, headers) {
            return BodyCoding::Unchanged;
        }

        mark_as_negotiated(headers);
        if !self.takes_gzip {
            return BodyCoding::Unchanged;
        }

        mark_as_compressed(headers);
        if self.wants_body { BodyCoding::Gzip } else { BodyCoding::Unchanged }
    }

    /// The headers of a 304 replace those of the stored response, so they must not undo what its compression has changed.
    fn describe_stored_response(&self, headers: &mut HeaderMap) {
        if !forbids_changes(headers) && !headers.contains_key(ETAG) {
            disclaim_original_bytes(headers);
        }

        // A new `Vary` would replace a stored one that the task has failed to repeat.
        if headers.contains_key(VARY) {
            mark_as_negotiated(headers);
        }

        let Some(tag) = headers.get(ETAG).filter(|_| !forbids_changes(headers)) else { return };
        let is_stored =
            |tag: &HeaderValue| self.stored_tags.iter().any(|stored| stored == tag.as_bytes());

        let compressed_tag = entity_tags::of_compressed(tag);
        let stored_tag = if self.takes_gzip && is_stored(&compressed_tag) {
            compressed_tag
        } else if is_stored(tag) {
            return;
        } else {
            // The client has asked by date, so its copy may have either coding.
            entity_tags::weakened(tag)
        };

        headers.insert(ETAG, stored_tag);
        disclaim_original_bytes(headers);
    }
}

fn forbids_changes(headers: &HeaderMap) -> bool {
    has_token(headers, CACHE_CONTROL, "no-transform")
}

fn has_integrity_check(headers: &HeaderMap) -> bool {
    INTEGRITY_FIELDS
        .into_iter()
        .any(|name| headers.contains_key(name) || has_token(headers, TRAILER, name))
}

/// Removes the checks that a task has not announced, and that the compressed body would fail.
pub(crate) fn remove_integrity_checks(trailers: &mut HeaderMap) {
    for name in INTEGRITY_FIELDS {
        trailers.remove(name);
    }
}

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
        && ![
            StatusCode::NO_CONTENT,
            StatusCode::RESET_CONTENT,
            StatusCode::PARTIAL_CONTENT,
            StatusCode::NOT_MODIFIED,
        ]
        .contains(&status);
    let length: Option<u64> = text_of(CONTENT_LENGTH).and_then(|text| text.parse().ok());
    let is_small = length.is_some_and(|length| length < BODY_BYTES_MIN);
    let must_stay = headers.contains_key(CONTENT_ENCODING)
        || forbids_changes(headers)
        || has_integrity_check(headers);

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
fn mark_as_negotiated(headers: &mut HeaderMap) {
    if !has_token(headers, VARY, "accept-encoding") && !has_token(headers, VARY, "*") {
        headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
        // Before release 1.23, the cache of nginx reads only the last of several such headers.
        join(headers, VARY, b", ");
    }
}

pub(crate) fn mark_as_compressed(headers: &mut HeaderMap) {
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    disclaim_original_bytes(headers);

    if let Some(tag) = headers.get(ETAG) {
        headers.insert(ETAG, entity_tags::of_compressed(tag));
    }
}

/// Removes the headers that hold only for the bytes that the task has sent.
fn disclaim_original_bytes(headers: &mut HeaderMap) {
    headers.remove(CONTENT_LENGTH);
    headers.remove(ACCEPT_RANGES);
}
