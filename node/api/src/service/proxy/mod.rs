//! Forwards leader-only calls from any manager to the leader, byte by byte. The services do not know of it.

mod request;
mod response;

use std::time::Duration;

use actors_security::access::logic::ForwardedIdentity;
use actors_state::raft::LeaderLocation;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use node_transport::remote::{
    ConnectionKind, LeaderConnections, MemberAddresses, PresentedCertificate, error_chain,
};
use protocol::random::os_random;
use protocol::rpc::Rpc;
use rand::RngExt;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Status, body::Body};
use tower::ServiceExt;

use self::{
    request::{BufferLimits, BufferedRequest},
    response::{ForwardedBody, was_not_sent},
};
use super::{
    ShutdownSignal,
    access::{
        Access, COMMON_NAME, CONTROL_SOCKET, FORWARDED, IncomingCall, ORGANIZATION, REDIRECT,
        REMOTE_ADDRESS, UNIT,
    },
    status::{
        certificate_replaced, forwarder_rejected, is_forwarder_rejected, is_not_leader,
        leader_lost, leader_unreachable, lost_quorum, no_leader_found, redirect_loop, stopping,
    },
};

/// The services whose streams carry volumes or images.
const BULK_SERVICES: [&str; 5] = [
    "/swarm.v1.ClusterBackups/",
    "/swarm.v1.ClusterImages/",
    "/swarm.v1.ExecBroker/",
    "/swarm.v1.VolumeBackups/",
    "/swarm.v1.VolumeData/",
];

/// Delay before a call is sent again to a leader that did not accept it.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// How long a former leader has to begin its response once its successor is known. One that runs has learned of
/// the election at the same time as this manager.
const SUCCESSION_TIMEOUT: Duration = Duration::from_millis(200);
/// The longest time without a leader before SwarmKit's managers start an election, and one second more.
const SWARMKIT_LEADER_TIMEOUT: Duration = Duration::from_secs(21);

/// The longest wait for a response, even if the leader does not change: a learner does not notice
/// that its leader has stopped.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The period within which the streams of agents move to a new certificate of this manager, each at
/// a random time.
const STREAM_ROTATION_PERIOD: Duration = Duration::from_secs(120);

/// The service that agents call.
const DISPATCHER: &str = "/docker.swarmkit.v1.Dispatcher/";

/// Forwards calls to the leader.
#[derive(Clone)]
pub struct Proxy {
    /// The leader and the addresses of all members.
    directory: MemberAddresses,
    connections: LeaderConnections,
    /// How long a call waits for a leader, and how long a forwarded call waits for the answer of a
    /// leader that has lost its leadership.
    leader_timeout: Duration,
    /// The memory for buffered messages.
    buffer_limits: BufferLimits,
    /// Resolves when the daemon ends. Forwarded streams end then, like those that this manager serves itself.
    end: ShutdownSignal,
}

impl Proxy {
    /// Finds the leader in `directory`. `leader_timeout` must be longer than an election takes.
    pub fn new(
        directory: MemberAddresses,
        connections: LeaderConnections,
        leader_timeout: Duration,
        end: ShutdownSignal,
    ) -> Self {
        Self { directory, connections, leader_timeout, buffer_limits: BufferLimits::default(), end }
    }
}

/// Where a call is answered.
pub(super) enum ProxyOutcome {
    /// By this manager. The buffered call can be forwarded if this manager finds that it does not lead.
    Local(Request<Body>, Option<Box<BufferedCall>>),
    /// By the leader, or not at all. This is the response.
    Answered(Response<Body>),
}

/// A call that can be retried.
pub(super) struct BufferedCall {
    parcel: BufferedRequest,
    /// When it stops waiting for a leader.
    deadline: Instant,
}

impl BufferedCall {
    fn here(mut self) -> ProxyOutcome {
        let request = self.parcel.take_local().expect("it is whole");
        let kept = self.parcel.is_whole().then(|| Box::new(self));
        ProxyOutcome::Local(request, kept)
    }
}

/// Another manager that leads, with its address.
struct RemoteLeader {
    raft_id: u64,
    address: String,
}

enum LeaderLookup {
    Local,
    Remote(RemoteLeader),
    Unknown,
}

/// The result of one attempt to forward a call.
enum ForwardResult {
    /// The leader has answered.
    Answered(Response<Body>),
    /// The manager answers that it does not lead.
    NotLeader(Status),
    /// The leader did not receive the call, or the call only reads.
    Retryable(String),
    /// The leader may have received the call.
    OutcomeUnknown,
}

