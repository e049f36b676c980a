//! What a handler knows of its request: the socket, the version, the parameters and the body. Each socket also has
//! limits on what its clients may use.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use actors_runtime::supervision::Address;
use axum::{
    body::Body,
    extract::{FromRequest, FromRequestParts, RawPathParams, Request},
};
use http::{HeaderMap, StatusCode, Uri, request::Parts};
use http_body_util::LengthLimitError;
use node_containers::SocketMount;
use node_os::audit::AuditClient;
use prost_types::Timestamp;
use protocol::{docker_api::SocketRole, wire::Version};
use serde_json::Value;
use tokio::time::timeout;
use tower::ServiceExt;

use crate::{
    cluster::{ControlApi, ListLimits},
    container_sockets::ContainerSockets,
    engine::EngineProxy,
    error::{Error, Result},
    events::EventFeed,
    filters::{self, Filters},
    json::{self, Json},
    node::{ClusterMember, Config, GrpcCalls, NodeState},
    quota::{Quota, QuotaPermit},
};

/// The minor numbers of the API versions that are served.
pub(crate) const VERSION_MIN: u32 = 24;
pub(crate) const VERSION_MAX: u32 = 53;

/// How many connections a socket may have. Tools that collect logs open one for each container.
pub(crate) const CONNECTIONS_MAX: usize = 1_024;

/// The size of a body that this API reads itself. Managers accept no larger request.
pub(crate) const BODY_BYTES_MAX: usize = 4 << 20;

/// How long a client may take to send such a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// How many such bodies one socket reads at once. Further ones wait.
const BODIES_MAX: usize = 32;

/// How many streams of events and service logs one socket serves at once.
pub(crate) const STREAMS_MAX: usize = 128;

/// How long a request waits for a node that starts or changes its role.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

const NO_CLUSTER: &str = "This node is not a swarm manager. Use \"docker swarm init\" or \"docker \
                          swarm join\" to connect this node to swarm and try again.";
const LOCKED: &str = "Swarm is encrypted and needs to be unlocked before it can be used. Please use \
                      \"docker swarm unlock\" to unlock it.";
const NO_MANAGER: &str = "This node is not a swarm manager. Worker nodes can't be used to view or \
                          modify cluster state. Please run this command on a manager node or promote \
                          the current node to a manager.";

/// What all sockets share.
pub(crate) struct Api {
    pub(crate) config: Config,
    pub(crate) engine: EngineProxy,
    pub(crate) events: EventFeed,
    pub(crate) container_sockets: Address<ContainerSockets>,
}

/// One socket with its limits: that of the operator, or that of a task.
pub(crate) struct ApiSocket {
    pub(crate) api: Arc<Api>,
    pub(crate) is_viewer: bool,
    /// The ID of the task that has it.
    pub(crate) task: Option<String>,
    pub(crate) lists: ListLimits,
    pub(crate) connections: Quota,
    bodies: Quota,
    streams: Quota,
}

impl ApiSocket {
    pub(crate) fn new(api: Arc<Api>, is_viewer: bool) -> Self {
        Self {
            api,
            is_viewer,
            task: None,
            lists: ListLimits::default(),
            connections: Quota::new(CONNECTIONS_MAX),
            bodies: Quota::new(BODIES_MAX),
            streams: Quota::new(STREAMS_MAX),
        }
    }

    /// Returns the socket of a task. Besides its own limits, it shares overall limits with all
    /// sockets that are made from `self`, so that many tasks together cannot exhaust the daemon.
    pub(crate) fn for_task(&self, task: String, role: SocketRole) -> Self {
        Self {
            api: self.api.clone(),
            is_viewer: role != SocketRole::Full,
            task: Some(task),
            lists: self.lists.sibling(),
            connections: self.connections.sibling(),
            bodies: self.bodies.sibling(),
            streams: self.streams.sibling(),
        }
    }
}

/// The socket, the client and the API version of a request, in its extensions.
#[derive(Clone)]
pub(crate) struct CallOrigin {
    pub(crate) socket: Arc<ApiSocket>,
    pub(crate) client: Arc<AuditClient>,
    pub(crate) version: u32,
}

