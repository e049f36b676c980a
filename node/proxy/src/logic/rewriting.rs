//! Rewrites the target and the framing of a request for its task, and builds the URLs of redirects.
//!
//! The target is the path with the query. The framing is the header that says where the body ends.

use http::{
    HeaderValue, Method, Uri, Version,
    header::{CONNECTION, CONTENT_LENGTH, HOST, TE, TRANSFER_ENCODING},
    request::Parts,
    uri::{PathAndQuery, Scheme},
};

use super::{
    answers::{BAD_HOST, BAD_PATH, ProxyAnswer},
    headers::ClientScheme,
};

const DEFAULT_TLS_PORT: u16 = 443;

/// Whether a body follows the headers of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyPresence {
    Present,
    Absent,
}

/// Returns the URL at which a client of plain HTTP should repeat its request.
pub(crate) fn https_location(host: &str, tls_port: u16, target: &PathAndQuery) -> String {
    if tls_port == DEFAULT_TLS_PORT {
        format!("https://{host}{target}")
    } else {
        format!("https://{host}:{tls_port}{target}")
    }
}

/// Returns the URL of a request on another host. The scheme and the port in `authority` stay as the client has used them.
pub(crate) fn location_on(
    host: &str,
    scheme: ClientScheme,
    authority: &str,
    target: &PathAndQuery,
) -> String {
    let scheme = match scheme {
        ClientScheme::Http => "http",
        ClientScheme::Https => "https",
    };

    match authority.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok()) {
        Some(port) => format!("{scheme}://{host}:{port}{target}"),
        None => format!("{scheme}://{host}{target}"),
    }
}

/// Returns the target for a route that strips its prefix. `rest` is the path after that prefix.
pub(crate) fn stripped_target(
    rest: &str,
    query: Option<&str>,
) -> Result<PathAndQuery, ProxyAnswer> {
    let path = if rest.is_empty() { "/" } else { rest };
    let target = match query {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    target.try_into().or(Err(BAD_PATH))
}

/// Returns where a redirect leads for the client of a task that does not know its prefix. `None` if the location needs
/// no change: it is relative, on another host, or below the prefix already.
pub(crate) fn prefixed_location(location: &str, host: &str, prefix: &str) -> Option<String> {
    let (origin, path) = match location.split_once("//") {
        Some((scheme @ ("" | "http:" | "https:"), rest)) => {
            let authority = rest.split(['/', '?', '#']).next()?;
            let name = authority.split(':').next()?;
            if !name.eq_ignore_ascii_case(host) {
                return None;
            }
            location.split_at(scheme.len() + "//".len() + authority.len())
        }
        Some(_) | None if location.starts_with('/') => ("", location),
        Some(_) | None => return None,
    };

    let after_prefix = path.strip_prefix(prefix);
    let has_prefix =
        after_prefix.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?', '#']));
    (!has_prefix).then(|| format!("{origin}{prefix}{path}"))
}

/// Prepares a request for a task that speaks HTTP/2, where the host is a part of the URI.
pub(crate) fn convert_to_http2(
    head: &mut Parts,
    scheme: Scheme,
    target: PathAndQuery,
) -> Result<(), ProxyAnswer> {
    let host = head.headers.remove(HOST).ok_or(BAD_HOST)?;
    let uri = Uri::builder().scheme(scheme).authority(host.as_bytes()).path_and_query(target);

    head.uri = uri.build().or(Err(BAD_HOST))?;
    head.version = Version::HTTP_2;
    Ok(())
}

/// Prepares a request for a task that speaks HTTP/1.1. Without a header for the framing, hyper
/// would drop the body of a GET, and some servers would refuse an empty POST.
pub(crate) fn convert_to_http1(head: &mut Parts, target: PathAndQuery, body: BodyPresence) {
    let has_length = head.headers.contains_key(CONTENT_LENGTH);
    let is_body_expected = matches!(head.method, Method::POST | Method::PUT | Method::PATCH);
    match body {
        BodyPresence::Present if !has_length => {
            head.headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        BodyPresence::Absent if has_length || is_body_expected => {
            head.headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        BodyPresence::Present | BodyPresence::Absent => {}
    }

    // A proxy in the task must learn that `TE` concerns only this connection.
    if head.headers.contains_key(TE) {
        head.headers.insert(CONNECTION, HeaderValue::from_static("TE"));
    }

    head.uri = target.into();
    head.version = Version::HTTP_11;
}
