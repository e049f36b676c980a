//! Answers one request: by itself, or with the response of a task.

use std::{
    rc::Rc,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use http::{
    HeaderValue, Method, Request, Response, StatusCode, Version, header::CONNECTION, request::Parts,
};
use http_body::Body;
use hyper::{body::Incoming, upgrade::OnUpgrade};

use crate::{
    body::AnswerBody,
    client::HttpClient,
    exchange::HttpExchange,
    forward::forward,
    logic::{
        answers::{BAD_HOST, BAD_PATH, NO_ROUTE, OVERLOADED, ProxyAnswer},
        headers::{self, FORWARDED_PREFIX, RequestOrigin},
        matching::{RouteMatch, has_dot_segment, host_name},
        rewriting::{self, BodyPresence},
    },
    pool::ConnectionPool,
    response,
    routing::Routing,
};

const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

enum RequestPlan {
    /// The proxy answers by itself.
    Answer(Response<AnswerBody>),
    /// A task of the exchange's route gets the request.
    Forward(Box<HttpExchange>),
}

/// A client's request to switch to another protocol, such as WebSocket.
struct ClientUpgrade {
    protocol: HeaderValue,
    /// Yields the connection of the client after the switch.
    connection: OnUpgrade,
}

impl ClientUpgrade {
    /// Takes the upgrade out of a request, if it asks for one that the proxy allows.
    fn take(head: &mut Parts) -> Option<Self> {
        let protocol = headers::upgrade(head)?;
        Some(Self { protocol, connection: head.extensions.remove()? })
    }

    /// Asks the task for the upgrade too, and returns the connection of the client. Returns `None`
    /// if the task speaks HTTP/2, which has no upgrades.
    fn offer_to_task(self, head: &mut Parts) -> Option<OnUpgrade> {
        if head.version == Version::HTTP_2 {
            return None;
        }
        headers::add_upgrade(&mut head.headers, self.protocol);
        Some(self.connection)
    }
}

/// Returns the response to a request. Every failure becomes a response too.
pub(crate) async fn answer(
    pool: &Rc<ConnectionPool>,
    client: &Arc<HttpClient>,
    request: Request<Incoming>,
) -> Response<AnswerBody> {
    let (mut head, body) = request.into_parts();
    let is_http1 = head.version < Version::HTTP_2;
    let wants_only_headers = head.method == Method::HEAD;
    let upgrade = ClientUpgrade::take(&mut head);
    let presence = if body.is_end_stream() { BodyPresence::Absent } else { BodyPresence::Present };

    // The unread rest of such an upload is discarded before the close, to avoid a reset.
    let is_http1_upload = is_http1 && upgrade.is_none() && presence == BodyPresence::Present;
    client.record_served();
    client.may_be_uploading.store(is_http1_upload, Relaxed);

    let mut response = match plan(pool, client, &mut head, presence) {
        Err(answer) => response::error(answer),
        Ok(RequestPlan::Answer(response)) => response,
        Ok(RequestPlan::Forward(mut exchange)) => {
            let upgrade = upgrade.and_then(|upgrade| upgrade.offer_to_task(&mut head));
            match forward(&mut exchange, head, body).await {
                Ok(response) => response::from_task(exchange, response, upgrade),
                Err(answer) => exchange.record_response(response::error(answer)),
            }
        }
    };

    if wants_only_headers && let AnswerBody::Own(text) = response.body_mut() {
        *text = None;
    }
    // The client should send its next request to the proxy that has replaced this one.
    if is_http1 && pool.state.is_retiring.load(Relaxed) {
        response.headers_mut().entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
    }
    response
}

/// Decides whether the proxy or a task answers a request. If a task answers, `head` is rewritten
/// into the request that the task gets.
fn plan(
    pool: &Rc<ConnectionPool>,
    client: &Arc<HttpClient>,
    head: &mut Parts,
    body: BodyPresence,
) -> Result<RequestPlan, ProxyAnswer> {
    let routing = pool.state.routing.load();
    headers::check_supported(head)?;
    let authority = headers::authority(head)?;
    let host = authority.to_str().ok().and_then(host_name).ok_or(BAD_HOST)?;
    if let Some(response) = answer_before_routing(&routing, &host, head) {
        return Ok(RequestPlan::Answer(response));
    }

    // From here on, the request counts for its route.
    let RouteMatch { route, rest } = routing.index.find(&host, head.uri.path()).ok_or(NO_ROUTE)?;
    let spec = &route.spec;
    let mut exchange = HttpExchange::new(pool, client, route, head.version);
    if routing.has_access_log {
        exchange.begin_log_line(&host, head);
    }

    let origin = RequestOrigin {
        address: &client.address,
        is_trusted: routing.trusts(client.ip),
        scheme: client.scheme,
    };
    let mut target = head.uri.path_and_query().ok_or(BAD_PATH)?.clone();
    if spec.has_tls() && !origin.is_secure(&head.headers) {
        let location = rewriting::https_location(&host, routing.tls_port, &target);
        return Ok(RequestPlan::Answer(exchange.record_response(response::redirect(location)?)));
    }
    if !exchange.has_room() {
        return Ok(RequestPlan::Answer(exchange.record_response(response::error(OVERLOADED))));
    }

    headers::forward(&mut head.headers, authority, &origin);
    if spec.strip && !spec.path.is_empty() {
        target = rewriting::stripped_target(rest, head.uri.query())?;
        head.headers.insert(FORWARDED_PREFIX, spec.path.as_str().try_into().or(Err(BAD_PATH))?);
    }
    if spec.h2c {
        rewriting::convert_to_http2(head, target)?;
    } else {
        rewriting::convert_to_http1(head, target, body);
    }
    Ok(RequestPlan::Forward(exchange))
}

/// Answers the requests that no route may get: `OPTIONS *`, unsafe paths, and ACME challenges.
fn answer_before_routing(
    routing: &Routing,
    host: &str,
    head: &Parts,
) -> Option<Response<AnswerBody>> {
    let path = head.uri.path();
    if path == "*" && head.method == Method::OPTIONS {
        return Some(response::empty(StatusCode::OK));
    }
    if !path.starts_with('/') || has_dot_segment(path) {
        return Some(response::error(BAD_PATH));
    }

    let authorization = key_authorization(routing, host, path)?;
    Some(response::text(StatusCode::OK, authorization))
}

/// Returns the answer to the HTTP-01 challenge of the host's open order, if `path` asks for it. A
/// request for another token gets `None` and so goes to the service, which may order certificates
/// itself.
fn key_authorization(routing: &Routing, host: &str, path: &str) -> Option<String> {
    let requested_token = path.strip_prefix(CHALLENGE_PATH)?;
    let authorization = &routing.keys(host)?.source.challenge;
    let (token, _thumbprint) = authorization.split_once('.')?;

    (token == requested_token).then(|| authorization.clone())
}