/// A request without its body.
pub(crate) struct Call {
    pub(crate) socket: Arc<ApiSocket>,
    client: Arc<AuditClient>,
    /// The minor number of the API version.
    pub(crate) version: u32,
    /// The parameter in the path.
    pub(crate) id: String,
    pub(crate) headers: HeaderMap,
    /// The path without the version, and the query.
    pub(crate) uri: Uri,
    query: BTreeMap<String, String>,
}

fn origin(extensions: &http::Extensions) -> CallOrigin {
    extensions.get().cloned().expect("every request gets its origin before it is routed")
}

impl<S: Send + Sync> FromRequestParts<S> for Call {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let CallOrigin { socket, client, version } = origin(&parts.extensions);
        let parameters = RawPathParams::from_request_parts(parts, state).await;
        let id =
            parameters.iter().flatten().next().map(|(_, id)| id.to_owned()).unwrap_or_default();
        let query = serde_urlencoded::from_str(parts.uri.query().unwrap_or_default());
        let query = query.map_err(|error| Error::invalid(format!("invalid query: {error}")))?;
        let (headers, uri) = (parts.headers.clone(), parts.uri.clone());
        Ok(Self { socket, client, version, id, headers, uri, query })
    }
}

impl Call {
    pub(crate) fn engine(&self) -> &EngineProxy {
        &self.socket.api.engine
    }

    /// Returns services that log their calls as those of this client.
    pub(crate) fn as_client(&self, calls: &GrpcCalls) -> GrpcCalls {
        let client = self.client.clone();
        GrpcCalls::new(calls.clone().map_request(move |mut request: http::Request<_>| {
            request.extensions_mut().insert(AuditClient::clone(&client));
            request
        }))
    }

    /// The path and the query.
    pub(crate) fn target(&self) -> &str {
        self.uri.path_and_query().map_or("/", |target| target.as_str())
    }

    /// Returns the path and the query, with `value` for the parameter `name`.
    pub(crate) fn target_with(&self, name: &str, value: String) -> String {
        let mut query = self.query.clone();
        query.insert(name.to_owned(), value);
        format!("{}?{}", self.uri.path(), serde_urlencoded::to_string(query).unwrap_or_default())
    }

