//! Forwards the queries that the cluster cannot answer: to the engine's resolver in the container,
//! then to the servers of the spec, of the engine or of the host.
//!
//! The engine's resolver is Docker's DNS server at 127.0.0.11. Only it knows the names in Docker's
//! own networks.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs::{self, File},
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    ops::Range,
    time::Duration,
};

use hickory_proto::op::ResponseCode;
use protocol::random::os_random;
use rand::RngExt;
use socket2::{Domain, Socket, Type};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream, UdpSocket},
    time::{Instant, sleep, timeout},
};

use super::message::{ClientQuery, DATAGRAM_BYTES_MAX};
use crate::{
    data_path::{ELSEWHERE, source_for},
    kernel::{container, host::is_local, namespace::within},
    logic::{
        container::{ENGINE_MARK, ENGINE_RESOLVER, settings},
        names::Forwarding,
    },
    machine::{Machine, NameSources},
};

pub(super) const PORT: u16 = 53;

/// How many servers are tried, as in the C library, and how long each may take.
const SERVERS_MAX: usize = 3;
const SERVER_TIMEOUT: Duration = Duration::from_secs(2);

/// The codes `SERVFAIL` and `REFUSED`, after which the next server is tried.
const FAILURE_CODES: [u8; 2] = [2, 5];

/// How long the engine's resolver may take.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a query that has timed out at the engine may still come back from there.
const ENGINE_RETURN_TIMEOUT: Duration = Duration::from_secs(10);

/// What is added to the ID of a query for the engine. The result is never near the original.
const ENGINE_ID_OFFSETS: Range<u16> = 0x0100..0xff00;

/// How long the first query of a container waits until its node has learnt its process.
const START_TIMEOUT: Duration = Duration::from_secs(3);
const START_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The shorter wait after a restart of the container, when no daemon may run to record its process.
const RESTART_TIMEOUT: Duration = Duration::from_millis(300);

/// The layout of the header of a message, which begins with the ID (RFC 1035).
const HEADER_BYTES: usize = 12;
const ID_BYTES: usize = 2;
const CODE_OFFSET: usize = 3;
const CODE_MASK: u8 = 0xf;

/// How a query has arrived. It is forwarded in the same way, so that the response fits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DnsTransport {
    Udp,
    Tcp,
}

impl DnsTransport {
    /// Decodes a query that has arrived over this transport. The transport limits the size of the
    /// response.
    pub(super) fn decode_query(self, bytes: &[u8]) -> Option<ClientQuery> {
        ClientQuery::decode(bytes, self == Self::Tcp)
    }
}

/// The network namespace from which a server is called.
#[derive(Clone, Copy)]
enum QuerySource<'a> {
    Host,
    Container(&'a File),
}

pub(super) struct Forwarder {
    machine: Machine,
    /// When each open query was sent to the engine, by its [`identity`]. The engine passes the
    /// queries that it cannot answer back to this resolver.
    at_engine: RefCell<BTreeMap<Vec<u8>, Instant>>,
}

/// Returns the ID and the name of a query, which stay the same when the engine passes it on.
fn identity(query: &[u8]) -> Vec<u8> {
    let id = query.iter().take(ID_BYTES);
    // The name follows the header, and ends with a zero byte.
    let name = query.iter().skip(HEADER_BYTES).take_while(|byte| **byte != 0);
    id.chain(name).copied().collect()
}

/// Reads the code from the header of a response, without decoding its records.
fn response_code(response: &[u8]) -> Option<u8> {
    Some(response.get(CODE_OFFSET)? & CODE_MASK)
}

impl Forwarder {
    pub(super) fn new(machine: Machine) -> Self {
        Self { machine, at_engine: RefCell::default() }
    }

