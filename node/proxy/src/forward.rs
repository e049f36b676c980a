//! Sends a request to tasks until one of them returns the headers of a response.
//!
//! A backend is a port of a task. The exchange holds the route and the counters of the request.

use std::{future::pending, sync::Arc, time::Duration};

use http::{Request, Response, request::Parts};
use http_body::Body;
use hyper::{body::Incoming, client::conn::TrySendError};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use crate::{
    exchange::{HttpExchange, RespondingTask},
    logic::{
        answers::{BAD_BODY, BROKEN, LATE, ProxyAnswer},
        headers::has_other_coding,
        selection::TaskGroup,
        waiting::SEARCH_TIMEOUT,
    },
    pool::{BackendConnection, ConnectionReuse},
    routing::TaskBackend,
    search::{select_backend, wait_for_tasks},
    state::ProxyState,
    upload::UploadBody,
};

/// How often a request that waits for a task checks whether the task's node is down.
const LOSS_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the response of a task. A request that may have reached a task is sent once more only if
/// it is idempotent, has no body, and got no answer. If a task accepts no connection, nothing was
/// sent, so the next task is tried.
pub(crate) async fn forward(
    exchange: &mut HttpExchange,
    head: Parts,
    body: Incoming,
) -> Result<Response<Incoming>, ProxyAnswer> {
    let state = exchange.pool.state;
    exchange.keeps_awake = exchange.route.activity().map(|activity| activity.open.begin());
    let mut delivery = Delivery::new(exchange);
    let mut request = delivery.first_request(head, body);

    loop {
        let backend = delivery.next_backend().await?;
        let load = backend.requests.add();
        let Some(mut connection) = delivery.connect(&backend).await else { continue };

        let autoscaling_load =
            delivery.exchange.route.activity().map(|activity| activity.at_tasks.begin());
        delivery.exchange.sent_to = Some(backend.key.group);
        let result = tokio::select! {
            biased;
            result = connection.send(request) => result,
            () = delivery.route_timeout() => {
                backend.record_failure("did not answer within the timeout of the route");
                return Err(LATE);
            }
            () = loss_of(&backend, state) => {
                request = delivery.repeat_elsewhere(backend)?;
                continue;
            }
        };

        match result {
            // The client could not decode a transfer coding such as gzip, because the proxy removes
            // `Transfer-Encoding`.
            Ok(response) if has_other_coding(response.headers()) => return Err(BROKEN),
            Ok(response) => {
                delivery.record_success(RespondingTask {
                    connection,
                    _load: load,
                    _autoscaling_load: autoscaling_load,
                });
                return Ok(response);
            }
            Err(failure) => request = delivery.prepare_retry(&connection, failure)?,
        }
    }
}

/// Resolves when the node of a task is marked as down. Such a node closes no connection, so nothing else would end the wait.
async fn loss_of(backend: &TaskBackend, state: &ProxyState) {
    loop {
        sleep(LOSS_CHECK_INTERVAL).await;
        if state.routing.load().is_lost(&backend.key.task) {
            return;
        }
    }
}

/// What the attempts to deliver one request share. The futures of rare steps are boxed, so that
/// they do not enlarge the future of every request.
struct Delivery<'a> {
    exchange: &'a mut HttpExchange,
    /// Resolves at the end of the upload, if the request has a body.
    upload_end: Option<oneshot::Receiver<()>>,
    /// A copy of a request that may be repeated once.
    spare_head: Option<Parts>,
    /// The tasks that have failed this request since its last pause.
    tried: Vec<Arc<TaskBackend>>,
    reuse: ConnectionReuse,
    /// The time after the last pause or refusal. Most requests need not read the clock again.
    now: Instant,
    search_start: Instant,
}

impl<'a> Delivery<'a> {
    fn new(exchange: &'a mut HttpExchange) -> Self {
        Self {
            now: exchange.start,
            search_start: exchange.start,
            exchange,
            upload_end: None,
            spare_head: None,
            tried: Vec::new(),
            reuse: ConnectionReuse::OnlyFresh,
        }
    }

    /// Builds the request for the first attempt, and keeps a copy if repeating it is safe.
    fn first_request(&mut self, head: Parts, body: Incoming) -> Request<UploadBody> {
        if !body.is_end_stream() {
            let (end_sender, end) = oneshot::channel();
            self.upload_end = Some(end);
            let upload = UploadBody::new(body, self.exchange.client.clone(), end_sender);
            return Request::from_parts(head, upload);
        }

        if head.method.is_idempotent() {
            self.spare_head = Some(head.clone());
            // With a copy, the request can risk a long idle connection that the task may be
            // closing.
            self.reuse = ConnectionReuse::Any;
        }
        Request::from_parts(head, UploadBody::EMPTY)
    }

