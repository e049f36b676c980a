//! Accepts connections, closes those beyond the limits, and passes the others to serving threads.
//!
//! Clients are limited by source: an IPv4 address, or an IPv6 /64 subnet.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    net::{self, IpAddr},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use tokio::{
    io::AsyncReadExt,
    net::{TcpListener, TcpStream},
    sync::mpsc,
    time::{sleep, timeout},
};

use crate::{
    client::{HttpClient, SourceUsage},
    control::{RELAY, TLS},
    logic::{
        headers::ClientScheme,
        limits::source_of,
        proxy_protocol::{ConnectionStart, HEADER_BYTES_MAX, read_start},
        timeouts::HEAD_TIMEOUT,
    },
    state::ProxyState,
    traffic::GaugeUnit,
    transport::detach,
};

/// How many accepted connections wait for a thread. Others wait in the kernel.
pub(crate) const QUEUE_MAX: usize = 256;

/// The delay after a failed accept, which usually means that no descriptors are left.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The pause before another look at a header of the PROXY protocol that has arrived in part.
const HEADER_RETRY_DELAY: Duration = Duration::from_millis(10);

pub(crate) enum AcceptedPeer {
    Client(Arc<HttpClient>),
    /// The proxy of another node, counted among the connections of the relay.
    Node(GaugeUnit),
}

pub(crate) struct AcceptedConnection {
    pub(crate) socket: net::TcpStream,
    pub(crate) peer: AcceptedPeer,
}

/// What the listeners of the accepting thread share.
pub(crate) struct ConnectionAcceptor {
    state: &'static ProxyState,
    /// The queue of each serving thread.
    queues: Vec<mpsc::Sender<AcceptedConnection>>,
    sources: RefCell<BTreeMap<IpAddr, SourceUsage>>,
}

impl ConnectionAcceptor {
    pub(crate) fn new(
        state: &'static ProxyState,
        queues: Vec<mpsc::Sender<AcceptedConnection>>,
    ) -> Rc<Self> {
        Rc::new(Self { state, queues, sources: RefCell::default() })
    }

    /// Passes the connections of one listener to the serving threads in turn.
    pub(crate) async fn accept(self: Rc<Self>, socket_name: String, listener: TcpListener) {
        let scheme =
            if socket_name.starts_with(TLS) { ClientScheme::Https } else { ClientScheme::Http };

        for queue in self.queues.iter().cycle() {
            // Room in the queue is reserved before the accept, so that cancelling this future drops
            // no accepted connection.
            let room = queue.reserve().await;
            let accepted = listener.accept().await;
            let (Ok(room), Ok((socket, address))) = (room, accepted) else {
                // A lasting error, such as a lack of descriptors, must not cause a busy loop.
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };

            let ip = address.ip().to_canonical();
            let admitted = if socket_name == RELAY {
                self.admit_node(ip, &socket)
            } else if self.state.routing.load().takes_proxy_protocol_from(ip) {
                detach(self.clone().admit_through_balancer(socket, ip, scheme, queue.clone()));
                continue;
            } else {
                self.admit_client(ip, ip, &socket, scheme)
            };

            if let Some(peer) = admitted
                && let Ok(socket) = socket.into_std()
            {
                room.send(AcceptedConnection { socket, peer });
            }
        }
    }

    /// Admits the client that a balancer names with the PROXY protocol, or the balancer itself if it names none. Returns
    /// `None` if the connection is closed instead.
    async fn admit_through_balancer(
        self: Rc<Self>,
        mut socket: TcpStream,
        balancer: IpAddr,
        scheme: ClientScheme,
        queue: mpsc::Sender<AcceptedConnection>,
    ) -> Option<()> {
        // Until the client is known, the connection counts as one of the balancer.
        let of_balancer = self.admit_client(balancer, balancer, &socket, scheme)?;
        let client =
            timeout(HEAD_TIMEOUT, read_client(&mut socket, balancer, self.state)).await.ok()??;
        drop(of_balancer);

        let peer = self.admit_client(client, balancer, &socket, scheme)?;
        queue.send(AcceptedConnection { socket: socket.into_std().ok()?, peer }).await.ok()
    }

    /// Admits a caller of the relay if the caller is a node of the cluster and the relay has room.
    fn admit_node(&self, ip: IpAddr, socket: &TcpStream) -> Option<AcceptedPeer> {
        let relay = &self.state.relay;
        let is_node = socket.local_addr().is_ok_and(|local| relay.admits(ip, local.ip()));
        let has_room = relay.connections.get() < self.state.limit;

        (is_node && has_room).then(|| AcceptedPeer::Node(relay.connections.add()))
    }

    /// Admits a client if its source has room. The source's connections count twice, alone and
    /// within `all_connections`, so a source gets at most half of what the other sources leave of
    /// the limit.
    fn admit_client(
        &self,
        ip: IpAddr,
        peer: IpAddr,
        socket: &TcpStream,
        scheme: ClientScheme,
    ) -> Option<AcceptedPeer> {
        self.forget_unused_sources();

        let source = self.source_usage(ip);
        let all_connections = &self.state.connections;
        if source.connections.get() + all_connections.get() >= self.state.limit {
            return None;
        }

        let local = socket.local_addr().ok()?.ip();
        Some(AcceptedPeer::Client(HttpClient::new(
            ip,
            peer,
            local,
            scheme,
            source,
            all_connections,
        )))
    }

    /// Returns what the source of a client has in use. A trusted proxy, such as a load balancer in
    /// front of this node, stands for many clients, so each of its connections is a source of its
    /// own.
    fn source_usage(&self, ip: IpAddr) -> SourceUsage {
        if self.state.routing.load().trusts(ip) {
            return SourceUsage::default();
        }
        self.sources.borrow_mut().entry(source_of(ip)).or_default().clone()
    }

    /// Removes the sources without connections once they are the majority, so that scans of the map
    /// are rare. The margin of `QUEUE_MAX` spares a small map any scan.
    fn forget_unused_sources(&self) {
        let mut sources = self.sources.borrow_mut();
        if sources.len() > 2 * self.state.connections.get() + QUEUE_MAX {
            sources.retain(|_, source| source.connections.get() > 0);
        }
    }
}

/// Takes a header of the PROXY protocol from a socket, and nothing that follows it. Returns the client, which is the
/// balancer if no header names another one, or `None` if the connection is of no use.
async fn read_client(
    socket: &mut TcpStream,
    balancer: IpAddr,
    state: &ProxyState,
) -> Option<IpAddr> {
    let mut start = [0; HEADER_BYTES_MAX];
    loop {
        let received = socket.peek(&mut start).await.ok().filter(|count| *count > 0)?;

        match read_start(&start[..received]) {
            ConnectionStart::Header { length, client } => {
                socket.read_exact(&mut start[..length]).await.ok()?;
                return Some(client.unwrap_or(balancer));
            }
            ConnectionStart::NoHeader if state.routing.load().requires_proxy_header => {
                state.record_missing_header(balancer);
                return None;
            }
            ConnectionStart::NoHeader => return Some(balancer),
            // Another `peek` would return the same bytes at once.
            ConnectionStart::Incomplete => sleep(HEADER_RETRY_DELAY).await,
            ConnectionStart::Malformed => return None,
        }
    }
}
