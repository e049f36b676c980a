//! Serves the queries of tasks over UDP and TCP.

use std::{
    cell::{Ref, RefCell},
    fs::{self, File},
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    rc::Rc,
    time::Duration,
};

use hickory_proto::op::ResponseCode;
use ipnet::Ipv4Net;
use protocol::random::os_random;
use protocol::swarm::{OverlayPort, OverlaySettings};
use tokio::{
    net::{TcpListener, TcpStream, UdpSocket},
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    loaded::LoadedState,
    message::{ClientQuery, DATAGRAM_BYTES_MAX, Reaction},
    shared_port,
    shares::{SharePermit, Shares},
    upstream::{DnsTransport, Forwarder, PORT, read_frame, write_frame},
};
use crate::{
    kernel::namespace::within,
    logic::encryption::WIREGUARD_ID,
    machine::{FileVersion, Machine},
};

/// How many forwarded queries and TCP connections one task may have open, and all tasks together.
const OPEN_PER_CLIENT_MAX: usize = 256;
const OPEN_MAX: usize = 4096;

/// How long a TCP connection may take for one query and its response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The delay after a failed accept, which usually means that no descriptors are left.
pub(super) const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A task, known by its address in a network.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Client {
    vxlan_id: u32,
    address: Ipv4Addr,
}

/// What all listeners share.
pub(super) struct NameServer {
    machine: Machine,
    forwarder: Forwarder,
    loaded: RefCell<LoadedState>,
    open: Shares<Client>,
}

/// Identifies the sender of a query. The listeners have only IPv4, so no other source occurs.
fn client(vxlan_id: u32, address: SocketAddr) -> Client {
    match address.ip() {
        IpAddr::V4(address) => Client { vxlan_id, address },
        IpAddr::V6(_) => Client { vxlan_id, address: Ipv4Addr::UNSPECIFIED },
    }
}

impl NameServer {
    pub(super) fn new(machine: Machine) -> Self {
        Self {
            forwarder: Forwarder::new(machine.clone()),
            machine,
            loaded: RefCell::default(),
            open: Shares::default(),
        }
    }

    /// Returns the state of the machine. It is read again when the daemon has replaced its file.
    fn state(&self) -> Ref<'_, LoadedState> {
        let path = self.machine.state_file();
        let version = FileVersion::of(&path);

