//! A routed request until the end of its response: what it has in use, and what is recorded.
//!
//! That span is called an exchange. During a canary update, its outcome counts for a group of
//! tasks: the canaries, or the old tasks.

use std::{
    net::IpAddr,
    rc::Rc,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, Version, request::Parts};
use http_body::Frame;
use serde_json::{Value, json};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use tokio::time::Instant;

use crate::{
    canaries::CanaryCounters,
    client::HttpClient,
    load::OpenRequest,
    logic::{
        headers::is_grpc_error,
        limits::RequestCounts,
        selection::TaskGroup,
        visitors::{Assignment, Visitor},
    },
    pool::{BackendConnection, ConnectionPool},
    routing::ServedRoute,
    traffic::{Gauge, GaugeUnit},
};

/// How many characters of a method and of a path the access log has.
const LOGGED_METHOD_MAX: usize = 32;
const LOGGED_PATH_MAX: usize = 512;

/// The task that sends the response.
pub(crate) struct RespondingTask {
    pub(crate) connection: BackendConnection,
    /// Counts the request in the load of the task.
    pub(crate) _load: GaugeUnit,
    /// Counts the request in the load of an autoscaled service.
    pub(crate) _autoscaling_load: Option<OpenRequest>,
}

pub(crate) struct HttpExchange {
    pub(crate) pool: Rc<ConnectionPool>,
    pub(crate) route: Arc<ServedRoute>,
    pub(crate) start: Instant,
    pub(crate) responder: Option<RespondingTask>,
    pub(crate) client: Arc<HttpClient>,
    /// The address of the client behind any trusted proxies; `None` if they do not name it.
    pub(crate) real_client: Option<IpAddr>,
    /// Whether the request falls under `allow` or `auth`.
    pub(crate) is_restricted: bool,
    /// Set until the client has room for the next part of the response.
    pub(crate) waiting_for_client: Option<GaugeUnit>,
    /// Keeps an autoscaled service from sleeping.
    pub(crate) keeps_awake: Option<OpenRequest>,
    /// Set if the route keeps visitors with a version or a task.
    pub(crate) visitor: Option<Visitor>,
    /// The group of the task that has the request, while one has it.
    pub(crate) sent_to: Option<TaskGroup>,
    client_version: Version,
    has_failed: bool,
    /// Whether the status is from 400 to 499.
    is_rejected: bool,
    response_bytes: usize,
    log_line: Option<Value>,
    _counted: [GaugeUnit; 5],
}

impl HttpExchange {
    /// Begins an exchange. Until it is dropped, it counts as an open request of the proxy, the
    /// service, the route, the client's address and its connection. Limits, metrics and idle
    /// timeouts read those counts.
    pub(crate) fn new(
        pool: &Rc<ConnectionPool>,
        client: &Arc<HttpClient>,
        route: &Arc<ServedRoute>,
        client_version: Version,
    ) -> Box<Self> {
        let gauges = [
            &pool.state.requests,
            &route.service.requests,
            &route.counters.active,
            &client.source.requests,
            &client.requests,
        ];

        Box::new(Self {
            pool: pool.clone(),
            route: route.clone(),
            start: Instant::now(),
            responder: None,
            client: client.clone(),
            real_client: None,
            is_restricted: false,
            waiting_for_client: None,
            keeps_awake: None,
            visitor: None,
            sent_to: None,
            client_version,
            has_failed: false,
            is_rejected: false,
            response_bytes: 0,
            log_line: None,
            _counted: gauges.map(Gauge::add),
        })
    }

    /// Returns the counters by which canaries are judged, if the service has canaries.
    pub(crate) fn canaries(&self) -> Option<&CanaryCounters> {
        self.route.measured.as_ref()?.canaries.as_deref()
    }

    /// Returns whether the request is within the limits, and the proxy still takes requests. A
    /// proxy that was replaced a while ago takes none, because its routes are outdated.
    pub(crate) fn has_room(&self) -> bool {
        let state = self.pool.state;
        let counts = RequestCounts {
            of_source: self.client.source.requests.get(),
            of_service: self.route.service.requests.get(),
            total: state.requests.get(),
        };
        counts.is_within(state.limit) && !state.is_outdated.load(Relaxed)
    }

