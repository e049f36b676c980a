//! Admits only the browser of the user: by a token, and against other web sites by Host and Origin.

use std::net::{IpAddr, SocketAddr};

use axum::{
    extract::{Request, State},
    http::{HeaderValue, StatusCode, header, uri::Authority},
    middleware::Next,
    response::{IntoResponse, Redirect, Response},
};
use protocol::random::os_random;
use rand::RngExt;
use subtle::ConstantTimeEq;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

#[derive(Clone)]
pub(crate) struct Guard {
    address: SocketAddr,
    token: String,
}

impl Guard {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self { address, token: format!("{:032x}", os_random().random::<u128>()) }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}/?token={}", self.address, self.token)
    }

    /// Returns the response to a request that does not get to a page.
    fn intercept(&self, request: &Request) -> Option<Response> {
        let header = |name| request.headers().get(name).map(|it| it.to_str().unwrap_or_default());
        let host = header(header::HOST).unwrap_or_default();
        let is_same_origin = match header(header::ORIGIN) {
            Some(origin) => origin.strip_prefix("http://") == Some(host),
            None => request.method().is_safe(),
        };
        if !is_loopback(host) || !is_same_origin {
            return Some(
                (
                    StatusCode::FORBIDDEN,
                    "The dashboard answers only its own pages, at a loopback address.\n",
                )
                    .into_response(),
            );
        }
        let equals =
            |given: &str, expected: &str| bool::from(given.as_bytes().ct_eq(expected.as_bytes()));
        // Dashboards on other ports share the cookies of this host.
        let cookie = format!("swarm-ui-{}={}", self.address.port(), self.token);
        if equals(request.uri().query().unwrap_or_default(), &format!("token={}", self.token)) {
            let cookie =
                [(header::SET_COOKIE, format!("{cookie}; Path=/; HttpOnly; SameSite=Lax"))];
            return Some((cookie, Redirect::to("/")).into_response());
        }
        let cookies =
            request.headers().get(header::COOKIE).map(|it| String::from_utf8_lossy(it.as_bytes()));
        let is_known =
            cookies.unwrap_or_default().split(';').any(|given| equals(given.trim(), &cookie));
        let advice = "Open the address that `swarmctl ui` has printed, with its token.\n";
        (!is_known).then(|| (StatusCode::UNAUTHORIZED, advice).into_response())
    }
}

/// Whether no DNS server decides where a host is. A tunnel can have any port.
fn is_loopback(host: &str) -> bool {
    host.parse::<Authority>().is_ok_and(|authority| {
        let name = authority.host().trim_matches(['[', ']']);
        name == "localhost"
            || name.ends_with(".localhost")
            || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    })
}

pub(crate) async fn check(State(guard): State<Guard>, request: Request, next: Next) -> Response {
    let mut response = match guard.intercept(&request) {
        Some(response) => response,
        None => next.run(request).await,
    };
    let headers = [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    response
        .headers_mut()
        .extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_of_own_pages_with_the_token_pass() {
        let guard = Guard { address: ([127, 0, 0, 1], 8).into(), token: "t".into() };
        let (own, cookie) = ("127.0.0.1:8", "other=é; swarm-ui-8=t");
        for (line, host, origin, cookie, expected) in [
            ("GET /", own, "", cookie, None),
            ("GET /", "[::1]:9", "", cookie, None),
            ("POST /", "a.localhost:9", "http://a.localhost:9", cookie, None),
            ("GET /?token=t", own, "", "", Some(303)),
            ("GET /?token=", own, "", "swarm-ui-8=u", Some(401)),
            ("GET /", own, "", "", Some(401)),
            ("GET /?token=t", "localhost.example:8", "", cookie, Some(403)),
            ("GET /", "", "", cookie, Some(403)),
            ("GET /", own, "null", cookie, Some(403)),
            ("POST /", own, "", cookie, Some(403)),
            ("POST /", own, "http://127.0.0.1:9", cookie, Some(403)),
        ] {
            let (method, uri) = line.split_once(' ').unwrap();
            let headers = [("host", host), ("origin", origin), ("cookie", cookie)];
            let request = headers
                .iter()
                .filter(|(_, value)| !value.is_empty())
                .fold(Request::builder().method(method).uri(uri), |request, (name, value)| {
                    request.header(*name, value.as_bytes())
                });
            let response = guard.intercept(&request.body(Default::default()).unwrap());
            assert_eq!(response.map(|it| it.status().as_u16()), expected, "{line} {headers:?}");
        }
    }
}