    /// Returns another server's response to a valid query, or the code that the client gets. The
    /// engine's resolver and the servers of the task's spec are asked from the container's network
    /// namespace. If the spec has no servers, or that namespace is not found, the host asks
    /// instead.
    pub(super) async fn forward(
        &self,
        client: Ipv4Addr,
        query: &[u8],
        forwarding: Forwarding,
        transport: DnsTransport,
    ) -> Result<Vec<u8>, ResponseCode> {
        // The engine's resolver passes a query that it cannot answer back to this resolver.
        // Forwarding that query again would send it in a circle.
        let is_back_from_engine = self.at_engine.borrow().contains_key(&identity(query));
        if is_back_from_engine {
            return Err(ResponseCode::NXDomain);
        }

        let sources = self.machine.name_sources(client).unwrap_or_default();
        let has_own_servers = !forwarding.servers.is_empty();
        let needs_namespace = sources.has_engine_names || has_own_servers;
        let namespace = if needs_namespace {
            self.namespace_within_timeout(client, &sources).await
        } else {
            None
        };

        if let Some(namespace) = &namespace {
            let container = QuerySource::Container(namespace);
            if sources.has_engine_names
                && let Some(response) = self.ask_engine(container, query, transport).await
            {
                return Ok(response);
            }
            // As with Docker, the servers of the spec are called from the container.
            if has_own_servers {
                return ask_in_turn(container, query, &forwarding.servers, transport).await;
            }
        }

        // The host must not carry queries out for a container that has no way out itself.
        let is_isolated = forwarding.is_internal && !namespace.is_some_and(has_default_route);
        if is_isolated {
            return Err(ResponseCode::NXDomain);
        }

        let servers = servers_for_host(forwarding.servers, &sources);
        ask_in_turn(QuerySource::Host, query, &servers, transport).await
    }

    /// Returns the network namespace of a client. A container can send a query before the daemon
    /// has recorded the container's process ID, so this waits for a moment. The wait is shorter
    /// after a restart of the container, when no daemon may be running.
    async fn namespace_within_timeout(
        &self,
        client: Ipv4Addr,
        sources: &NameSources,
    ) -> Option<File> {
        let is_first_start = sources.pid == 0;
        let limit = if is_first_start { START_TIMEOUT } else { RESTART_TIMEOUT };
        timeout(limit, self.poll_namespace(client)).await.ok().flatten()
    }

    /// Waits until the process ID that the daemon has recorded for `client` leads to a network
    /// namespace with that address, and returns the namespace. Until then, the record may name a
    /// process from before a restart of the container.
    async fn poll_namespace(&self, client: Ipv4Addr) -> Option<File> {
        let has_client =
            |namespace: &File| within(namespace, || Ok(is_local(client))).unwrap_or(false);
        loop {
            let pid = self.machine.name_sources(client)?.pid;
            if let Some(namespace) = container::open(pid)
                && has_client(&namespace)
            {
                return Some(namespace);
            }
            sleep(START_POLL_INTERVAL).await;
        }
    }

    /// Asks the engine's resolver, and returns the response if the engine knows the name. The
    /// engine passes other queries back to this resolver, which recognizes them by ID and name in
    /// `at_engine`. So the query gets a new ID: otherwise a client's retry would look like a query
    /// that has come back.
    async fn ask_engine(
        &self,
        container: QuerySource<'_>,
        query: &[u8],
        transport: DnsTransport,
    ) -> Option<Vec<u8>> {
        let (client_id, after_id) = query.split_first_chunk::<ID_BYTES>()?;
        let own_id = u16::from_be_bytes(*client_id)
            .wrapping_add(os_random().random_range(ENGINE_ID_OFFSETS));
        let own_query = [&own_id.to_be_bytes(), after_id].concat();

        // After a timeout the entry stays for a while, because the query may still come back.
        self.at_engine.borrow_mut().retain(|_, sent_at| sent_at.elapsed() < ENGINE_RETURN_TIMEOUT);
        self.at_engine.borrow_mut().insert(identity(&own_query), Instant::now());
        let asking = ask(container, &own_query, ENGINE_RESOLVER.into(), transport);
        let result = timeout(ENGINE_TIMEOUT, asking).await.ok()?;
        self.at_engine.borrow_mut().remove(&identity(&own_query));

        let response = result.ok()?;
        if response_code(&response)? != ResponseCode::NoError.low() {
            return None;
        }
        Some([client_id, &response[ID_BYTES..]].concat())
    }
}

/// Returns whether a container can reach addresses outside its networks.
fn has_default_route(namespace: File) -> bool {
    within(&namespace, || Ok(source_for(ELSEWHERE.into()).is_some())).unwrap_or(false)
}