impl Proxy {
    /// Forwards a call if another manager leads.
    pub(super) async fn forward(
        &self,
        access: &Access,
        arrival: &IncomingCall,
        request: Request<Body>,
    ) -> ProxyOutcome {
        let subject = match access.forwarded_identity(arrival) {
            Ok(subject) => subject,
            Err(refused) => return ProxyOutcome::Answered(refused.into_http()),
        };
        let deadline = Instant::now() + self.patience();
        let leader = self.leader(deadline).await;
        let refused = match &leader {
            LeaderLookup::Local if !is_buffered(arrival) => {
                return ProxyOutcome::Local(request, None);
            }
            LeaderLookup::Local => access.check_access(arrival).err(),
            LeaderLookup::Unknown => Some(lost_quorum()),
            LeaderLookup::Remote(_) if arrival.is_forwarded() => {
                Some(redirect_loop(&arrival.redirects))
            }
            LeaderLookup::Remote(_) => None,
        };
        let buffered = match refused {
            Some(refused) => Err(refused),
            None => self.buffer(arrival, subject, request).await,
        };
        match buffered {
            Ok(parcel) => self.forward_to(arrival, leader, BufferedCall { parcel, deadline }).await,
            Err(refused) => ProxyOutcome::Answered(refused.into_http()),
        }
    }

    /// Retries a call after this manager has answered that it does not lead: it may lead by now, or
    /// another manager does. Returns any other response unchanged, and this one too after the deadline.
    pub(super) async fn retry(
        &self,
        arrival: &IncomingCall,
        kept: Box<BufferedCall>,
        answered: Response<Body>,
    ) -> Result<ProxyOutcome, Response<Body>> {
        let status = Status::from_header_map(answered.headers());
        let is_declined = status.is_some_and(|status| is_not_leader(&status));
        if !is_declined || Instant::now() >= kept.deadline {
            return Err(answered);
        }
        drop(answered);
        let own = self.directory.group().status().raft_id;
        self.wait_to_retry(own).await;
        let leader = self.leader(kept.deadline).await;
        Ok(self.forward_to(arrival, leader, *kept).await)
    }

    async fn forward_to(
        &self,
        arrival: &IncomingCall,
        leader: LeaderLookup,
        kept: BufferedCall,
    ) -> ProxyOutcome {
        match leader {
            LeaderLookup::Local => kept.here(),
            // Its future is large, and would be copied for every call that the leader answers.
            LeaderLookup::Remote(leader) => {
                Box::pin(self.send_until_accepted(arrival, leader, kept)).await
            }
            LeaderLookup::Unknown => ProxyOutcome::Answered(lost_quorum().into_http()),
        }
    }

    async fn buffer(
        &self,
        arrival: &IncomingCall,
        subject: Option<ForwardedIdentity>,
        request: Request<Body>,
    ) -> Result<BufferedRequest, Status> {
        let limit = match &subject {
            _ if arrival.is_own() => &self.buffer_limits.own,
            _ if arrival.operator().is_some() => &self.buffer_limits.operators,
            Some(_) => &self.buffer_limits.nodes,
            None => &self.buffer_limits.anonymous,
        };
        BufferedRequest::read(arrival.rpc, headers(arrival, subject)?, request, limit).await
    }

    /// Retries until the leader has received the call, or may have.
    async fn send_until_accepted(
        &self,
        arrival: &IncomingCall,
        mut leader: RemoteLeader,
        mut kept: BufferedCall,
    ) -> ProxyOutcome {
        loop {
            let refused = match self.attempt(arrival, &leader, &mut kept).await {
                ForwardResult::Answered(response) => return ProxyOutcome::Answered(response),
                ForwardResult::OutcomeUnknown => {
                    return ProxyOutcome::Answered(leader_lost(writes(arrival.rpc)).into_http());
                }
                ForwardResult::NotLeader(status) => no_leader_found(status).into_http(),
                ForwardResult::Retryable(reason) => leader_unreachable(&reason).into_http(),
            };
            if !kept.parcel.is_whole() || Instant::now() >= kept.deadline {
                return ProxyOutcome::Answered(refused);
            }
            self.wait_to_retry(leader.raft_id).await;
            leader = match self.leader(kept.deadline).await {
                LeaderLookup::Local => return kept.here(),
                LeaderLookup::Remote(leader) => leader,
                LeaderLookup::Unknown => return ProxyOutcome::Answered(lost_quorum().into_http()),
            };
        }
    }

