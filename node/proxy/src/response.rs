//! Builds the responses that clients get, and starts the tunnel if a task switches protocols.

use bytes::Bytes;
use http::{
    HeaderMap, HeaderValue, Response, StatusCode, Version,
    header::{
        CACHE_CONTROL, CONTENT_LENGTH, CONTENT_LOCATION, CONTENT_TYPE, LOCATION, SET_COOKIE,
        UPGRADE, WWW_AUTHENTICATE,
    },
};
use hyper::{body::Incoming, upgrade::OnUpgrade};
use hyper_util::rt::TokioIo;

use crate::{
    body::AnswerBody,
    exchange::HttpExchange,
    gzip::{ENCODERS_MAX, GzipBody},
    logic::{
        answers::{BAD_PATH, BROKEN, ProxyAnswer},
        caching::{ClientDependence, make_private},
        compression::{BodyCoding, CodingRequest},
        headers,
        rewriting::prefixed_location,
    },
    traffic::Gauge,
    transport::detach,
    tunnel::tunnel,
};

/// Returns a response of the proxy itself without a body. No cache may store it, because it depends on the client, or on
/// the present state of the cluster.
pub(crate) fn empty(status: StatusCode) -> Response<AnswerBody> {
    let plain_text = HeaderValue::from_static("text/plain; charset=utf-8");

    let mut response = Response::new(AnswerBody::Own(None));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, plain_text);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Returns a response of the proxy itself in plain text.
pub(crate) fn text(status: StatusCode, text: impl Into<Bytes>) -> Response<AnswerBody> {
    empty(status).map(|_| AnswerBody::Own(Some(text.into())))
}

/// Returns the response that tells a client why its request has failed.
pub(crate) fn error(answer: ProxyAnswer) -> Response<AnswerBody> {
    let mut response = text(answer.status, answer.text);
    if answer.status == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static(r#"Basic realm="Restricted", charset="UTF-8""#);
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }
    response
}

/// Returns a redirect with status 308, after which a client keeps its method and body.
pub(crate) fn redirect(location: String) -> Result<Response<AnswerBody>, ProxyAnswer> {
    // A client may send its path as unescaped UTF-8, which a header accepts only as bytes.
    let location = HeaderValue::try_from(location.into_bytes()).or(Err(BAD_PATH))?;

    let mut response = empty(StatusCode::PERMANENT_REDIRECT);
    response.headers_mut().insert(LOCATION, location);
    // The redirect depends on the scheme and the port, which the key of a shared cache may lack.
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("private"));
    Ok(response)
}

/// Turns the response of a task into the response for the client. The body owns `exchange`, so the
/// request counts as open until the body has been sent.
pub(crate) fn from_task(
    mut exchange: Box<HttpExchange>,
    mut response: Response<Incoming>,
    client_upgrade: Option<OnUpgrade>,
) -> Response<AnswerBody> {
    // The version that the task speaks must not decide the version that the client gets.
    *response.version_mut() = Version::HTTP_11;

    let cookie = exchange.new_cookie();
    let dependence = ClientDependence {
        is_restricted: exchange.is_restricted,
        sets_cookie: cookie.is_some(),
        has_several_versions: exchange.route.arriving_version.is_some(),
    };
    if let Some(cookie) = cookie {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return switch_protocols(exchange, response, client_upgrade);
    }

    headers::remove_hop_by_hop(response.headers_mut());
    // A task may send `Content-Length` twice, and hyper does not pass such a response on. Inserting
    // the first value removes the others.
    if let Some(length) = response.headers().get(CONTENT_LENGTH).cloned() {
        response.headers_mut().insert(CONTENT_LENGTH, length);
    }

    if dependence.forbids_sharing(response.status(), response.headers()) {
        make_private(response.status(), response.headers_mut());
    }

    exchange.record_response(response).map(|body| AnswerBody::OfTask(body, exchange))
}

/// Adds the prefix of a route to the `Location` and `Content-Location` of a task's response.
pub(crate) fn prefix_redirect(headers: &mut HeaderMap, host: &str, prefix: &str) {
    for name in [LOCATION, CONTENT_LOCATION] {
        let location = headers.get(&name).and_then(|value| value.to_str().ok());
        let prefixed = location.and_then(|location| prefixed_location(location, host, prefix));
        if let Some(Ok(value)) = prefixed.map(HeaderValue::try_from) {
            headers.insert(name, value);
        }
    }
}

/// Compresses a response if it is a text, the client takes gzip, and the proxy has room for another encoder.
pub(crate) fn compress(
    mut response: Response<AnswerBody>,
    mut request: CodingRequest,
    encoders: &Gauge,
) -> Response<AnswerBody> {
    // A 304 needs no encoder, and must keep the tag of the client's copy.
    if encoders.get() >= ENCODERS_MAX && response.status() != StatusCode::NOT_MODIFIED {
        request.decline();
    }

    match request.negotiate(response.status(), response.headers_mut()) {
        BodyCoding::Gzip => {
            response.map(|body| AnswerBody::Compressed(GzipBody::new(body, encoders.add())))
        }
        BodyCoding::Unchanged => response,
    }
}

/// Passes on a task's switch of protocols, and joins both connections with a tunnel. A switch that
/// names no protocol, or that the client has not asked for, is an error of the task.
fn switch_protocols(
    mut exchange: Box<HttpExchange>,
    mut response: Response<Incoming>,
    client_upgrade: Option<OnUpgrade>,
) -> Response<AnswerBody> {
    let protocol = response.headers_mut().remove(UPGRADE);
    let task_upgrade = response.extensions_mut().remove::<OnUpgrade>();
    let (Some(protocol), Some(client), Some(task)) = (protocol, client_upgrade, task_upgrade)
    else {
        return exchange.record_response(error(BROKEN));
    };

    headers::remove_hop_by_hop(response.headers_mut());
    headers::add_upgrade(response.headers_mut(), protocol);
    let response = exchange.record_response(response);

    detach(async move {
        if let Ok((client, task)) = tokio::try_join!(client, task) {
            tunnel(TokioIo::new(client), TokioIo::new(task)).await.ok();
        }
        // The request counts as open for as long as its tunnel.
        drop(exchange);
    });
    response.map(|_| AnswerBody::Own(None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirect_keeps_a_target_that_is_not_ascii() {
        let location = "https://a.test/café?q=é";

        let response = redirect(location.to_owned()).unwrap();

        assert_eq!(response.headers()[LOCATION].as_bytes(), location.as_bytes());
    }
}
