//! What a gateway changes in the headers of requests and responses (RFC 9110, 9112 and 9113). The
//! module also reads from headers whether a request is refused, its host and scheme, whether it may
//! switch protocols, and whether a call of gRPC has failed.

use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Version,
    header::{
        CONNECTION, CONTENT_LENGTH, COOKIE, HOST, MAX_FORWARDS, TE, TRANSFER_ENCODING, UPGRADE,
    },
    request::Parts,
};

use super::answers::{
    BAD_HOST, LAST_HOP, ProxyAnswer, SEVERAL_LENGTHS, UNSUPPORTED_CODING, UNSUPPORTED_CONNECT,
    UNSUPPORTED_TRACE,
};

pub(crate) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(crate) const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub(crate) const FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// The codes `UNKNOWN`, `DEADLINE_EXCEEDED`, `UNIMPLEMENTED`, `INTERNAL`, `UNAVAILABLE` and
/// `DATA_LOSS` of gRPC.
const GRPC_SERVER_ERRORS: [&[u8]; 6] = [b"2", b"4", b"12", b"13", b"14", b"15"];

/// Whether the connection of a client has TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientScheme {
    Http,
    Https,
}

impl ClientScheme {
    fn header_value(self) -> HeaderValue {
        match self {
            Self::Http => HeaderValue::from_static("http"),
            Self::Https => HeaderValue::from_static("https"),
        }
    }
}

/// Where a request comes from.
pub(crate) struct RequestOrigin<'a> {
    pub(crate) address: &'a HeaderValue,
    /// Whether the client is another proxy, whose forwarding headers count.
    pub(crate) is_trusted: bool,
    pub(crate) scheme: ClientScheme,
}

impl RequestOrigin<'_> {
    /// Returns whether the client uses HTTPS, to this proxy or to a trusted proxy in front, which
    /// reports the scheme in `X-Forwarded-Proto`.
    pub(crate) fn is_secure(&self, headers: &HeaderMap) -> bool {
        self.scheme == ClientScheme::Https || (self.is_trusted && claims_https(headers))
    }
}

/// Returns whether a request says that its first hop had HTTPS.
pub(crate) fn claims_https(headers: &HeaderMap) -> bool {
    // Each proxy on the way may append a scheme, so the first is that of the original client.
    let first_hop = tokens(headers, FORWARDED_PROTO).next();
    first_hop.is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"https"))
}

/// Returns the comma-separated items of all headers with a name.
pub(super) fn tokens(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    headers
        .get_all(name)
        .into_iter()
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii)
}

pub(super) fn has_token(headers: &HeaderMap, name: HeaderName, wanted: &str) -> bool {
    tokens(headers, name).any(|token| token.eq_ignore_ascii_case(wanted.as_bytes()))
}

fn is_repeated(headers: &HeaderMap, name: &HeaderName) -> bool {
    headers.get_all(name).iter().nth(1).is_some()
}

/// Returns whether a body has a transfer coding other than a single `chunked`. The proxy removes
/// `Transfer-Encoding`, so the next hop would not learn of that coding.
pub(crate) fn has_other_coding(headers: &HeaderMap) -> bool {
    let mut codings = tokens(headers, TRANSFER_ENCODING);
    let Some(first) = codings.next() else { return false };
    !first.eq_ignore_ascii_case(b"chunked") || codings.next().is_some()
}

/// Refuses `CONNECT`, whose tunnel would bypass the routes, and a request whose coding or lengths
/// could make a task and the proxy disagree about the body.
pub(crate) fn check_supported(request: &Parts) -> Result<(), ProxyAnswer> {
    if request.method == Method::CONNECT {
        return Err(UNSUPPORTED_CONNECT);
    }
    if has_other_coding(&request.headers) {
        return Err(UNSUPPORTED_CODING);
    }
    if is_repeated(&request.headers, &CONTENT_LENGTH) {
        return Err(SEVERAL_LENGTHS);
    }
    Ok(())
}

/// Counts this hop in `Max-Forwards`, which limits how far `OPTIONS` and `TRACE` travel. Fails if no hop is left.
pub(crate) fn count_hop(request: &mut Parts) -> Result<(), ProxyAnswer> {
    let own_answer = match request.method {
        Method::OPTIONS => LAST_HOP,
        Method::TRACE => UNSUPPORTED_TRACE,
        _ => return Ok(()),
    };
    let Some(value) = request.headers.get_mut(MAX_FORWARDS) else { return Ok(()) };

    if let Ok(hops) = value.to_str().unwrap_or_default().parse::<u64>() {
        *value = hops.checked_sub(1).ok_or(own_answer)?.into();
    }
    Ok(())
}

/// Returns the host and port that a request asks for. Its URI overrides its `Host` header. Several
/// such headers are refused, because two servers on the way could each read a different one.
pub(crate) fn authority(request: &Parts) -> Result<HeaderValue, ProxyAnswer> {
    let mut hosts = request.headers.get_all(HOST).iter();
    let host = hosts.next();
    let has_several_hosts = hosts.next().is_some();
    if has_several_hosts {
        return Err(BAD_HOST);
    }

    match request.uri.authority() {
        Some(authority) => authority.as_str().try_into().or(Err(BAD_HOST)),
        None => host.cloned().ok_or(BAD_HOST),
    }
}