    async fn attempt(
        &self,
        arrival: &IncomingCall,
        leader: &RemoteLeader,
        BufferedCall { parcel, deadline }: &mut BufferedCall,
    ) -> ForwardResult {
        let rpc = arrival.rpc;
        let kind = connection_kind(arrival);
        let connected = tokio::select! {
            biased;
            connected = timeout_at(*deadline, self.connections.get(&leader.address, kind)) => connected,
            () = self.changes(leader.raft_id) => {
                return ForwardResult::Retryable("another leads now".to_owned());
            }
        };
        let (channel, shown) = match connected {
            Ok(Ok(found)) => found,
            Ok(Err(error)) => return ForwardResult::Retryable(error_chain(&error)),
            Err(_) => {
                return ForwardResult::Retryable(format!("{} does not answer", leader.address));
            }
        };
        let Some(request) = parcel.copy() else { return ForwardResult::OutcomeUnknown };
        let mut gives_up = self.cancel_signal(rpc, leader.raft_id, shown);
        let answered = tokio::select! {
            biased;
            answered = channel.oneshot(request) => answered,
            status = &mut gives_up => return ForwardResult::Answered(status.into_http()),
            () = self.has_successor(leader.raft_id), if is_unary(rpc) => {
                return match writes(rpc) {
                    true => ForwardResult::OutcomeUnknown,
                    false => ForwardResult::Retryable("another leads now".to_owned()),
                };
            }
        };
        match answered {
            Ok(response) => match Status::from_header_map(response.headers()) {
                Some(status) if is_not_leader(&status) => ForwardResult::NotLeader(status),
                Some(status) if self.is_rejected(&status, arrival) => {
                    ForwardResult::Answered(forwarder_rejected(status.message()).into_http())
                }
                // A response with a status in its headers has no body.
                Some(_) => ForwardResult::Answered(response),
                None => ForwardResult::Answered(response.map(|body| {
                    Body::new(ForwardedBody::new(body, gives_up, leader_lost(writes(rpc))))
                })),
            },
            Err(error) if was_not_sent(&error) => ForwardResult::Retryable(error_chain(&error)),
            Err(error) => {
                tracing::debug!(%error, path = rpc.path, "lost the leader before it answered");
                ForwardResult::OutcomeUnknown
            }
        }
    }

    /// Whether the leader rejects this manager, not the original caller.
    fn is_rejected(&self, status: &Status, arrival: &IncomingCall) -> bool {
        let own = self.directory.node_id(self.directory.group().status().raft_id);
        is_forwarder_rejected(status, arrival.is_own(), own.as_ref())
    }

    /// Waits for a leader until `deadline`.
    async fn leader(&self, deadline: Instant) -> LeaderLookup {
        // Most calls find one at once, without a subscription.
        if let Some(known) = self.lookup() {
            return known;
        }
        let found = timeout_at(deadline, self.directory.wait_for(|| self.lookup())).await;
        found.unwrap_or(LeaderLookup::Unknown)
    }

    fn lookup(&self) -> Option<LeaderLookup> {
        match self.directory.group().status().leader() {
            LeaderLocation::Local => Some(LeaderLookup::Local),
            LeaderLocation::Remote(member) => {
                let raft_id = member.raft_id;
                let address = self.directory.address(raft_id)?;
                Some(LeaderLookup::Remote(RemoteLeader { raft_id, address }))
            }
            LeaderLocation::Unknown => None,
        }
    }

    /// Waits until a call that a member did not accept can be sent again: as soon as that member no
    /// longer leads, otherwise after a delay.
    async fn wait_to_retry(&self, raft_id: u64) {
        timeout(RETRY_DELAY, self.changes(raft_id)).await.ok();
    }

    /// Resolves when the response to a call is no longer awaited, with the status that ends it.
    ///
    /// A stream ends when its leader is lost. Other calls wait longer, because a former leader may
    /// still report their result. When this manager stops, streams end and other calls may finish.
    ///
    /// The streams of agents move one by one to a connection with the current certificate. The
    /// leader closes the old connection, with all its streams, when the old certificate expires.
    fn cancel_signal(
        &self,
        rpc: &Rpc,
        raft_id: u64,
        shown: PresentedCertificate,
    ) -> response::CancelFuture {
        let (proxy, end, lost) = (self.clone(), self.end.clone(), leader_lost(writes(rpc)));
        let (is_unary, is_of_agent) = (is_unary(rpc), is_of_agent(rpc));
        Box::pin(async move {
            let changes = async {
                if is_unary {
                    proxy.changes(raft_id).await;
                    sleep(proxy.patience()).await;
                } else {
                    proxy.is_lost(raft_id).await;
                }
            };
            tokio::select! {
                biased;
                () = changes => lost,
                () = end, if !is_unary => stopping(),
                () = is_replaced(shown), if !is_unary && is_of_agent => certificate_replaced(),
                () = sleep(RESPONSE_TIMEOUT), if is_unary => lost,
            }
        })
    }