    /// A parameter of the query, which is empty if it is missing.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.query.get(name).map_or("", String::as_str)
    }

    /// A flag for which every value is true that does not look false.
    pub(crate) fn flag(&self, name: &str) -> bool {
        !["", "0", "no", "false", "none"].contains(&&*self.text(name).trim().to_lowercase())
    }

    /// A flag with the values of Go's `strconv.ParseBool`.
    pub(crate) fn strict_flag(&self, name: &str) -> Result<bool> {
        match self.text(name) {
            "1" | "t" | "T" | "TRUE" | "true" | "True" => Ok(true),
            "" | "0" | "f" | "F" | "FALSE" | "false" | "False" => Ok(false),
            other => Err(Error::invalid(format!("invalid value for {name}: {other}"))),
        }
    }

    pub(crate) fn time(&self, name: &str) -> Result<Option<Timestamp>> {
        Some(self.text(name)).filter(|text| !text.is_empty()).map(filters::timestamp).transpose()
    }

    /// The version of the object that an update is based on.
    pub(crate) fn object_version(&self, kind: &str) -> Result<Option<Version>> {
        let text = self.text("version");
        let invalid =
            |_| Error::invalid(format!("invalid {kind} version '{text}': expected a number"));
        Ok(Some(Version { index: text.parse().map_err(invalid)? }))
    }

    pub(crate) fn filters(&self) -> Result<Filters> {
        Filters::parse(self.text("filters"))
    }

    /// The credentials for a registry, which are empty if the client has sent none.
    pub(crate) fn registry_auth(&self) -> String {
        let header = self.headers.get("x-registry-auth").and_then(|value| value.to_str().ok());
        header.unwrap_or_default().to_owned()
    }

    /// Counts a stream until the permit is dropped.
    pub(crate) fn begin_stream(&self) -> Result<QuotaPermit> {
        self.socket.streams.try_take(1).ok_or_else(|| {
            Error::unavailable(format!(
                "this socket has {STREAMS_MAX} streams of events and service logs, the limit, \
                 or all tasks have too many: end some"
            ))
        })
    }

    /// Returns this node if it has a cluster and is not locked.
    pub(crate) async fn member(&self) -> Result<Option<Arc<ClusterMember>>> {
        let mut state = self.socket.api.config.state.clone();
        let settled = state.wait_for(|state| !matches!(state, NodeState::Changing));
        let settled = timeout(CHANGE_TIMEOUT, settled).await.ok().and_then(Result::ok);
        match settled.as_deref() {
            Some(NodeState::Member(member)) => Ok(Some(member.clone())),
            Some(NodeState::Idle | NodeState::Locked) => Ok(None),
            Some(NodeState::Changing) | None => Err(Error::unavailable(
                "this node is starting, joining, leaving or changing its role: try again",
            )),
        }
    }

    /// Returns the control API if this socket has one.
    pub(crate) fn control_of(&self, member: Arc<ClusterMember>) -> Option<ControlApi> {
        let ApiSocket { is_viewer, lists, task, .. } = &*self.socket;
        // A worker has to ask the leader, which answers only on behalf of tasks with the role
        // viewer. A container that is no task therefore gets no control API on a worker.
        let is_known_viewer = *is_viewer && task.as_deref().is_none_or(SocketMount::is_of_task);
        let has_control = member.is_manager || is_known_viewer;

        has_control.then(|| ControlApi {
            calls: self.as_client(&member.calls),
            member,
            is_viewer: *is_viewer,
            limits: lists.clone(),
        })
    }

    /// For endpoints that also have local objects.
    pub(crate) async fn control_if_any(&self) -> Result<Option<ControlApi>> {
        Ok(self.member().await?.and_then(|member| self.control_of(member)))
    }

    pub(crate) fn is_locked(&self) -> bool {
        matches!(*self.socket.api.config.state.borrow(), NodeState::Locked)
    }

    /// For endpoints of managers.
    pub(crate) async fn control(&self) -> Result<ControlApi> {
        let missing = || Error::unavailable(if self.is_locked() { LOCKED } else { NO_CLUSTER });
        let member = self.member().await?.ok_or_else(missing)?;
        self.control_of(member).ok_or_else(|| Error::unavailable(NO_MANAGER))
    }
}

/// The body of a request.
pub(crate) struct JsonBody(pub(crate) Value);

impl JsonBody {
    pub(crate) fn parse(text: &[u8]) -> Result<Self> {
        if text.trim_ascii().is_empty() {
            return Err(Error::invalid("invalid JSON: got EOF while reading request body"));
        }
        match serde_json::from_slice(text) {
            Ok(value @ Value::Object(_)) => Ok(Self(value)),
            Ok(Value::Null) => Ok(Self(Value::Object(Default::default()))),
            Ok(_) => Err(Error::invalid("invalid JSON: expected an object")),
            Err(error) => Err(Error::invalid(format!("invalid JSON: {error}"))),
        }
    }

    pub(crate) fn read<T: Json>(&self) -> Result<T> {
        Ok(json::read(&self.0)?)
    }
}

impl<S: Send + Sync> FromRequest<S> for JsonBody {
    type Rejection = Error;

    async fn from_request(request: Request<Body>, _: &S) -> Result<Self> {
        let socket = origin(request.extensions()).socket;
        let _turn = socket.bodies.take().await;
        let read = axum::body::to_bytes(request.into_body(), BODY_BYTES_MAX);
        match timeout(BODY_TIMEOUT, read).await.map(|read| read.map_err(axum::Error::into_inner)) {
            Ok(Ok(text)) => Self::parse(&text),
            Ok(Err(error)) if error.is::<LengthLimitError>() => Err(Error::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                format!("the request body is larger than {} MiB", BODY_BYTES_MAX >> 20),
            )),
            Ok(Err(error)) => Err(Error::invalid(format!("cannot read the request body: {error}"))),
            Err(_) => {
                Err(Error::new(StatusCode::REQUEST_TIMEOUT, "the request body is incomplete"))
            }
        }
    }
}