/// Returns the protocol to which a client wants to switch, if the proxy allows the switch.
pub(crate) fn upgrade(request: &Parts) -> Option<HeaderValue> {
    let protocol = request.headers.get(UPGRADE)?;
    let is_well_formed =
        request.version == Version::HTTP_11 && has_token(&request.headers, CONNECTION, "upgrade");
    let is_allowed = !tokens(&request.headers, UPGRADE).any(can_carry_requests);

    (is_well_formed && is_allowed).then(|| protocol.clone())
}

/// Returns whether HTTP requests can follow a switch to a protocol. The proxy only copies bytes
/// after a switch, so such requests would bypass the routes.
fn can_carry_requests(protocol: &[u8]) -> bool {
    let protocol = protocol.to_ascii_lowercase();
    protocol.starts_with(b"h2") || protocol.starts_with(b"http/") || protocol.starts_with(b"tls/")
}

/// Returns whether a header tells a server where a request comes from.
fn is_forwarding(name: &str) -> bool {
    // Many servers read `_` in a name as `-`.
    if name.contains('_') {
        return is_forwarding(&name.replace('_', "-"));
    }
    name.starts_with("x-forwarded-") || ["forwarded", "x-real-ip"].contains(&name)
}

/// Returns whether a header concerns one connection even if `Connection` does not name it.
fn is_hop_by_hop(name: &str) -> bool {
    matches!(
        name,
        "connection"
            | "keep-alive"
            | "proxy-connection"
            | "proxy-authenticate"
            | "proxy-authorization"
            | "te"
            | "transfer-encoding"
            | "upgrade"
    )
}

/// Removes all headers whose name satisfies `is_removed`.
pub(super) fn remove_where(headers: &mut HeaderMap, is_removed: impl Fn(&str) -> bool) {
    let names = Vec::from_iter(headers.keys().filter(|name| is_removed(name.as_str())).cloned());
    for name in names {
        headers.remove(name);
    }
}

/// Removes the headers with which a client could pose as another client.
pub(crate) fn remove_forwarding(headers: &mut HeaderMap) {
    remove_where(headers, is_forwarding);
}

/// Removes the headers from which some frameworks take the path, in place of the path whose restrictions were checked.
pub(crate) fn remove_path_overrides(headers: &mut HeaderMap) {
    remove_where(headers, |name| {
        matches!(&*name.replace('_', "-"), "x-original-url" | "x-rewrite-url")
    });
}

/// Removes the headers that concern one connection, and so must not reach the next hop.
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    // `Transfer-Encoding` overrides `Content-Length`, so a length beside it may be wrong.
    let is_length_overridden = headers.contains_key(TRANSFER_ENCODING);

    // `Connection` names further headers to remove. The common `keep-alive` is skipped, so that
    // most messages allocate no list; the last step removes that header anyway.
    let named_by_connection: Vec<HeaderName> = tokens(headers, CONNECTION)
        .filter(|token| !token.eq_ignore_ascii_case(b"keep-alive"))
        .flat_map(HeaderName::from_bytes)
        .collect();
    for name in named_by_connection {
        headers.remove(name);
    }

    if is_length_overridden {
        headers.remove(CONTENT_LENGTH);
    }
    // `Connection` is usually the only hop-by-hop header, and the search for others then allocates nothing.
    headers.remove(CONNECTION);
    remove_where(headers, is_hop_by_hop);
}

/// Adds the headers that ask for a switch to `protocol`, or confirm it.
pub(crate) fn add_upgrade(headers: &mut HeaderMap, protocol: HeaderValue) {
    headers.remove(TE);
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, protocol);
}

/// Merges the headers with a name into one, for servers that read only one of them.
pub(super) fn join(headers: &mut HeaderMap, name: HeaderName, separator: &[u8]) {
    if !is_repeated(headers, &name) {
        return;
    }

    let values = Vec::from_iter(headers.get_all(&name).iter().map(HeaderValue::as_bytes));
    if let Ok(joined) = values.join(separator).try_into() {
        headers.insert(name, joined);
    }
}

/// Turns the headers of a client into those for a task.
pub(crate) fn forward(headers: &mut HeaderMap, authority: HeaderValue, origin: &RequestOrigin<'_>) {
    // `TE` concerns one connection, but servers of gRPC require `TE: trailers`.
    let takes_trailers = has_token(headers, TE, "trailers");
    remove_hop_by_hop(headers);
    if takes_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }

    describe_origin(headers, &authority, origin);

    // HTTP/2 may split the cookies, while HTTP/1.1 allows only one such header.
    join(headers, COOKIE, b"; ");
    headers.insert(HOST, authority);
}

/// Sets the `X-Forwarded-*` headers, which tell a task about the client. Any client could forge
/// them, so existing ones are kept only if the request comes from a trusted proxy, such as a load
/// balancer in front of this node.
fn describe_origin(headers: &mut HeaderMap, authority: &HeaderValue, origin: &RequestOrigin<'_>) {
    if !origin.is_trusted {
        remove_forwarding(headers);
    }

    let has_earlier_hops = headers.append(FORWARDED_FOR, origin.address.clone());
    if has_earlier_hops {
        join(headers, FORWARDED_FOR, b", ");
    }
    headers.entry(FORWARDED_PROTO).or_insert(origin.scheme.header_value());
    headers.entry(FORWARDED_HOST).or_insert(authority.clone());
}

/// Returns whether headers or trailers have a status of gRPC for which the server is to blame. gRPC
/// reports failures with the HTTP status 200, so that status alone would hide them.
pub(crate) fn is_grpc_error(headers: &HeaderMap) -> bool {
    headers.get(GRPC_STATUS).is_some_and(|status| GRPC_SERVER_ERRORS.contains(&status.as_bytes()))
}
