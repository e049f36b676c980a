//! Answers one request: by itself, or with the response of a task.

use std::{
    rc::Rc,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use http::{
    HeaderValue, Method, Request, Response, Version,
    header::{CONNECTION, HOST},
    request::Parts,
};
use http_body::Body;
use hyper::{body::Incoming, upgrade::OnUpgrade};

use crate::{
    body::AnswerBody,
    client::HttpClient,
    exchange::HttpExchange,
    forward::forward,
    logic::{
        answers::{NO_PASSWORD, ProxyAnswer},
        compression::CodingRequest,
        hashes::Credentials,
        headers,
        limits::source_of,
        rewriting::BodyPresence,
    },
    passwords::PasswordFile,
    plan::{RequestPlan, plan},
    pool::ConnectionPool,
    response,
};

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
        Ok(RequestPlan::Forward(exchange, password_files)) => {
            ask_task(exchange, password_files, Request::from_parts(head, body), upgrade).await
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

/// Checks the password of a request, if it needs one, and returns the response of a task.
async fn ask_task(
    mut exchange: Box<HttpExchange>,
    password_files: Vec<Arc<PasswordFile>>,
    request: Request<Incoming>,
    upgrade: Option<ClientUpgrade>,
) -> Response<AnswerBody> {
    let (mut head, body) = request.into_parts();
    let state = exchange.pool.state;
    // The future is boxed, so that it does not enlarge that of every request.
    if !password_files.is_empty()
        && let Err(refusal) = Box::pin(check_password(&exchange, &password_files, &head)).await
    {
        return exchange.record_response(response::error(refusal));
    }

    let coding = exchange.route.spec.compress.then(|| CodingRequest::read(&head));
    if let Some(coding) = &coding {
        coding.restore_tags(&mut head);
    }

    let upgrade = upgrade.and_then(|upgrade| upgrade.offer_to_task(&mut head));
    let host = exchange.route.spec.prefix_redirects.then(|| requested_host(&head));
    let response = match forward(&mut exchange, head, body).await {
        Ok(mut response) => {
            if let Some(host) = host {
                response::prefix_redirect(response.headers_mut(), &host, &exchange.route.spec.path);
            }
            response::from_task(exchange, response, upgrade)
        }
        Err(answer) => return exchange.record_response(response::error(answer)),
    };

    match coding {
        Some(coding) => response::compress(response, coding, &state.encoders),
        None => response,
    }
}

async fn check_password(
    exchange: &HttpExchange,
    files: &[Arc<PasswordFile>],
    head: &Parts,
) -> Result<(), ProxyAnswer> {
    let credentials = Credentials::read(&head.headers).ok_or(NO_PASSWORD)?;
    let source = source_of(exchange.real_client.unwrap_or(exchange.client.ip));

    for file in files {
        file.check(&credentials, source, &exchange.pool.state.password_turns).await?;
    }
    Ok(())
}

/// Returns the host of a request that is ready for its task, without the port.
fn requested_host(head: &Parts) -> String {
    let header = head.headers.get(HOST).and_then(|value| value.to_str().ok());
    let authority = header.or(head.uri.host()).unwrap_or_default();
    authority.split(':').next().unwrap_or_default().to_owned()
}