    /// Begins the line that the access log gets at the end of the exchange. Queries often have
    /// secrets, and are left out.
    pub(crate) fn begin_log_line(&mut self, host: &str, request: &Parts) {
        self.log_line = Some(json!({
            "time": OffsetDateTime::now_utc().format(&Rfc3339).ok(),
            "client": self.real_client.unwrap_or(self.client.ip),
            "peer": self.client.peer,
            // The precision cuts a text to that many characters.
            "method": format!("{:.LOGGED_METHOD_MAX$}", request.method.as_str()),
            "host": host,
            "path": format!("{:.LOGGED_PATH_MAX$}", request.uri.path()),
            "service": self.route.service.name,
        }));
    }

    /// Returns the cookie that leads the visitor back to the version or the task that responds, if it needs a new one.
    pub(crate) fn new_cookie(&self) -> Option<HeaderValue> {
        let visitor = self.visitor.as_ref()?;
        let backend = &self.responder.as_ref()?.connection.backend;

        let served = Assignment {
            version: backend.key.version,
            task: self.route.spec.affinity.then_some(backend.tag),
        };
        visitor.new_cookie(&self.route.service.cookie_name, served)
    }

    /// Records the status and the latency of a response, and whether the response reports a failure
    /// of the server. Returns the response unchanged.
    pub(crate) fn record_response<B>(&mut self, response: Response<B>) -> Response<B> {
        let status = response.status();
        self.route.counters.record(status, self.start.elapsed());
        if let Some(line) = &mut self.log_line {
            line["status"] = status.as_u16().into();
        }

        self.is_rejected = status.is_client_error();
        self.has_failed =
            status >= StatusCode::INTERNAL_SERVER_ERROR || is_grpc_error(response.headers());
        response
    }

    /// Records a frame of the response: its bytes, or the failure that gRPC reports in trailers.
    pub(crate) fn record_frame(&mut self, frame: &Frame<Bytes>) {
        let bytes = frame.data_ref().map_or(0, Bytes::len);
        self.response_bytes += bytes;
        self.client.body_bytes.fetch_add(bytes, Relaxed);

        self.has_failed |= frame.trailers_ref().is_some_and(is_grpc_error);
    }

    /// Records that the response has broken off. A client of HTTP/1 learns that from a reset of its
    /// connection, while HTTP/2 resets only the stream.
    pub(crate) fn record_broken_body(&mut self) {
        self.has_failed = true;
        self.client.is_cut.store(self.client_version < Version::HTTP_2, Relaxed);
    }

    /// If the request has failed during a canary update, counts the failure against the group of
    /// the task that had the request last.
    fn record_canary_outcome(&self) {
        let Some(counters) = self.canaries() else { return };
        let Some(group) = self.sent_to else { return };

        if self.responder.is_none() {
            // Clients give up on a task that hangs, so a request without a response has failed.
            counters.record_failed_request(group);
        } else if self.has_failed {
            // The request itself was counted when the response began.
            counters.record_error(group);
        } else if self.is_rejected {
            counters.record_rejection(group);
        }
    }

    /// Queues the line of the access log for the daemon. A full queue drops the line, because
    /// requests must not wait for the daemon.
    fn finish_log_line(&mut self) {
        let Some(mut line) = self.log_line.take() else { return };
        let task_id = self.responder.as_ref().map(|task| task.connection.backend.key.task.as_str());
        line["task"] = task_id.into();
        line["bytes"] = self.response_bytes.into();
        line["seconds"] = self.start.elapsed().as_secs_f64().into();

        if self.pool.state.log.try_send(format!("{line}\n")).is_err() {
            self.pool.state.dropped_lines.fetch_add(1, Relaxed);
        }
    }
}

impl Drop for HttpExchange {
    /// Records the outcome, also if the client has gone, and returns the connection to the pool.
    fn drop(&mut self) {
        self.client.record_served();
        self.record_canary_outcome();
        if self.has_failed {
            self.route.counters.errors.fetch_add(1, Relaxed);
        }
        self.finish_log_line();

        if let Some(task) = self.responder.take() {
            self.pool.put(task.connection);
        }
    }
}
