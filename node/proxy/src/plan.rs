//! Decides what happens with a request: the proxy answers it, or it is rewritten for a task of its route.

use std::{rc::Rc, sync::Arc};

use http::{
    HeaderValue, Method, Response, StatusCode, header::ACCEPT, request::Parts, uri::Scheme,
};
use protocol::{
    http::{PROBE_PATH, is_under_localhost},
    swarm::HttpRoute,
};

use crate::{
    body::AnswerBody,
    client::HttpClient,
    exchange::HttpExchange,
    logic::{
        answers::{BAD_HOST, BAD_PATH, NO_ROUTE, NOT_OWN_NODE, OVERLOADED, ProxyAnswer},
        headers::{self, ClientScheme, FORWARDED_PREFIX, RequestOrigin},
        matching::{RouteMatch, has_dot_segment, host_name},
        origin::{is_from_this_machine, real_client},
        restrictions::MatchedRequest,
        rewriting::{self, BodyPresence},
        visitors::Visitor,
    },
    passwords::PasswordFile,
    pool::ConnectionPool,
    response,
    routing::{
        Routing,
        guard::{Admission, check_address},
    },
};

const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

pub(crate) enum RequestPlan {
    /// The proxy answers by itself.
    Answer(Response<AnswerBody>),
    /// A task of the exchange's route gets the request, if all these files accept its password.
    Forward(Box<HttpExchange>, Vec<Arc<PasswordFile>>),
}

/// Decides whether the proxy or a task answers a request. If a task answers, `head` is rewritten
/// into the request that the task gets.
pub(crate) fn plan(
    pool: &Rc<ConnectionPool>,
    client: &Arc<HttpClient>,
    head: &mut Parts,
    body: BodyPresence,
) -> Result<RequestPlan, ProxyAnswer> {
    let routing = pool.state.routing.load();
    headers::check_supported(head)?;
    headers::count_hop(head)?;
    if head.uri.path() == PROBE_PATH {
        return Ok(RequestPlan::Answer(response::text(StatusCode::OK, "ready\n")));
    }

    let authority = headers::authority(head)?;
    let host = authority.to_str().ok().and_then(host_name).ok_or(BAD_HOST)?;
    if let Some(response) = answer_before_routing(&routing, &host, head) {
        return Ok(RequestPlan::Answer(response));
    }

    // From here on, the request counts for its route.
    let RouteMatch { mut route, rest } =
        routing.index.find(&host, head.uri.path()).ok_or(NO_ROUTE)?;
    if let Some(with_http1) = &route.for_websockets
        && headers::upgrade(head)
            .is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket"))
    {
        route = with_http1;
    }
    let mut exchange = HttpExchange::new(pool, client, route, head.version);
    exchange.real_client = real_client(client.ip, &head.headers, |ip| routing.trusts(ip));
    if routing.has_access_log {
        exchange.begin_log_line(&host, head);
    }

    let origin = RequestOrigin {
        address: &client.address,
        is_trusted: routing.trusts(client.ip),
        scheme: client.scheme,
    };
    let scheme =
        if origin.is_secure(&head.headers) { ClientScheme::Https } else { ClientScheme::Http };
    let admission = match admit(&exchange, &host, head.uri.path(), rest) {
        Ok(admission) => admission,
        Err(refusal) => {
            return Ok(RequestPlan::Answer(exchange.record_response(response::error(refusal))));
        }
    };

    if let Some(response) = redirect(&exchange, head, &host, scheme, routing.tls_port)? {
        return Ok(RequestPlan::Answer(exchange.record_response(response)));
    }
    if let Some(location) = folder_location(&route.spec, head, rest) {
        return Ok(RequestPlan::Answer(exchange.record_response(response::redirect(location)?)));
    }
    if !exchange.has_room() {
        return Ok(RequestPlan::Answer(exchange.record_response(response::error(OVERLOADED))));
    }

    exchange.is_restricted = admission.is_restricted;
    if route.keeps_visitors() {
        exchange.visitor =
            Some(Visitor::read(&head.headers, &route.service.cookie_name, &host, scheme));
    }
    if !route.guards.is_empty() {
        headers::remove_path_overrides(&mut head.headers);
    }
    let prefix_length = head.uri.path().len() - rest.len();
    headers::forward(&mut head.headers, authority, &origin);
    rewrite_target(head, &exchange.route.spec, prefix_length, body)?;
    Ok(RequestPlan::Forward(exchange, admission.password_files))
}

