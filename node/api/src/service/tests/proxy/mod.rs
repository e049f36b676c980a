//! Forwarding to the leader, over HTTP/2 in memory and with a paused clock.

mod faults;
mod joining;
mod net;
mod passing;

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use actors_runtime::environment::testing::environment;
use actors_security::access::logic::ApiListener;
use actors_state::{
    raft::{GroupMember, RaftGroup},
    store::View,
};
use arc_swap::ArcSwap;
use futures_util::FutureExt;
use http::{HeaderValue, Request};
use hyper::body::Incoming;
use node_transport::remote::{LeaderConnections, MemberAddresses, Peer};
use protocol::wire::NodeRole;
use tokio::{sync::oneshot, task::AbortHandle};
use tonic::{Status, body::Body, transport::Channel};
use tower::{Layer, ServiceBuilder, service_fn};

use self::net::{Heard, Leader, Net, SILENT};
use super::{Access, ApiLayer, access, subject};
use crate::service::{Proxy, ShutdownSignal};

const WRITE: &str = "/docker.swarmkit.v1.Control/CreateService";
const READ: &str = "/docker.swarmkit.v1.Control/ListServices";
const HEARTBEAT: &str = "/docker.swarmkit.v1.Dispatcher/Heartbeat";
const SESSION: &str = "/docker.swarmkit.v1.Dispatcher/Session";
const UPLOAD: &str = "/docker.swarmkit.v1.LogBroker/PublishLogs";
const RENEW: &str = "/docker.swarmkit.v1.NodeCA/IssueNodeCertificate";
const WATCH: &str = "/docker.swarmkit.v1.Watch/Watch";

/// The raft IDs of the tested manager, of the leader, of a third manager, and of one that does not answer.
const OWN: u64 = 1;
const LEADER: u64 = 2;
const THIRD: u64 = 3;
const MUTE: u64 = 4;

/// The tested manager, which does not lead, and others that may.
struct World {
    net: Net,
    standing: RaftGroup,
    /// The committed view of the tested manager.
    view: Arc<ArcSwap<View>>,
    heard: Heard,
    leader: Leader,
    /// How many calls the tested manager declines because it knows no leader.
    own_refusals: Arc<AtomicUsize>,
    serving: AbortHandle,
    /// Stops the tested manager.
    stop: Option<oneshot::Sender<()>>,
    end: ShutdownSignal,
}

impl World {
    /// Starts a leader, and a manager that knows it.
    fn new() -> Self {
        let mut net = Net::default();
        let (leader, heard) = Leader::new("leader");
        let serving = listen(&mut net, "host2:1", &leader);
        let standing = RaftGroup::default();
        let (stop, stopped) = oneshot::channel();
        let (stop, end) = (Some(stop), stopped.map(drop).boxed().shared());
        let own_refusals = Arc::default();
        let view = Arc::new(ArcSwap::from_pointee(access::view()));
        let world = Self { net, standing, view, heard, leader, own_refusals, serving, stop, end };
        world.elect(Some(LEADER));
        world
    }

    /// Sets the leader that the tested manager knows.
    fn elect(&self, leader: Option<u64>) {
        let member = |raft_id| {
            let address =
                if raft_id == MUTE { SILENT.to_owned() } else { format!("host{raft_id}:1") };
            GroupMember { raft_id, node_id: format!("m{raft_id}"), address }
        };
        self.standing.set_for_test(OWN, leader, [OWN, LEADER, THIRD, MUTE].map(member).into());
    }

    /// Connects to the tested manager, as `peer` or through its control socket.
    async fn client(&mut self, peer: Option<Peer>) -> Channel {
        let listener = if peer.is_some() { ApiListener::Network } else { ApiListener::Socket };
        let view = self.view.clone();
        let access = Access {
            listener,
            own: subject("m1", NodeRole::Manager),
            view: Arc::new(move || View::clone(&view.load())),
            clock: environment().clock,
        };
        let (directory, connections) =
            (MemberAddresses::new(self.standing.clone()), LeaderConnections::new(self.net.dial()));
        let proxy = Proxy::new(directory, connections, WAIT_TIMEOUT, self.end.clone());
        let refusals = self.own_refusals.clone();
        let here = service_fn(move |request: Request<Body>| {
            let declines = refusals.load(Ordering::Relaxed) > 0;
            if declines {
                refusals.fetch_sub(1, Ordering::Relaxed);
            }
            async move {
                let mut response = Status::ok("").into_http::<Body>();
                *response.body_mut() = request.into_body();
                if declines {
                    response = Status::unavailable("raft: no elected cluster leader").into_http();
                }
                response.headers_mut().insert("answered-by", HeaderValue::from_static("here"));
                Ok::<_, Infallible>(response)
            }
        });
        let services = ServiceBuilder::new()
            .map_request(move |request: Request<Incoming>| {
                let mut request = request.map(Body::new);
                if let Some(peer) = &peer {
                    request.extensions_mut().insert(peer.clone());
                }
                request
            })
            .service(ApiLayer::new(access, Some(proxy)).layer(here));
        self.net.listen("host1:1", services);
        (self.net.dial())("host1:1".to_owned()).await.expect("it listens").channel
    }

    /// Returns the number of calls that the leader has received since the last check.
    fn times_asked(&mut self) -> usize {
        std::iter::from_fn(|| self.heard.asked.try_recv().ok()).count()
    }
}

fn listen(net: &mut Net, address: &str, leader: &Leader) -> AbortHandle {
    let leader = leader.clone();
    net.listen(address, service_fn(move |request| leader.clone().answer(request)))
}

fn manager() -> Peer {
    access::peer(Some(("m3", NodeRole::Manager, access::VALID)))
}

/// A request whose header `do` tells the leader how to answer.
fn request(path: &str, what: &'static str, body: Body) -> Request<Body> {
    let mut request = Request::post(path).body(body).expect("a request");
    request.headers_mut().insert("do", HeaderValue::from_static(what));
    request
}

/// A request body that never sends anything.
fn endless() -> Body {
    let nothing = tokio_stream::pending::<Result<http_body::Frame<bytes::Bytes>, Status>>();
    Body::new(http_body_util::StreamBody::new(nothing))
}

fn message(path: &str, what: &'static str) -> Request<Body> {
    request(path, what, Body::new(http_body_util::Full::new(net::framed(b"message"))))
}

/// How long calls wait for a leader in these tests.
const WAIT_TIMEOUT: Duration = Duration::from_secs(3);

/// Enough for several attempts. It ends between two of them.
const A_MOMENT: Duration = Duration::from_millis(410);

/// More than a call needs that waits for nothing, and less than the delay between two attempts.
const AT_ONCE: Duration = Duration::from_millis(5);
