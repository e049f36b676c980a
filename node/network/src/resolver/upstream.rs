//! Forwards the queries that the cluster cannot answer: to the engine's resolver in the container, then to the
//! servers of the spec, of the engine or of the host.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs::{self, File},
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use hickory_proto::op::ResponseCode;
use rand::{Rng, rngs::OsRng};
use socket2::{Domain, Socket, Type};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream, UdpSocket},
    time::{Instant, sleep, timeout},
};

use super::message::DATAGRAM_BYTES_MAX;
use crate::{
    data_path::{ELSEWHERE, source_for},
    kernel::{container, host::is_local, namespace::within},
    logic::{
        container::{ENGINE_MARK, ENGINE_RESOLVER, settings},
        names::Forwarding,
    },
    machine::Machine,
};

pub(super) const PORT: u16 = 53;

/// How many servers are tried, as in the C library, and how long each may take.
const SERVERS_MAX: usize = 3;
const SERVER_TIMEOUT: Duration = Duration::from_secs(2);

/// The codes `SERVFAIL` and `REFUSED`, after which the next server is tried.
const FAILURE_CODES: [u8; 2] = [2, 5];

/// How long the engine's resolver may take.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the first query of a container waits until its node has learnt its process, and how often it looks.
const START_TIMEOUT: Duration = Duration::from_secs(3);
const START_POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Forwarder {
    machine: Machine,
    /// The queries that the engine has, by their ID and their name. It passes on to us those that it cannot answer.
    at_engine: RefCell<BTreeMap<Vec<u8>, Instant>>,
}

/// The ID and the name of a query, which stay when it is passed on.
fn identity(query: &[u8]) -> Vec<u8> {
    query
        .iter()
        .take(2)
        .chain(query.iter().skip(12).take_while(|byte| **byte != 0))
        .copied()
        .collect()
}

fn code(response: &[u8]) -> Option<u8> {
    Some(response.get(3)? & 0xf)
}

impl Forwarder {
    pub(super) fn new(machine: Machine) -> Self {
        Self { machine, at_engine: RefCell::default() }
    }

    /// Returns the response to a valid query, or its code.
    pub(super) async fn forward(
        &self,
        client: Ipv4Addr,
        query: &[u8],
        to: Forwarding,
        is_tcp: bool,
    ) -> Result<Vec<u8>, ResponseCode> {
        if self.at_engine.borrow().contains_key(&identity(query)) {
            return Err(ResponseCode::NXDomain);
        }
        let (sources, mut inside) = (self.machine.name_sources(client).unwrap_or_default(), None);
        if sources.has_engine_names || !to.servers.is_empty() {
            // After a restart of the container, no daemon may be there to record its process.
            let limit = if sources.pid == 0 { START_TIMEOUT } else { START_TIMEOUT / 10 };
            inside = timeout(limit, self.namespace(client)).await.ok().flatten();
        }
        if let Some(inside) = inside.as_ref().filter(|_| sources.has_engine_names)
            && let Some(response) = self.ask_engine(inside, query, is_tcp).await
        {
            return Ok(response);
        }
        // As with Docker, its own servers are called from the container.
        if inside.is_some() && !to.servers.is_empty() {
            return ask_in_turn(inside.as_ref(), query, &to.servers, is_tcp).await;
        }
        let has_way_out = |inside| {
            within(&inside, || Ok(source_for(ELSEWHERE.into()).is_some())).unwrap_or(false)
        };
        if to.is_internal && !inside.is_some_and(has_way_out) {
            return Err(ResponseCode::NXDomain);
        }
        let host = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
        let lists = [
            Vec::from_iter(to.servers.into_iter().filter(|server| !server.is_loopback())),
            sources.servers.iter().flat_map(|it| it.parse()).collect(),
            settings(&host, "nameserver").flat_map(str::parse).collect(),
        ];
        let servers = lists
            .into_iter()
            .find(|list| !list.is_empty())
            .unwrap_or(vec![Ipv4Addr::LOCALHOST.into()]);
        ask_in_turn(None, query, &servers, is_tcp).await
    }