/// Returns the servers that the host asks for a container: those of the spec, or else those of the
/// engine, or else the host's own. A loopback address in a spec means the container, and is left
/// out.
fn servers_for_host(mut of_spec: Vec<IpAddr>, sources: &NameSources) -> Vec<IpAddr> {
    of_spec.retain(|server| !server.is_loopback());
    if !of_spec.is_empty() {
        return of_spec;
    }

    let of_engine = Vec::from_iter(sources.servers.iter().flat_map(|server| server.parse()));
    if !of_engine.is_empty() {
        return of_engine;
    }
    servers_of_host()
}

/// Asks the host's own servers.
pub(super) async fn ask_as_host(query: &[u8]) -> Result<Vec<u8>, ResponseCode> {
    ask_in_turn(QuerySource::Host, query, &servers_of_host(), DnsTransport::Udp).await
}

fn servers_of_host() -> Vec<IpAddr> {
    let resolv_conf = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let of_host = Vec::from_iter(settings(&resolv_conf, "nameserver").flat_map(str::parse));
    // Without any server in the file, the C library asks the local machine too.
    if of_host.is_empty() { vec![Ipv4Addr::LOCALHOST.into()] } else { of_host }
}

/// Asks one server after the other. Returns the first useful response, or else the last failure.
async fn ask_in_turn(
    source: QuerySource<'_>,
    query: &[u8],
    servers: &[IpAddr],
    transport: DnsTransport,
) -> Result<Vec<u8>, ResponseCode> {
    let servers = &servers[..servers.len().min(SERVERS_MAX)];
    let mut last_failure = None;

    for (position, server) in servers.iter().enumerate() {
        // The last server gets more time, because no other one waits for its turn.
        let is_last = position + 1 == servers.len();
        let limit = if is_last { 2 * SERVER_TIMEOUT } else { SERVER_TIMEOUT };
        let Ok(Ok(response)) = timeout(limit, ask(source, query, *server, transport)).await else {
            continue;
        };

        let is_useful = response_code(&response).is_some_and(|code| !FAILURE_CODES.contains(&code));
        if is_useful {
            return Ok(response);
        }
        last_failure = Some(response);
    }
    last_failure.ok_or(ResponseCode::ServFail)
}

/// Sends a query to one server on a new socket, and waits for the response.
async fn ask(
    source: QuerySource<'_>,
    query: &[u8],
    server: IpAddr,
    transport: DnsTransport,
) -> io::Result<Vec<u8>> {
    let server = SocketAddr::from((server, PORT));
    match transport {
        DnsTransport::Tcp => {
            over_tcp(open_socket(source, server, Type::STREAM)?, server, query).await
        }
        DnsTransport::Udp => {
            over_udp(open_socket(source, server, Type::DGRAM)?, server, query).await
        }
    }
}

/// Creates a socket for calling `server`. It stays in the namespace in which it was created.
fn open_socket(source: QuerySource<'_>, server: SocketAddr, kind: Type) -> io::Result<Socket> {
    let open = || Socket::new(Domain::for_address(server), kind.nonblocking(), None);
    let socket = match source {
        QuerySource::Host => open()?,
        QuerySource::Container(namespace) => within(namespace, open)?,
    };

    // Without the mark, packets for the engine's resolver are redirected to our own resolver.
    if server.ip() == ENGINE_RESOLVER {
        socket.set_mark(ENGINE_MARK)?;
    }
    Ok(socket)
}

/// Connects to a server, sends a query, and reads the response.
async fn over_tcp(socket: Socket, server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpSocket::from_std_stream(socket.into()).connect(server).await?;
    write_frame(&mut stream, query).await?;
    read_frame(&mut stream).await
}

/// Sends a query as a datagram, and waits for the response. A datagram with another ID is stray or
/// forged, and is skipped. The caller limits the wait.
async fn over_udp(socket: Socket, server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let socket = UdpSocket::from_std(socket.into())?;
    socket.connect(server).await?;
    socket.send(query).await?;

    loop {
        let mut response = Vec::with_capacity(DATAGRAM_BYTES_MAX.into());
        socket.recv_buf(&mut response).await?;
        if response.get(..ID_BYTES) == query.get(..ID_BYTES) {
            return Ok(response);
        }
    }
}

/// Reads a message, which follows its length.
pub async fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await.map(|_| message)
}

pub async fn write_frame(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}
