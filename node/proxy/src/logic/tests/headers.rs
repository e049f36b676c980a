//! Which requests are refused, count as secure or may switch protocols, which headers a task gets,
//! and which codes of gRPC are errors.
//!
//! Headers are written as `name: value|name: value`. In `forwarded`, the client has the address
//! `::1` and asks for the host `h`.

use http::{HeaderMap, HeaderName, HeaderValue, Version};
use proptest::{collection::vec, prelude::*};

use super::{header_map, request};
use crate::logic::{
    answers::*,
    headers::{count_hop, *},
};

static CLIENT_ADDRESS: HeaderValue = HeaderValue::from_static("::1");

fn untrusted(scheme: ClientScheme) -> RequestOrigin<'static> {
    RequestOrigin { address: &CLIENT_ADDRESS, is_trusted: false, scheme }
}

fn trusted_proxy() -> RequestOrigin<'static> {
    RequestOrigin { is_trusted: true, ..untrusted(ClientScheme::Http) }
}

/// Returns the headers that a task gets for a request to the host `h`.
fn forwarded(mut headers: HeaderMap, origin: &RequestOrigin<'_>) -> HeaderMap {
    forward(&mut headers, HeaderValue::from_static("h"), origin);
    headers
}

/// The tunnel that `CONNECT` asks for would bypass the routes.
#[test]
fn connect_is_refused() {
    assert_eq!(check_supported(&request("CONNECT", "a:443", "")), Err(UNSUPPORTED_CONNECT));
}

/// The framing says where a body ends. If a task read it differently, a client could hide a second
/// request in a body.
#[test]
fn ambiguous_framing_is_refused() {
    for (headers, expected) in [
        ("content-length: 1", Ok(())),
        ("content-length: 1|content-length: 1", Err(SEVERAL_LENGTHS)),
        ("transfer-encoding: Chunked", Ok(())),
        ("transfer-encoding: gzip", Err(UNSUPPORTED_CODING)),
        ("transfer-encoding: gzip, chunked", Err(UNSUPPORTED_CODING)),
        ("transfer-encoding: chunked|transfer-encoding: chunked", Err(UNSUPPORTED_CODING)),
    ] {
        assert_eq!(check_supported(&request("POST", "/", headers)), expected, "{headers}");
    }
}

#[test]
fn authority_of_the_uri_overrides_the_host_header() {
    for (uri, headers, expected) in
        [("/", "host: a:80", "a:80"), ("http://b/", "host: a", "b"), ("http://b/", "", "b")]
    {
        assert_eq!(authority(&request("GET", uri, headers)).unwrap(), expected);
    }
}

#[test]
fn missing_or_repeated_host_is_refused() {
    for (uri, headers) in [("/", ""), ("/", "host: a|host: a"), ("http://a/", "host: a|host: b")] {
        assert_eq!(authority(&request("GET", uri, headers)), Err(BAD_HOST), "{uri} {headers}");
    }
}

/// After a switch the proxy only copies bytes, so requests over HTTP/2, or inside TLS, would bypass
/// the routes.
#[test]
fn client_may_switch_to_websocket_but_not_to_http_2_or_tls() {
    for (protocol, is_passed) in [
        ("WebSocket", true),
        ("h2c", false),
        ("a, H2C", false),
        ("HTTP/2.0", false),
        ("TLS/1.3", false),
    ] {
        let headers = format!("connection: keep-alive, Upgrade|upgrade: {protocol}");
        assert_eq!(upgrade(&request("GET", "/", &headers)).is_some(), is_passed, "{protocol}");
    }
}

#[test]
fn upgrade_without_its_connection_header_is_ignored() {
    assert_eq!(upgrade(&request("GET", "/", "upgrade: websocket")), None);
}

#[test]
fn upgrade_over_http_1_0_is_ignored() {
    let mut head = request("GET", "/", "connection: upgrade|upgrade: websocket");
    head.version = Version::HTTP_10;

    assert_eq!(upgrade(&head), None);
}

/// In a list of schemes, the first is that of the original client.
#[test]
fn request_is_secure_with_tls_or_if_a_trusted_proxy_says_so() {
    for (origin, headers, expected) in [
        (untrusted(ClientScheme::Https), "", true),
        (untrusted(ClientScheme::Http), "x-forwarded-proto: https", false),
        (trusted_proxy(), "x-forwarded-proto: HTTPS, http", true),
        (trusted_proxy(), "x-forwarded-proto: http, https", false),
        (trusted_proxy(), "", false),
    ] {
        assert_eq!(origin.is_secure(&header_map(headers)), expected, "{headers}");
    }
}