    /// Waits for the namespace of a client. The recorded process may be one from before a restart.
    async fn namespace(&self, client: Ipv4Addr) -> Option<File> {
        loop {
            let found = container::open(self.machine.name_sources(client)?.pid);
            if found.as_ref().is_some_and(|it| within(it, || Ok(is_local(client))).unwrap_or(false))
            {
                return found;
            }
            sleep(START_POLL_INTERVAL).await;
        }
    }

    /// Asks under another ID, so that a client that repeats its query is not taken for the engine.
    async fn ask_engine(&self, inside: &File, query: &[u8], is_tcp: bool) -> Option<Vec<u8>> {
        let (id, rest) = query.split_first_chunk()?;
        let own_id = u16::from_be_bytes(*id).wrapping_add(OsRng.gen_range(256..0xff00));
        let own = [&own_id.to_be_bytes(), rest].concat();
        // After a timeout, the query may still come back.
        self.at_engine.borrow_mut().retain(|_, since| since.elapsed() < 10 * ENGINE_TIMEOUT);
        self.at_engine.borrow_mut().insert(identity(&own), Instant::now());
        let response =
            timeout(ENGINE_TIMEOUT, ask(Some(inside), &own, ENGINE_RESOLVER.into(), is_tcp))
                .await
                .ok()?;
        self.at_engine.borrow_mut().remove(&identity(&own));
        response
            .ok()
            .filter(|response| code(response) == Some(0))
            .map(|response| [id, &response[2..]].concat())
    }
}

/// Returns the first useful response.
async fn ask_in_turn(
    inside: Option<&File>,
    query: &[u8],
    servers: &[IpAddr],
    is_tcp: bool,
) -> Result<Vec<u8>, ResponseCode> {
    let (mut servers, mut last) = (servers.iter().take(SERVERS_MAX), Err(ResponseCode::ServFail));
    while let Some(server) = servers.next() {
        // No other server waits for the turn of the last one.
        let limit = if servers.len() == 0 { 2 * SERVER_TIMEOUT } else { SERVER_TIMEOUT };
        if let Ok(Ok(response)) = timeout(limit, ask(inside, query, *server, is_tcp)).await {
            if code(&response).is_some_and(|code| !FAILURE_CODES.contains(&code)) {
                return Ok(response);
            }
            last = Ok(response);
        }
    }
    last
}

/// Asks from the namespace of a container, or from that of the host.
async fn ask(
    inside: Option<&File>,
    query: &[u8],
    server: IpAddr,
    is_tcp: bool,
) -> io::Result<Vec<u8>> {
    let address = SocketAddr::from((server, PORT));
    let open = || {
        Socket::new(
            Domain::for_address(address),
            if is_tcp { Type::STREAM } else { Type::DGRAM }.nonblocking(),
            None,
        )
    };
    let socket = inside.map_or_else(open, |inside| within(inside, open))?;
    if server == ENGINE_RESOLVER {
        socket.set_mark(ENGINE_MARK)?;
    }
    if is_tcp {
        let mut stream = TcpSocket::from_std_stream(socket.into()).connect(address).await?;
        write_frame(&mut stream, query).await?;
        return read_frame(&mut stream).await;
    }
    let socket = UdpSocket::from_std(socket.into())?;
    socket.connect(address).await?;
    socket.send(query).await?;
    loop {
        let mut response = Vec::with_capacity(DATAGRAM_BYTES_MAX.into());
        socket.recv_buf(&mut response).await?;
        // Both begin with the ID of the query.
        if response.get(..2) == query.get(..2) {
            return Ok(response);
        }
    }
}

/// Reads a message, which follows its length.
pub(super) async fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await.map(|_| message)
}

pub(super) async fn write_frame(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}