/// Checks the address of the client with the restrictions of its route's service. `rest` is the path after the prefix of
/// the route.
fn admit(
    exchange: &HttpExchange,
    host: &str,
    path: &str,
    rest: &str,
) -> Result<Admission, ProxyAnswer> {
    let HttpExchange { route, client, real_client, .. } = exchange;
    let is_stranger =
        is_under_localhost(host) && !is_from_this_machine(client.peer, *real_client, client.local);
    if route.guards.is_empty() && !is_stranger {
        return Ok(Admission::default());
    }

    let request = MatchedRequest::new(&route.spec, host, path, rest)?;
    if is_stranger && route.own_node_routes.iter().any(|own| request.falls_under(own)) {
        return Err(NOT_OWN_NODE);
    }
    check_address(&route.guards, &request, *real_client)
}

/// Returns the redirect to HTTPS or to another host, if the route asks for one. `scheme` is that of the original client.
fn redirect(
    exchange: &HttpExchange,
    head: &Parts,
    host: &str,
    scheme: ClientScheme,
    tls_port: u16,
) -> Result<Option<Response<AnswerBody>>, ProxyAnswer> {
    let spec = &exchange.route.spec;
    let target = head.uri.path_and_query().ok_or(BAD_PATH)?;
    let lacks_tls = spec.has_tls() && scheme == ClientScheme::Http;

    let location = match (spec.is_redirect(), lacks_tls) {
        (false, false) => return Ok(None),
        (false, true) => rewriting::https_location(host, tls_port, target),
        (true, true) => rewriting::https_location(&spec.redirect, tls_port, target),
        (true, false) => {
            let authority = headers::authority(head)?;
            rewriting::location_on(
                &spec.redirect,
                scheme,
                authority.to_str().or(Err(BAD_HOST))?,
                target,
            )
        }
    };
    let mut response = response::redirect(location)?;

    if lacks_tls && headers::claims_https(&head.headers) {
        let sender = exchange.client.ip;
        exchange.pool.state.record_redirect_loop(sender);
        let explanation = format!(
            "{sender} forwards HTTPS as plain HTTP and is no trusted proxy, so this redirect repeats; \
             have it use HTTPS, or add it to --http-trusted-proxies\n"
        );
        *response.body_mut() = AnswerBody::Own(Some(explanation.into()));
    }
    Ok(Some(response))
}

/// Returns `/manual/` for the page `/manual` of a route that strips this prefix. The task cannot tell the two apart, and
/// its relative links lead out of the prefix without the slash. `rest` is the path after the prefix.
fn folder_location(spec: &HttpRoute, head: &Parts, rest: &str) -> Option<String> {
    let is_bare_prefix = spec.strip && !spec.path.is_empty() && rest.is_empty();
    if !is_bare_prefix || !is_for_page(head) {
        return None;
    }

    Some(match head.uri.query() {
        Some(query) => format!("{}/?{query}", spec.path),
        None => format!("{}/", spec.path),
    })
}

/// Whether a browser opens a page. Other clients may follow no redirect.
fn is_for_page(head: &Parts) -> bool {
    let accepted = head.headers.get(ACCEPT).and_then(|value| value.to_str().ok());

    matches!(head.method, Method::GET | Method::HEAD)
        && accepted.is_some_and(|types| types.contains("text/html"))
}

/// Gives a request the target and the version that the tasks of its route expect. The route has matched the first
/// `prefix_length` bytes of the path.
fn rewrite_target(
    head: &mut Parts,
    spec: &HttpRoute,
    prefix_length: usize,
    body: BodyPresence,
) -> Result<(), ProxyAnswer> {
    let mut target = head.uri.path_and_query().ok_or(BAD_PATH)?.clone();
    if spec.strip && !spec.path.is_empty() {
        target = rewriting::stripped_target(&head.uri.path()[prefix_length..], head.uri.query())?;
        head.headers.insert(FORWARDED_PREFIX, HeaderValue::try_from(&spec.path).or(Err(BAD_PATH))?);
    }

    if spec.h2c {
        let scheme = if spec.task_tls { Scheme::HTTPS } else { Scheme::HTTP };
        return rewriting::convert_to_http2(head, scheme, target);
    }
    rewriting::convert_to_http1(head, target, body);
    Ok(())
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