        let has_changed = version != self.loaded.borrow().version;
        if has_changed
            && let Ok(bytes) = fs::read(&path)
            && let Some(state) = LoadedState::new(version, bytes)
        {
            self.loaded.replace(state);
        }
        self.loaded.borrow()
    }

    /// Returns the published ports that should answer on IPv6 too.
    pub(super) fn ipv6_ports(&self) -> Vec<OverlayPort> {
        self.state().ipv6_ports.clone()
    }

    /// Returns the settings of all networks. With encryption, WireGuard counts as a network without
    /// subnets, so that the resolver holds WireGuard's namespace open too.
    pub(super) fn settings(&self) -> Vec<OverlaySettings> {
        let mut settings = self.state().settings.clone();
        if settings.iter().any(|network| network.encrypted) {
            settings.push(OverlaySettings { vxlan_id: WIREGUARD_ID, ..Default::default() });
        }
        settings
    }

    /// Whether a task waits for a response.
    pub(super) fn is_busy(&self) -> bool {
        self.open.is_used()
    }

    /// Listens on the addresses of a router until the result is dropped.
    pub(super) fn listen(
        self: &Rc<Self>,
        namespace: &File,
        vxlan_id: u32,
        gateways: &[Ipv4Net],
    ) -> io::Result<JoinSet<()>> {
        let mut listeners = JoinSet::new();
        for gateway in gateways {
            let address = SocketAddr::from((gateway.addr(), PORT));
            let (udp, tcp) = within(namespace, || {
                Ok((shared_port::bind_udp(address)?, shared_port::listen_tcp(address)?))
            })?;

            listeners
                .spawn_local(self.clone().serve_udp(UdpSocket::from_std(udp.into())?, vxlan_id));
            listeners
                .spawn_local(self.clone().serve_tcp(TcpListener::from_std(tcp.into())?, vxlan_id));
        }
        Ok(listeners)
    }

    /// Counts a forwarded query or a connection, unless the task already has its share of them.
    fn permit(&self, client: Client) -> Option<SharePermit<Client>> {
        self.open.take(client, OPEN_PER_CLIENT_MAX, OPEN_MAX)
    }

    /// Answers a query from the names that the task may see, or says where to forward it.
    fn react(&self, query: &ClientQuery, Client { vxlan_id, address }: Client) -> Reaction {
        query.react(
            |question| self.state().names().answer(vxlan_id, address, question),
            &mut os_random(),
        )
    }

    /// Answers the datagrams of one router. A forwarded query runs in the background, so that a
    /// slow server delays no other query.
    async fn serve_udp(self: Rc<Self>, socket: UdpSocket, vxlan_id: u32) {
        let socket = Rc::new(socket);
        let mut forwarded = JoinSet::new();
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX.into()];

        loop {
            let Ok((length, source)) = socket.recv_from(&mut buffer).await else { continue };
            let Some(query) = DnsTransport::Udp.decode_query(&buffer[..length]) else { continue };
            let client = client(vxlan_id, source);

            // A failed send is ignored, because a client repeats a query without a response.
            let forwarding = match self.react(&query, client) {
                Reaction::Forward(forwarding) => forwarding,
                Reaction::Respond(response) => {
                    socket.send_to(&response, source).await.ok();
                    continue;
                }
            };
            let Some(permit) = self.permit(client) else {
                let failure = query.response(ResponseCode::ServFail, Vec::new());
                socket.send_to(&failure, source).await.ok();
                continue;
            };

            let server = self.clone();
            let socket = socket.clone();
            let bytes = buffer[..length].to_vec();
            // The set keeps finished queries until they are joined.
            while forwarded.try_join_next().is_some() {}
            forwarded.spawn_local(async move {
                let response = server
                    .forwarder
                    .forward(client.address, &bytes, forwarding, DnsTransport::Udp)
                    .await
                    .unwrap_or_else(|code| query.response(code, Vec::new()));
                socket.send_to(&response, source).await.ok();
                drop(permit);
            });
        }
    }

    /// Serves the connections of one router. A task that has used up its share of open queries and
    /// connections is disconnected.
    async fn serve_tcp(self: Rc<Self>, listener: TcpListener, vxlan_id: u32) {
        let mut connections = JoinSet::new();
        loop {
            let Ok((stream, source)) = listener.accept().await else {
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            let client = client(vxlan_id, source);
            let Some(permit) = self.permit(client) else { continue };

            while connections.try_join_next().is_some() {}
            connections.spawn_local(self.clone().serve_connection(stream, client, permit));
        }
    }

    /// Answers the queries of a connection until it ends, sends an invalid query, or is too slow.
    async fn serve_connection(
        self: Rc<Self>,
        mut stream: TcpStream,
        client: Client,
        _permit: SharePermit<Client>,
    ) {
        loop {
            let exchange = self.exchange(&mut stream, client);
            let Ok(Some(())) = timeout(CONNECTION_TIMEOUT, exchange).await else { return };
        }
    }

    /// Answers one query of a connection. Returns `None` if the connection should be closed.
    async fn exchange(&self, stream: &mut TcpStream, client: Client) -> Option<()> {
        let bytes = read_frame(stream).await.ok()?;
        let query = DnsTransport::Tcp.decode_query(&bytes)?;

        let response = match self.react(&query, client) {
            Reaction::Respond(response) => response,
            Reaction::Forward(forwarding) => self
                .forwarder
                .forward(client.address, &bytes, forwarding, DnsTransport::Tcp)
                .await
                .unwrap_or_else(|code| query.response(code, Vec::new())),
        };
        write_frame(stream, &response).await.ok()
    }
}