    /// Returns the task to try next. If none is left, it pauses and considers all tasks again,
    /// because a task may be starting. After the route's search timeout, `wait_for_tasks` fails,
    /// which ends the loop.
    async fn next_backend(&mut self) -> Result<Arc<TaskBackend>, ProxyAnswer> {
        loop {
            let has_time = self.now - self.search_start < self.exchange.route.search_timeout();
            if has_time && let Some(backend) = select_backend(self.exchange, &self.tried) {
                return Ok(backend);
            }

            Box::pin(wait_for_tasks(self.exchange, self.search_start)).await?;
            self.tried.clear();
            self.now = Instant::now();
        }
    }

    /// Returns a pooled or a new connection to a task, or `None` if none can be opened. An attempt
    /// to reach a canary is counted either way.
    async fn connect(&mut self, backend: &Arc<TaskBackend>) -> Option<BackendConnection> {
        if let Some(counters) = self.exchange.canaries() {
            counters.record_attempt(backend.key.group);
        }

        let pool = &self.exchange.pool;
        if let Some(pooled) = pool.take(backend, self.reuse, self.now) {
            return Some(pooled);
        }

        let connection = Box::pin(pool.connect(backend)).await;
        if connection.is_none() {
            self.record_refusal(backend);
        }
        connection
    }

    /// Records that a task has accepted no connection, so that another task gets the request. If
    /// the task is a canary that has had time to start, the refusal counts as a failed request,
    /// because a canary that never listens must not be promoted.
    fn record_refusal(&mut self, backend: &Arc<TaskBackend>) {
        self.tried.push(backend.clone());
        self.now = Instant::now();

        let should_listen = self.now - backend.since >= SEARCH_TIMEOUT;
        if let Some(counters) = self.exchange.canaries()
            && backend.key.group == TaskGroup::Canary
            && should_listen
        {
            counters.record_failed_request(TaskGroup::Canary);
        }
    }

    /// Resolves when the timeout of the route has passed, and never for a route without a timeout.
    /// The time counts from the end of the upload, so that a slow client does not use up the task's
    /// time.
    async fn route_timeout(&mut self) {
        if let Some(upload_end) = &mut self.upload_end
            && !upload_end.is_terminated()
        {
            upload_end.await.ok();
        }

        match self.exchange.route.timeout() {
            Some(timeout) => sleep(timeout).await,
            None => pending().await,
        }
    }

    /// Records that a task has answered. The exchange keeps the connection to the task, on which
    /// the body of the response follows.
    fn record_success(&mut self, task: RespondingTask) {
        let backend = &task.connection.backend;
        backend.record_success();
        if let Some(counters) = self.exchange.canaries() {
            counters.record_request(backend.key.group);
        }

        self.exchange.responder = Some(task);
    }

    /// Gives up a task whose node is down, and returns the request for another task if repeating it is safe.
    fn repeat_elsewhere(
        &mut self,
        lost: Arc<TaskBackend>,
    ) -> Result<Request<UploadBody>, ProxyAnswer> {
        // The loss of a node says nothing about the version that ran there.
        self.exchange.sent_to = None;
        self.tried.push(lost);
        // The time at the lost task must not use up the time to find another one.
        self.search_start = Instant::now();
        self.now = self.search_start;

        let head = self.spare_head.take().ok_or(BROKEN)?;
        self.reuse = ConnectionReuse::OnlyFresh;
        Ok(Request::from_parts(head, UploadBody::EMPTY))
    }

    /// Records a failed attempt, and returns the request for another attempt on a new connection. A
    /// retry is safe if nothing was sent, or if the request has a spare copy and got no answer.
    fn prepare_retry(
        &mut self,
        connection: &BackendConnection,
        mut failure: TrySendError<Request<UploadBody>>,
    ) -> Result<Request<UploadBody>, ProxyAnswer> {
        // This attempt is judged below, so the end of the exchange must not count it against the
        // task again.
        self.exchange.sent_to = None;
        self.reuse = ConnectionReuse::Never;
        let unsent_request = failure.take_message();
        let error = failure.into_error();

        // hyper reports a failure of the body that it was given, the client's upload, as a user
        // error.
        let is_fault_of_client = error.is_user() && self.upload_end.is_some();
        if is_fault_of_client {
            return Err(BAD_BODY);
        }

        // A task may close an idle connection at any time. So the failure of a pooled connection
        // counts against the task only if the request cannot be sent again.
        let backend = &connection.backend;
        let is_request_lost = unsent_request.is_none() && self.spare_head.is_none();
        let is_fault_of_task = connection.is_new || is_request_lost;
        if is_fault_of_task && let Some(counters) = self.exchange.canaries() {
            counters.record_failed_request(backend.key.group);
        }
        // A new connection was never idle, so the task itself is faulty, and requests should avoid
        // it.
        if connection.is_new {
            backend.record_invalid_response(&error);
            self.tried.push(backend.clone());
        }

        if let Some(request) = unsent_request {
            return Ok(request);
        }
        // A parse error means that the task has sent something, though not valid HTTP.
        let has_task_answered = error.is_parse();
        match self.spare_head.take() {
            Some(head) if !has_task_answered => Ok(Request::from_parts(head, UploadBody::EMPTY)),
            Some(_) | None => Err(BROKEN),
        }
    }
}