#[test]
fn headers_of_one_connection_do_not_reach_the_next_hop() {
    for (sent, expected) in [
        ("connection: keep-alive|keep-alive: 5|a: 1", "a: 1"),
        ("connection: A, close|a: 1|b: 2", "b: 2"),
        ("proxy-authorization: x|authorization: y", "authorization: y"),
        // `Transfer-Encoding` overrides the length, which may therefore be wrong and is removed
        // too.
        ("transfer-encoding: chunked|content-length: 1", ""),
        ("content-length: 1", "content-length: 1"),
    ] {
        let mut headers = header_map(sent);
        remove_hop_by_hop(&mut headers);
        assert_eq!(headers, header_map(expected), "{sent}");
    }
}

#[test]
fn forwarding_headers_of_a_trusted_proxy_are_continued() {
    let sent =
        header_map("x-forwarded-for: 192.0.2.1|x-forwarded-proto: https|x-forwarded-host: a");

    let headers = forwarded(sent, &trusted_proxy());

    assert_eq!(headers["x-forwarded-for"], "192.0.2.1, ::1");
    assert_eq!(headers["x-forwarded-proto"], "https");
    assert_eq!(headers["x-forwarded-host"], "a");
}

/// A client of HTTP/2 may split its cookies, while a task of HTTP/1.1 expects one header.
#[test]
fn cookies_become_one_header() {
    let headers = forwarded(header_map("cookie: a=1|cookie: b=2"), &untrusted(ClientScheme::Http));

    assert_eq!(headers["cookie"], "a=1; b=2");
}

/// `TE` is not forwarded otherwise, but servers of gRPC require `TE: trailers`.
#[test]
fn task_learns_that_the_client_takes_trailers() {
    let headers = forwarded(header_map("te: gzip, Trailers"), &untrusted(ClientScheme::Http));

    assert_eq!(headers["te"], "trailers");
}

#[test]
fn only_grpc_codes_that_blame_the_server_are_errors() {
    for (name, code, expected) in [
        ("OK", 0, false),
        ("NOT_FOUND", 5, false),
        ("UNAUTHENTICATED", 16, false),
        ("UNKNOWN", 2, true),
        ("UNAVAILABLE", 14, true),
    ] {
        assert_eq!(is_grpc_error(&header_map(&format!("grpc-status: {code}"))), expected, "{name}");
    }
}

/// Two names that mean nothing to a proxy, and a pattern for them and for names that do.
const ORDINARY_NAMES: [&str; 2] = ["a", "b"];
const ANY_NAME: &str = "connection|host|te|upgrade|transfer-encoding|\
                        x[-_]forwarded[-_](for|proto|port)|forwarded|x-real-ip|[ab]";

/// Generates headers whose values are lists of names too, so that `Connection` can name any other.
fn any_headers() -> impl Strategy<Value = HeaderMap> {
    let name = ANY_NAME.prop_map(|name| HeaderName::try_from(name).unwrap());
    let value =
        vec(ANY_NAME, 1..3).prop_map(|names| HeaderValue::try_from(names.join(", ")).unwrap());
    vec((name, value), 0..8).prop_map(HeaderMap::from_iter)
}

fn is_named_by_connection(headers: &HeaderMap, name: &str) -> bool {
    let values = headers.get_all("connection").iter();
    values.flat_map(|value| value.to_str().unwrap().split(", ")).any(|token| token == name)
}

proptest! {
    /// Whatever a client sends, the task gets only the proxy's own values, apart from headers that
    /// mean nothing to a proxy.
    #[test]
    fn untrusted_client_decides_no_forwarding_header(sent in any_headers()) {
        let mut headers = forwarded(sent, &untrusted(ClientScheme::Https));
        for name in ORDINARY_NAMES {
            headers.remove(name);
        }

        let expected = "host: h|x-forwarded-host: h|x-forwarded-for: ::1|x-forwarded-proto: https";
        prop_assert_eq!(headers, header_map(expected));
    }

    #[test]
    fn ordinary_header_passes_unless_connection_names_it(sent in any_headers()) {
        let headers = forwarded(sent.clone(), &untrusted(ClientScheme::Https));

        for name in ORDINARY_NAMES {
            if is_named_by_connection(&sent, name) {
                prop_assert!(!headers.contains_key(name));
            } else {
                prop_assert_eq!(headers.get_all(name), sent.get_all(name));
            }
        }
    }
}

#[test]
fn malformed_hop_count_passes_unchanged() {
    for count in ["-1", "many", "99999999999999999999999"] {
        let mut head = request("OPTIONS", "/", &format!("max-forwards: {count}"));

        assert_eq!(count_hop(&mut head), Ok(()));
        assert_eq!(head.headers["max-forwards"], count);
    }
}