    /// With SwarmKit managers in the raft group, an election may take as long as among those.
    fn patience(&self) -> Duration {
        match self.directory.has_swarmkit_members() {
            true => self.leader_timeout.max(SWARMKIT_LEADER_TIMEOUT),
            false => self.leader_timeout,
        }
    }

    /// Resolves when the member no longer leads.
    async fn changes(&self, raft_id: u64) {
        let mut group = self.directory.group().subscribe();
        // The channel does not close, because `self` holds its sender.
        group.wait_for(|group| group.leader != Some(raft_id)).await.ok();
    }

    /// Resolves shortly after another member has become the leader.
    async fn has_successor(&self, raft_id: u64) {
        let mut group = self.directory.group().subscribe();
        group.wait_for(|group| group.leader.is_some_and(|leader| leader != raft_id)).await.ok();
        sleep(SUCCESSION_TIMEOUT).await;
    }

    /// Resolves when another member leads, or when none has led for as long as calls wait for a
    /// leader. This manager may lose sight of its leader for a moment.
    async fn is_lost(&self, raft_id: u64) {
        let mut group = self.directory.group().subscribe();
        loop {
            self.changes(raft_id).await;
            let next = group.wait_for(|group| group.leader.is_some());
            match timeout(self.patience(), next).await {
                Ok(Ok(next)) if next.leader == Some(raft_id) => {}
                Ok(_) | Err(_) => return,
            }
        }
    }
}

/// Whether a call that this manager answers is buffered until then. The forwarding manager buffers
/// a forwarded call. Agents and nodes that request a certificate retry by themselves; there are
/// many agents, and certificate requests may come from anonymous clients.
fn is_buffered(arrival: &IncomingCall) -> bool {
    let asks_again = is_of_agent(arrival.rpc) || arrival.rpc.allows_anonymous;
    is_unary(arrival.rpc) && !asks_again && !arrival.is_forwarded()
}

fn is_of_agent(rpc: &Rpc) -> bool {
    rpc.path.starts_with(DISPATCHER)
}

/// Resolves within minutes after this node has replaced the certificate that it presented.
async fn is_replaced(shown: PresentedCertificate) {
    let moment = os_random().random_range(Duration::ZERO..STREAM_ROTATION_PERIOD);
    sleep(moment).await;
    while !shown.is_outdated() {
        sleep(STREAM_ROTATION_PERIOD).await;
    }
}

/// Returns on which connection to the leader a call is forwarded.
fn connection_kind(call: &IncomingCall) -> ConnectionKind {
    // Operators make all their calls on one connection. Their logs and watches must not get large windows here.
    let can_carry_bulk = BULK_SERVICES.iter().any(|service| call.rpc.path.starts_with(service));
    let asks_for_bulk = call.peer.as_ref().is_none_or(|peer| peer.is_bulk);

    if is_unary(call.rpc) {
        ConnectionKind::Unary
    } else if can_carry_bulk && asks_for_bulk {
        ConnectionKind::Bulk
    } else {
        ConnectionKind::Streams
    }
}

fn is_unary(rpc: &Rpc) -> bool {
    !rpc.client_streaming && !rpc.server_streaming
}

/// Whether a call may write. Streams write in small steps and are reopened by their callers, so
/// they do not count.
fn writes(rpc: &Rpc) -> bool {
    is_unary(rpc) && !rpc.is_read_only
}

/// Returns the headers that name the caller to the leader. For an anonymous client they are empty:
/// without them, the leader would take the call for this manager's own.
fn headers(
    arrival: &IncomingCall,
    subject: Option<ForwardedIdentity>,
) -> Result<HeaderMap, Status> {
    let mut headers = HeaderMap::new();
    let Some(peer) = &arrival.peer else {
        headers.insert(REDIRECT, HeaderValue::from_static(CONTROL_SOCKET));
        return Ok(headers);
    };
    let ForwardedIdentity { common_name, organization, units } = subject.unwrap_or_default();
    let address = peer.address.to_string();
    for (key, value) in [
        (FORWARDED, "true"),
        (COMMON_NAME, &common_name),
        (ORGANIZATION, &organization),
        (UNIT, units.first().map_or("", String::as_str)),
        (REMOTE_ADDRESS, &address),
        (REDIRECT, &address),
    ] {
        let value = HeaderValue::from_str(value).map_err(|_| {
            Status::permission_denied(
                "cannot forward the call: the subject of the client certificate contains invalid \
                 characters",
            )
        })?;
        headers.insert(HeaderName::from_static(key), value);
    }
    Ok(headers)
}
